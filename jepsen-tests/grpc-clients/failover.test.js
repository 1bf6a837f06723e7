// The examples and settings of docs/developing/grpc.md and the HAProxy samples, while nodes fail.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { pathOf, sample, samples, start, until } from "../http-clients/harness.js";
import { addressOf, createSecrets, FAULTS, huntctl, IDS, ipOf, startCluster, untilDone } from "./machines.js";

const HUNT = "spring-1";
const PAUSE_MS_MAX = 3_000;
const FOLDER = pathOf("../../client/examples");
const EXAMPLES = {
  Go: [`${FOLDER}/go/example`],
  TypeScript: ["node", `${FOLDER}/typescript/main.js`],
  Java: ["java", "-cp", `${FOLDER}/java/target/classes:${FOLDER}/java/target/dependency/*`, "Example"],
};

await createSecrets();

/** Starts a client, and collects the lines that it prints, each with its time. */
function startClient(t, [program, ...words], targets, token = readFileSync("certs/token", "utf8").trim()) {
  const env = { ...process.env, TOKEN: token, PYTHONPATH: "." };
  const child = spawn(program, [...words, "certs/ca.pem", HUNT, ...targets], { env });
  t.after(() => child.kill());
  const client = { child, notes: [], outcomes: [], events: [], errors: [] };
  createInterface(child.stderr).on("line", (line) => client.errors.push(line));
  createInterface(child.stdout).on("line", (line) => {
    (line.startsWith("event") ? client.events : client.outcomes).push({ line, at: performance.now() });
  });
  return client;
}

/** Has the client append notes until `isOver`. Each is submitted twice, and the first is empty. */
async function appendNotes({ child, notes, outcomes, errors }, isOver) {
  while (!isOver()) {
    notes.push(notes.length ? `note-${notes.length}` : "");
    child.stdin.write(`${notes.at(-1)}\n`.repeat(2));
    await until("an append", () => {
      assert.equal(child.exitCode, null, errors.slice(-20).join("\n"));
      return outcomes.length === 2 * notes.length;
    });
  }
}

/** Waits until the client has appended and followed 50 more notes. */
function progress({ notes, events }) {
  const enough = notes.length + 50;
  return until("more events", () => events.length > enough);
}

function longestPause(lines, since) {
  const gaps = lines.map(({ at }, index) => (at > since ? at - lines[index - 1].at : 0));
  return Math.round(Math.max(...gaps));
}

/** Returns the longest pause. Every node fails while it leads, so one of them is the client's node too. */
async function injectFaults(t, client) {
  let longest = 0;
  await progress(client);
  for (const [name, { inject, heal }] of Object.entries(FAULTS)) {
    const since = performance.now();
    for (const id of IDS) {
      await untilDone("leader", "transfer", "--to", `${id}`);
      await inject(id);
      await progress(client);
      await heal(id);
      await untilDone("cluster", "health");
    }
    await progress(client);
    const [appends, follower] = [client.outcomes, client.events].map((lines) => longestPause(lines, since));
    t.diagnostic(`${name}: appends paused for ${appends} ms, the follower for ${follower} ms`);
    longest = Math.max(longest, appends, follower);
  }
  return longest;
}

/** Checks that the log has each note once, at its acknowledged offset, and that the client printed the log. */
async function checkLog({ notes, outcomes, events }) {
  const { stdout } = await huntctl("event", "read", "--limit=0", "--output=json");
  const log = stdout.trim().split("\n").map(JSON.parse);
  const textOf = ({ event }) => event.custom?.text ?? "";
  const logged = log.filter(({ event }) => event.custom);
  assert.deepEqual(logged.map(textOf), notes);
  const acknowledged = outcomes.map(({ line }) => Number(line.match(/accepted.*offset\W+(\d+)/)?.[1]));
  assert.deepEqual(acknowledged, logged.flatMap(({ offset }) => [offset, offset]));
  await until("the last event", () => events.at(-1).line.endsWith(notes.at(-1)));
  const expected = log.map((committed) => `event ${committed.offset} ${textOf(committed)}`);
  assert.deepEqual(events.map(({ line }) => line), expected);
}

/** Runs a client through all faults on a new cluster, and returns its longest pause. */
async function runThroughFaults(t, command, targets) {
  await startCluster(t);
  await huntctl("hunt", "create", HUNT, "--file", pathOf("../../docs/organising/orchard.toml"));
  const client = startClient(t, command, targets);
  let isOver = false;
  const faults = injectFaults(t, client).finally(() => {
    isOver = true;
  });
  const [pause] = await Promise.all([faults, appendNotes(client, () => isOver)]);
  await checkLog(client);
  t.diagnostic(`${client.notes.length} notes, each appended and followed once`);
  return pause;
}

for (const [language, command] of Object.entries(EXAMPLES)) {
  test(`the ${language} example fails over within 3 s, and stops at a wrong token`, async (t) => {
    const pause = await runThroughFaults(t, command, IDS.map(addressOf));
    const { child, errors } = startClient(t, command, IDS.map(addressOf), "wrong");
    await until("the refusal", () => child.exitCode === 1 && /unauthenticated/i.test(errors.join()));
    assert.ok(pause <= PAUSE_MS_MAX, `it paused for ${pause} ms`);
  });
}

test("one channel fails over with the service config and the shared name", async (t) => {
  const command = ["python", "-u", `${import.meta.dirname}/one_channel.py`, sample("developing/grpc.md", "json")];
  await runThroughFaults(t, command, [`ipv4:${IDS.map((id) => `${ipOf(id)}:7650`)}`]);
});

for (const [mode, port] of Object.entries({ passthrough: 8000, termination: 8443 })) {
  test(`HAProxy with TLS ${mode} moves a stock client off a failed node`, async (t) => {
    writeFileSync("certs/proxy.pem", readFileSync("certs/node1.pem") + readFileSync("certs/node1.key"));
    writeFileSync("haproxy.cfg", samples("operating/proxy.md", "haproxy").join("\n"));
    start(t, ["haproxy", "-q", "-n", "100", "-f", "haproxy.cfg"]);
    await runThroughFaults(t, EXAMPLES.Go.command, [`proxy.example:${port}`]);
  });
}
