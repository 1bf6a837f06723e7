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
const page = await browser.newPage();
const errors = [];
page.on("console", (message) => message.type() === "error" && errors.push(message.text()));
page.on("pageerror", (error) => errors.push(error.message));
after(() => browser.close());

const see = (text) => page.getByText(text, { exact: true }).waitFor();

test("the page follows the hunt, and shows names as text", async () => {
  await page.goto(site.url);
  await page.getByRole("link", { name: "the reef" }).click();
  await see("2 players");
  run(...site.huntctl, "player", "adjust", "the reef", "bo", "7");
  await see("7");
  assert.deepEqual(await page.locator("td bdi").allTextContents(), [site.markup, "Ada"]);
  run(...site.huntctl, "hunt", "freeze", "the reef");
  await see("frozen");
  assert.deepEqual(errors, []);
});

for (const [width, colorScheme] of [[360, "light"], [1920, "dark"]]) {
  test(`it fits ${width} pixels, and is accessible`, async () => {
    await page.setViewportSize({ width, height: 1080 });
    await page.emulateMedia({ colorScheme, reducedMotion: "reduce" });
    const directory = process.env.TEST_SCREENSHOTS;
    if (directory) await page.screenshot({ path: `${directory}/scoreboard-${width}.png` });
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), width);
    await page.evaluate(axe.source);
    assert.deepEqual((await page.evaluate(() => window.axe.run())).violations, []);
  });
}

test("it says when the notifier is gone, and keeps its rows", async () => {
  process.kill(site.pid, "SIGTERM");
  await see("not live");
  await see("Ada");
});
