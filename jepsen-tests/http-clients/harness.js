// scripts/test.d/http-clients runs the test files one at a time, in a scratch directory and a private network.

import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { after, before } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

export const NODES = [7650, 7660, 7670].map((port) => `http://127.0.0.1:${port}`);
export const STRICT = "--strict --skipLibCheck --target es2022 --module nodenext --types node".split(" ");

export const pathOf = (name) => join(import.meta.dirname, name);
export const run = (program, ...words) => promisify(execFile)(program, words, { maxBuffer: Infinity });
export const cluster = (...words) => run("huntctl", "cluster", ...words);

/** Gives the file's tests a cluster of three nodes. */
export function useCluster({ partitions = 2 } = {}) {
  before(() => cluster("up", `--partitions=${partitions}`));
  after(() => cluster("down", "--purge"));
}

/** Starts a process that ends with the test. */
export function start(t, [program, ...words], env = {}) {
  const child = spawn(program, words, { env: { ...process.env, ...env }, stdio: ["ignore", "pipe", "inherit"] });
  const closed = once(child, "exit");
  t.after(() => child.kill() && closed);
  return child;
}

/** Returns the code blocks in `language` of a page in docs. */
export function samples(page, language) {
  const blocks = readFileSync(pathOf(`../../docs/${page}`), "utf8").split("```");
  return blocks.filter((block) => block.startsWith(`${language}\n`)).map((block) => block.slice(language.length + 1));
}

export const sample = (page, language) => samples(page, language)[0];

/** Polls `probe`, and returns its first truthy result. */
export async function until(what, probe) {
  for (const deadline = Date.now() + 60_000; Date.now() < deadline; await sleep(20)) {
    const result = await probe();
    if (result) return result;
  }
  assert.fail(`timed out waiting for ${what}`);
}

export const untilListening = (url) => until(url, () => fetch(url, { method: "HEAD" }).catch(() => false));

/** Appends `events`, and retries as the manual says. */
export async function append(events, url = NODES[0]) {
  const headers = { "Content-Type": "application/json", "Idempotency-Key": randomUUID() };
  const { outcomes } = await until("an append", async () => {
    const response = await fetch(`${url}/v1/events`, { method: "POST", headers, body: JSON.stringify(events) }).catch(() => null);
    const body = await response?.text().catch(() => null);
    if (body == null || response.status === 429 || response.status >= 500) return null;
    assert.equal(response.status, 200, body);
    return JSON.parse(body);
  });
  for (const outcome of outcomes) assert.ok(outcome.accepted, JSON.stringify(outcome));
}

/** Starts a hunt. Its `players` are the ids that `register` has appended, in order. */
export async function startHunt(hunt = randomUUID()) {
  const definition = { clues: [{ id: "bollard", answers: ["seven"], points: 5 }] };
  await append([{ hunt, hunt_created: { definition } }, { hunt, hunt_started: {} }]);
  const players = [];
  return {
    players,
    stream: `/v1/events/stream?hunt=${hunt}&positions=true`,
    async register(url) {
      const player = `player-${players.length}`;
      await append({ hunt, player, player_registered: {} }, url);
      players.push(player);
    },
    /** Registers players until the promise `fault` has settled, and then one more. */
    async registerDuring(fault, url) {
      let isOver = false;
      const over = fault.finally(() => {
        isOver = true;
      });
      await Promise.all([over, until("the end of the fault", () => this.register(url).then(() => isOver))]);
      await this.register(url);
    },
  };
}

/** Opens an EventSource that has only its own reconnection. */
export async function follow(t, EventSource, url) {
  const source = new EventSource(url);
  t.after(() => source.close());
  const follower = {
    players: [],
    counts: { open: 0, position: 0, problem: 0 },
    until: (what, probe) =>
      until(what, () => {
        assert.notEqual(source.readyState, source.CLOSED, "the EventSource has given up");
        return probe();
      }),
    async expect(players) {
      await follower.until("the last event", () => follower.players.includes(players.at(-1)));
      assert.deepEqual(follower.players, players);
    },
  };
  source.onmessage = ({ data }) => follower.players.push(JSON.parse(data).event.player);
  for (const type in follower.counts) source.addEventListener(type, () => follower.counts[type]++);
  await follower.until("the first position", () => follower.counts.position);
  return follower;
}
