// The console in headless Chromium. tests/cluster/console/browser.rs starts the cluster, and
// describes it in TEST_SITE. TEST_SCREENSHOTS names a directory for a screenshot of every page.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, afterEach, test } from "node:test";
import axe from "axe-core";
import { chromium } from "playwright-core";

const site = JSON.parse(process.env.TEST_SITE);
const played = `/hunt?hunt=played&clock=${site.clock}`;
const run = (program, ...words) => execFileSync(program, words, { encoding: "utf8", stdio: "pipe" });
const huntctl = (...words) => JSON.parse(run(...site.huntctl, ...words));

const browser = await chromium.launch({ executablePath: run("sh", "-c", "command -v chromium").trim() });
const context = await browser.newContext({
  baseURL: site.url,
  permissions: ["clipboard-read", "clipboard-write"],
});
const page = await context.newPage();
const errors = [];
page.on("console", (message) => message.type() === "error" && errors.push(message.text()));
page.on("pageerror", (error) => errors.push(error.message));
page.on("dialog", (dialog) => errors.push(`a script has opened a dialog: ${dialog.message()}`));
await page.goto(site.url);
afterEach(() => assert.deepEqual(errors.splice(0), []));
after(() => browser.close());

const see = (text) => page.getByText(text).first().waitFor();

/** Returns the rank, the player's id, the points and the solves of each row on the page. */
const scoreboard = () =>
  page.$$eval("[aria-label=Scoreboard] tbody tr", (rows) =>
    rows.map(({ cells }) => {
      const number = (index) => Number(cells[index].textContent.replaceAll(",", ""));
      const player = new URL(cells[1].firstChild.href).searchParams.get("player");
      return [number(0), player, number(2), number(3)];
    }),
  );

const pages = {
  cluster: ["/", "Examined"],
  hunts: ["/hunts", "played"],
  hunt: [played, "Ranks over time"],
  past: [`${played}&at=rev:2000`, "Back to now"],
  markup: ["/hunt?hunt=cove&clock=occurred", "Ranks over time"],
  large: ["/hunt?hunt=large", "too large for a node to compute its past"],
  player: ["/player?hunt=cove&player=bob", "1 of 1"],
  players: ["/players?hunt=cove", "Ann"],
  whatif: [`/whatif?hunt=cove&clue=steps&answer=${encodeURIComponent(site.markup)}`, "▲ 1"],
  events: ["/events?hunt=cove", "clue_solved clue"],
  groups: ["/groups", "badges"],
  group: ["/group?group=badges", "<b>out of ink"],
};
for (const [name, [path, text]] of Object.entries(pages)) {
  test(`${name}: accessible, inert and within the screen`, async () => {
    await page.goto(path);
    await see(text);
    assert.equal(await page.locator("main img").count(), 0);
    await page.evaluate(axe.source);
    for (const [colorScheme, width] of [["light", 1280], ["dark", 390], ["light", 390], ["dark", 1280]]) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 860 });
      // Without `preload: false`, axe fetches style sheets for checks that are not enabled.
      const { violations } = await page.evaluate(() => window.axe.run({ preload: false }));
      const serious = violations.filter(({ impact }) => ["serious", "critical"].includes(impact));
      assert.deepEqual(serious.map(({ id, nodes }) => `${id}: ${nodes[0].html}`), []);
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width);
      const directory = process.env.TEST_SCREENSHOTS;
      if (directory) await page.screenshot({ path: `${directory}/${name}-${colorScheme}-${width}.png`, caret: "initial" });
    }
  });
}

test("the slider, moved by keyboard, equals `hunt scoreboard --at` at 20 positions", async () => {
  await page.goto(played);
  await page.locator("#slider").focus();
  const boards = new Set();
  for (let position = 0; position < 20; position++) {
    for (let step = 0; step < 10; step++) await page.keyboard.press("ArrowLeft");
    const at = await page.$eval("#slider", ({ dataset: { firstMs, lastMs } }, share) => {
      return new Date(Number(firstMs) + (lastMs - firstMs) * share).toISOString();
    }, (19 - position) / 20);
    await page.waitForURL((url) => url.searchParams.get("at") === at);
    const { rows } = huntctl("hunt", "scoreboard", "played", "--limit=50", "--clock", site.clock, "--at", at);
    const shown = await scoreboard();
    assert.deepEqual(shown, rows.map((row) => [row.rank, row.player, row.signed_points, row.solved]));
    boards.add(JSON.stringify(shown));
  }
  assert.ok(boards.size > 10, `only ${boards.size} different scoreboards`);
  await page.keyboard.press("End");
  await page.getByRole("heading", { name: "Now", exact: true }).waitFor();
});

