// The public scoreboard in headless Chromium. tests/cluster/notifier/scoreboard.rs describes the
// site in TEST_SITE. TEST_SCREENSHOTS names a directory for screenshots.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { after, test } from "node:test";
import axe from "axe-core";
import { chromium } from "playwright-core";

const site = JSON.parse(process.env.TEST_SITE);
const run = (program, ...words) => execFileSync(program, words, { encoding: "utf8", stdio: "pipe" });
const browser = await chromium.launch({ executablePath: run("sh", "-c", "command -v chromium").trim() });
const context = await browser.newContext();
const page = await context.newPage();
const errors = [];
page.on("console", (message) => message.type() === "error" && errors.push(message.text()));
page.on("pageerror", (error) => errors.push(error.message));
after(() => browser.close());

const see = (text) => page.getByText(text, { exact: true }).first().waitFor();

test("the page follows the hunt, and shows names as text", async () => {
  await page.goto(site.url);
  await page.getByRole("link", { name: "Harbour" }).click();
  await see("2 players");
  run(...site.huntctl, "player", "adjust", "the reef", "bo", "7");
  await see("7");
  assert.deepEqual(await page.locator("td bdi").allTextContents(), [site.markup, "Ada"]);
  assert.deepEqual(errors, []);
});

test("a player finds its row by page, search and link", async () => {
  run(...site.huntctl, "player", "register", "the reef", "zoe", "--name", "Zoë");
  await page.getByRole("link", { name: "Next" }).click();
  await see("Page 2 of 2");
  await see("Zoë");
  await page.getByLabel("Find a player").fill("ADA");
  await page.getByRole("button", { name: "Search" }).click();
  await page.waitForURL(/search=ADA/);
  await page.getByRole("link", { name: "Ada" }).click();
  await page.locator("tr[aria-current]", { hasText: "Ada" }).waitFor();
  await page.locator(".chart .own path").waitFor({ state: "attached" });
  await page.getByRole("link", { name: "All players" }).click();
  await see("Page 1 of 2");
});

test("a page beyond the last one leads to the last one", async () => {
  const tab = await context.newPage();
  await tab.goto(new URL("?page=9", page.url()).href);
  assert.equal(await tab.getByText(/^Page \d/).textContent(), "Page 2 of 2");
  await tab.getByRole("link", { name: "Zoë" }).waitFor();
  await tab.close();
});

test("it counts down to the end, and shows the state during a freeze", async () => {
  const end = new Date(Date.now() + 60 * 3600_000).toISOString();
  run(...site.huntctl, "hunt", "amend", "the reef", "--yes", "--ends-at", end);
  await page.getByText(/^Ends in 2 d 11:5/).waitFor();
  run(...site.huntctl, "hunt", "freeze", "the reef");
  await page.getByText(/^Standings frozen since/).waitFor();
  run(...site.huntctl, "hunt", "pause", "the reef");
  await see("paused");
  assert.deepEqual(errors, []);
});

test("more tabs than a browser has connections all follow the hunt", async () => {
  const tabs = [];
  while (tabs.length < 7) {
    tabs.push(await context.newPage());
    await tabs.at(-1).goto(page.url());
    await tabs.at(-1).getByText("paused").waitFor();
  }
  run(...site.huntctl, "hunt", "resume", "the reef");
  for (const tab of tabs) await tab.getByText("running").waitFor();
  for (const tab of tabs) await tab.close();
});

for (const [width, colorScheme] of [[360, "light"], [1920, "dark"]]) {
  test(`it fits ${width} pixels, and is accessible`, async () => {
    await page.setViewportSize({ width, height: 1080 });
    await page.emulateMedia({ colorScheme, reducedMotion: "reduce" });
    const directory = process.env.TEST_SCREENSHOTS;
    if (directory) await page.screenshot({ path: `${directory}/scoreboard-${width}.png` });
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width);
    assert.ok(await page.getByRole("columnheader", { name: "Last solve" }).isVisible());
    await page.evaluate(axe.source);
    assert.deepEqual((await page.evaluate(() => window.axe.run())).violations, []);
  });
}

test("a gateway's error shows as not live, and polling goes on", async () => {
  const tab = await context.newPage();
  await tab.route(/scoreboard\.json/, (route) => route.fulfill({ status: 502, json: { message: "Bad gateway" } }));
  await tab.goto(new URL("?search=ada", page.url()).href);
  await tab.getByText("not live").waitFor();
  await tab.unrouteAll();
  await tab.getByRole("link", { name: "Ada" }).waitFor();
  await tab.getByText("not live").waitFor({ state: "hidden" });
  await tab.close();
});

for (const [way, search] of [["streams", ""], ["polls", "?search=ada"]]) {
  test(`a page that ${way} is not live after 10 s of a stopped notifier`, async () => {
    const tab = await browser.newPage();
    await tab.clock.install();
    const last = tab.waitForResponse(search ? /scoreboard\.json/ : /events/);
    await tab.goto(new URL(search, page.url()).href);
    await last;
    await tab.getByRole("link", { name: "Ada" }).waitFor();
    process.kill(site.pid, "SIGSTOP");
    try {
      await tab.clock.fastForward(10_000);
      assert.ok(await tab.getByText("not live").isVisible());
    } finally {
      process.kill(site.pid, "SIGCONT");
    }
    await tab.getByText("not live").waitFor({ state: "hidden" });
    await tab.close();
  });
}

test("it says when the notifier is gone, and keeps its rows", async () => {
  process.kill(site.pid, "SIGTERM");
  await see("not live");
  await see("Ada");
});
