// Plays the tutorial's hunt through the players' site, in headless Chromium at the size of a phone.
// `scripts/python site` runs it in a network namespace. TEST_SCREENSHOTS names a directory for
// screenshots.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { appendFileSync, copyFileSync, mkdtempSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { after, test } from "node:test";
import axe from "axe-core";
import { chromium } from "playwright-core";

const SITE = "http://127.0.0.1:5000";
const WIDTH = 360;
const OWLS = "<b>Zoë</b>";
const FOXES = "W".repeat(30);

const scratch = mkdtempSync(`${tmpdir()}/site-`);
const definition = `${scratch}/orchard.toml`;
const texts = `${scratch}/texts.toml`;
copyFileSync("docs/organising/orchard.toml", definition);
copyFileSync("client/python/examples/texts.toml", texts);

// The user's contexts and endpoints stay out of the test.
const { PATH, PYTHONPATH, PYTHONPYCACHEPREFIX } = process.env;
const env = { PATH, PYTHONPATH, PYTHONPYCACHEPREFIX, HOME: scratch, SITE_TEXTS: texts };
const run = (program, ...words) => execFileSync(program, words, { env, encoding: "utf8", stdio: "pipe" });
const cluster = (...words) => run("huntctl", "cluster", ...words, "--name", "tutorial");
const hunt = (command, ...words) => run("huntctl", "hunt", command, "orchard", ...words);

let log = "";

/** Starts the site with the tutorial's command, and waits until it listens. */
function startSite() {
  const [command] = readFileSync("docs/organising/tutorial.md", "utf8").match(/^SITE_SECRET=.*/m);
  const child = spawn("env", command.split(" "), { env, stdio: ["ignore", "ignore", "pipe"] });
  return new Promise((resolve, reject) => {
    child.on("close", () => reject(new Error(log)));
    child.stderr.on("data", (data) => {
      log += data;
      if (log.includes("Running on")) resolve(child);
    });
  });
}

cluster("up", "--port", "7750");
hunt("create", "--file", definition);
const site = await startSite();
const browser = await chromium.launch({ executablePath: run("sh", "-c", "command -v chromium").trim() });
const phone = { viewport: { width: WIDTH, height: 740 }, isMobile: true, hasTouch: true };
const owls = await browser.newPage(phone);
const foxes = await browser.newPage(phone);
after(async () => {
  await browser.close();
  site.kill();
  cluster("down", "--purge");
});

const see = (page, text) => page.getByText(text).waitFor();
const clues = (page) => page.locator(".open h2").allTextContents();

/** Taps a button or a link, and waits for the next page. */
async function tap(target) {
  await Promise.all([target.page().waitForEvent("load"), target.tap()]);
}

const press = (scope, name) => tap(scope.getByRole("button", { name }));

async function register(page, name) {
  await page.goto(SITE);
  await page.getByLabel("Team name").fill(name);
  await press(page, "Register");
}

async function guess(page, title, answer, response) {
  const card = page.locator("section", { has: page.getByRole("heading", { name: title }) });
  await card.getByLabel("Answer").fill(answer);
  await press(card, "Guess");
  await see(page, response);
}

/** Takes a screenshot, and checks that the page fits the phone and is accessible. */
async function inspect(page, name) {
  const directory = process.env.TEST_SCREENSHOTS;
  if (directory) await page.screenshot({ path: `${directory}/site-${name}.png`, fullPage: true });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), WIDTH);
  await page.evaluate(axe.source);
  assert.deepEqual((await page.evaluate(() => window.axe.run())).violations, []);
}

test("teams register before the start, and see no clue", async () => {
  await owls.goto(SITE);
  await see(owls, "has not started");
  assert.equal(await owls.locator("form").count(), 0);
  hunt("open");
  await register(owls, OWLS);
  await see(owls, OWLS);
  assert.deepEqual(await clues(owls), []);
  await inspect(owls, "waiting");
  await register(foxes, OWLS);
  await see(foxes, "That name is taken");
  await inspect(foxes, "register");
  await register(foxes, FOXES);
});

test("a solve opens clues for that team, and a hint costs points", async () => {
  hunt("start");
  await owls.reload();
  await guess(owls, "gate", "four", "is wrong");
  await guess(owls, "gate", "Five!", "Correct!");
  await inspect(owls, "right");
  assert.equal(await owls.getByRole("button", { name: "hint" }).count(), 0);
  await owls.getByText("Hint 1 (costs 2)").tap();
  await inspect(owls, "confirm");
  await press(owls, "Take hint 1");
  await see(owls, "They have a queen");
  await see(owls, "Points: 8");
  await inspect(owls, "clues");
  await foxes.reload();
  assert.deepEqual(await clues(foxes), ["How many bars has the gate?"]);
});

