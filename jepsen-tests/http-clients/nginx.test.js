// The nginx sample of docs/operating/proxy.md, in front of three nodes.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { EventSource } from "eventsource-4";
import { request } from "undici";
import { cluster, follow, NODES, run, sample, start, startHunt, untilListening, useCluster } from "./harness.js";

const PROXY = "http://127.0.0.1:8000";

// With one partition, the killed leader is the hunt's.
useCluster({ partitions: 1 });

async function startNginx(t) {
  const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path nginx-${kind};`);
  // The namespace has no user but root.
  const config = `daemon off; master_process off; user root; pid nginx.pid; error_log stderr crit; events {}
    http { access_log off; ${paths.join(" ")} ${sample("operating/proxy.md", "nginx")} }`;
  writeFileSync("nginx.conf", config);
  start(t, ["nginx", "-p", process.cwd(), "-c", "nginx.conf", "-e", "stderr"]);
  await untilListening(PROXY);
}

async function statusOf(path, options) {
  const { statusCode, body } = await request(PROXY + path, { ...options, reset: true });
  await body.dump();
  return statusCode;
}

test("nodes behind nginx still refuse unknown hosts and web pages", async (t) => {
  await startNginx(t);
  for (const [headers, status] of [
    [{}, 200],
    [{ host: "localhost:8000" }, 200],
    [{ host: "unlisted.example" }, 421],
    [{ origin: "http://unlisted.example" }, 403],
    [{ "sec-fetch-site": "cross-site" }, 403],
  ]) {
    assert.equal(await statusOf("/v1/hunts", { headers }), status, JSON.stringify(headers));
  }
});

test("nginx passes on the largest body", async (t) => {
  await startNginx(t);
  const headers = { "content-type": "application/json", "idempotency-key": "large" };
  const body = JSON.stringify({ hunt: "large", hunt_started: {} }).padEnd(5 * 1024 * 1024);
  assert.equal(await statusOf("/v1/events", { method: "POST", headers, body }), 200);
});

test("an idle stream outlasts nginx's read timeout", async (t) => {
  await startNginx(t);
  const hunt = await startHunt();
  const follower = await follow(t, EventSource, PROXY + hunt.stream);
  const plain = await fetch(PROXY + hunt.stream.replace("&positions=true", ""));
  await follower.until("eight positions", () => follower.counts.position > 8);
  await hunt.register(PROXY);
  assert.equal(follower.counts.open, 1);
  for await (const text of plain.body.pipeThrough(new TextDecoderStream())) {
    if (text.includes(hunt.players[0])) return;
  }
  assert.fail("the stream without positions has ended");
});

const FAULTS = {
  async "a frozen node"(t) {
    const pid = Number.parseInt(readFileSync(".local/share/huntlog/clusters/dev/node2/process", "utf8"), 10);
    process.kill(pid, "SIGSTOP");
    t.after(() => process.kill(pid, "SIGCONT"));
  },
  async "a drained node"(t) {
    await run("huntctl", "node", "drain", "--node=127.0.0.1:7660");
    t.after(() => run("huntctl", "node", "undrain", "--node=127.0.0.1:7660"));
  },
};

for (const [name, inject] of Object.entries(FAULTS)) {
  test(`appends and streams through nginx avoid ${name}`, async (t) => {
    await startNginx(t);
    const hunt = await startHunt();
    const followEach = () => Promise.all(NODES.map(() => follow(t, EventSource, PROXY + hunt.stream)));
    const followers = await followEach();
    await inject(t);
    for (let count = 0; count < 30; count++) await hunt.register(PROXY);
    for (const follower of followers) await follower.expect(hunt.players);
    await followEach();
  });
}

test("nginx serves at once after each node has failed in turn", async (t) => {
  await startNginx(t);
  for (const id of ["1", "2", "3"]) {
    await cluster("kill", id);
    for (const _ of NODES) await statusOf("/v1/hunts");
    await cluster("restart", id);
  }
  assert.equal(await statusOf("/v1/hunts"), 200);
});

test("appends and streams through nginx survive a leader kill", async (t) => {
  await startNginx(t);
  const hunt = await startHunt();
  // nginx takes the nodes in turn, so one of these streams is on the leader.
  const followers = await Promise.all(NODES.map(() => follow(t, EventSource, PROXY + hunt.stream)));
  await hunt.register(PROXY);
  await hunt.registerDuring(cluster("kill", "leader"), PROXY);
  for (const follower of followers) await follower.expect(hunt.players);
  assert.ok(followers.some(({ counts }) => counts.open > 1), "no stream was cut");
});