test("Left goes back in time after the hunt has grown under the focused slider", async () => {
  const append = (event) => huntctl("event", "append", JSON.stringify({ hunt: "tide", ...event }));
  const guessAt = (time) =>
    append({ player: "ann", clue_attempted: { clue: "c", answer: "b" }, occurred_at: `2020-01-01T${time}:00Z` });
  const moment = () => new URL(page.url()).searchParams.get("at");
  async function stepBack() {
    const before = moment();
    await page.locator("#slider").press("ArrowLeft");
    await page.waitForURL((url) => url.searchParams.get("at") !== before);
    return moment();
  }
  append({ hunt_created: { definition: { clues: [{ id: "c", answers: ["a"] }] } } });
  append({ hunt_started: {} });
  append({ player: "ann", player_registered: {} });
  for (const time of ["10:00", "11:00"]) guessAt(time);
  await page.goto("/hunt?hunt=tide&clock=occurred");
  const first = await stepBack();
  guessAt("12:00");
  const grown = page.locator(`#slider[data-last-ms="${Date.parse("2020-01-01T12:00:00Z")}"]`);
  await grown.waitFor({ timeout: 90_000 });
  const second = await stepBack();
  assert.ok(second < first, `${second} is not before ${first}`);
});

test("a player is found by a part of the name", async () => {
  await page.goto("/hunt?hunt=cove");
  await page.getByRole("link", { name: "Find players" }).click();
  await page.getByLabel("Part of a name or id").fill("ONERROR");
  await page.keyboard.press("Enter");
  await page.waitForURL(/name=ONERROR/);
  assert.deepEqual(await page.locator("tbody .id").allTextContents(), ["bob"]);
});

test("a what-if is entered in its form, and its command is copied", async () => {
  await page.goto("/hunt?hunt=cove");
  await page.getByRole("main").getByRole("link", { name: "What-if" }).click();
  await page.getByLabel("Answer that should have counted").fill(site.markup);
  await page.keyboard.press("Enter");
  await page.getByRole("button", { name: "Copy" }).click();
  await see("Copied");
  const copied = await page.evaluate(() => navigator.clipboard.readText());
  assert.ok(copied.startsWith(`huntctl hunt amend cove --accept 'steps=${site.markup}' --endpoints`), copied);
});

test("new events appear, and leave the user's typing alone", async () => {
  await page.goto("/events?hunt=cove");
  await page.getByLabel("Player id").fill("half a na");
  huntctl("event", "append", JSON.stringify({ hunt: "cove", custom: { type: "news", text: site.markup } }));
  await see("type news");
  assert.equal(await page.locator("input:focus").inputValue(), "half a na");
  assert.equal(await page.locator("main img").count(), 0);
});

test("a killed leader shows on an open page", async (t) => {
  await page.goto("/");
  const leader = await page.locator("[data-leader]").first().getAttribute("data-leader");
  process.kill(site.pids[leader], "SIGKILL");
  const killed = performance.now();
  await page.locator(`[data-node="${leader}"]`).getByText("does not respond", { exact: true }).waitFor();
  t.diagnostic(`shown after ${Math.round(performance.now() - killed)} ms`);
  await page.locator(`tr:first-child [data-leader]:not([data-leader="${leader}"])`).waitFor();
  await see("no more failures");
  await see("node_down");
});

test("a page says when the console is gone", async () => {
  const symbol = () =>
    page.locator(".good").first().evaluate((badge) => getComputedStyle(badge).getPropertyValue("--symbol"));
  await page.locator("#trouble .notice").waitFor({ state: "detached" });
  assert.match(await symbol(), /✓/);
  await context.setOffline(true);
  await see("The console does not answer");
  assert.match(await symbol(), /○/);
  await context.setOffline(false);
  await page.getByText("The console does not answer").waitFor({ state: "hidden" });
  assert.ok(errors.splice(0).every((error) => error.includes("ERR_INTERNET_DISCONNECTED")));
});