test("a second phone joins by a link that is in no URL, header or log", async () => {
  await owls.getByText("Play on another phone").tap();
  const link = await owls.getByLabel("secret link").inputValue();
  await owls.getByRole("button", { name: "Copy" }).tap();
  await see(owls, "Copied");
  await owls.context().grantPermissions(["clipboard-read"]);
  assert.equal(await owls.evaluate(() => navigator.clipboard.readText()), link);
  await inspect(owls, "link");
  const second = await browser.newPage(phone);
  const headers = [];
  second.on("request", (request) => headers.push(request.allHeaders()));
  await second.goto(link);
  assert.equal(second.url(), `${SITE}/join`);
  await inspect(second, "join");
  await press(second, "Join");
  const announced = { text: "Tea is in the barn at four." };
  run("huntctl", "event", "append", JSON.stringify({ hunt: "orchard", announced }));
  const team = new URL(link).hash.slice(1).split(".")[0];
  run("huntctl", "player", "rename", "orchard", team, "The Owls");
  await guess(second, "white box", "wasps", "is wrong");
  await see(second, announced.text);
  await inspect(second, "wrong");
  await owls.reload();
  await see(owls, "wasps");
  const seen = log + JSON.stringify(await Promise.all(headers));
  assert.ok(log.includes("/join") && !seen.includes(link.split(".").at(-1)));
});

test("the link works in a tab that is at /join already", async () => {
  const link = await owls.getByLabel("secret link").inputValue();
  for (const isAtError of [false, true]) {
    const page = await browser.newPage(phone);
    await page.goto(`${SITE}/join`);
    if (isAtError) {
      await page.getByLabel("Secret link").fill(link.slice(0, -1));
      await press(page, "Join");
      await see(page, "not valid");
    }
    await Promise.all([page.waitForEvent("load"), page.evaluate((it) => location.assign(it), link)]);
    assert.equal(page.url(), `${SITE}/join`);
    await press(page, "Join");
    await see(page, "You have joined");
    await page.close();
  }
  assert.ok(!log.includes(link.split(".").at(-1)));
});

test("a guess counts once when the leader is killed", async () => {
  cluster("kill", "leader");
  await guess(owls, "padlock", "r42", "is wrong");
  await see(owls, "Attempts left: 1");
});

test("a guess during an outage can be sent again", async () => {
  cluster("down");
  await guess(owls, "padlock", "R-42", "cannot be reached");
  await inspect(owls, "outage");
  cluster("up");
  await press(owls, "Try again");
  await see(owls, "Correct!");
});

test("an added clue reaches teams that solve its prerequisite before and after", async () => {
  appendFileSync(texts, '[well]\ntext = "Lower the bucket.\\n  Wait."\n');
  appendFileSync(
    definition,
    `[[clues]]
    id = "well"
    title = "What is in the well?"
    answers = ["water"]
    points = 5
    requires = ["gate"]`,
  );
  hunt("amend", "--file", definition, "--yes");
  await owls.reload();
  await guess(owls, "white box", "wasps", "tried it already");
  await guess(foxes, "gate", "5", "Correct!");
  for (const page of [owls, foxes]) await see(page, "Lower the bucket.");
  assert.equal(await owls.getByText("Lower the bucket.").innerText(), "Lower the bucket.\n  Wait.");
  await guess(owls, "well", "water", "Correct!");
});

test("a pause and a lockout stop guesses", async () => {
  hunt("pause");
  await guess(foxes, "white box", "bees", "The hunt is paused");
  await inspect(foxes, "paused");
  hunt("resume");
  await foxes.reload();
  await guess(foxes, "white box", "bees", "Correct!");
  for (const answer of ["oil", "wine", "news"]) await guess(foxes, "press", answer, "is wrong");
  await guess(foxes, "press", "cider", "You have to wait");
  await see(foxes, /Wait \d+ s/);
  await inspect(foxes, "lockout");
});

test("after the finish, a guess does not count and the scoreboard stays", async () => {
  await guess(owls, "white box", "bees", "Correct!");
  await guess(owls, "press", "cider", "You have no open clues");
  hunt("finish");
  await guess(foxes, "well", "water", "The hunt is over");
  assert.deepEqual(await clues(foxes), []);
  await inspect(foxes, "finished");
  await tap(owls.getByRole("link", { name: "Scoreboard" }));
  assert.deepEqual(await owls.locator("td").allTextContents(), ["1", "The Owls", "103", "2", FOXES, "30"]);
  await inspect(owls, "scoreboard");
});
