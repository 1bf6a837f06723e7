// The nginx sample of docs/operating/proxy.md, in front of three nodes.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { EventSource } from "eventsource-4";
import { request } from "undici";
import { cluster, follow, NODES, sample, start, startHunt, untilListening, useCluster } from "./harness.js";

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
