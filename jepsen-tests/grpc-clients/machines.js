// The cluster of cluster-configs/three-machines, with the manual's certificates, and its faults.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdtempSync, openSync } from "node:fs";
import { pathOf, run, samples, until } from "../http-clients/harness.js";

export const IDS = [1, 2, 3];
export const addressOf = (id) => `node${id}.example:7650`;
export const ipOf = (id) => `127.0.1.${id}`;

const CONFIGS = pathOf("../../cluster-configs/three-machines");
const ADMIN = ["--tls-ca=certs/ca.pem", "--tls-cert=certs/admin.pem", "--tls-key=certs/admin.key"];
const nodes = new Map();

export const huntctl = (...words) => run("huntctl", `--endpoints=${IDS.map(addressOf)}`, ...ADMIN, ...words);
export const untilDone = (...words) => until(words.join(" "), () => huntctl(...words).catch(() => false));

/** Writes the folder `certs`, with a token for `game-1`. The nodes' certificates also name the proxy. */
export async function createSecrets() {
  const block = samples("operating/tls.md", "sh").find((commands) => commands.includes("three-machines"));
  const hosts = block.match(/(?<=--node )\S+/g).map((node) => `--node=${node},proxy.example`);
  await run("huntctl", "cert", "init", ...hosts);
  copyFileSync(`${CONFIGS}/access.toml`, "certs/access.toml");
  await run("huntctl", "token", "new", "game-1", "--access=certs/access.toml", "--out=certs/token");
}

function startNode(id, directory = nodes.get(id).directory) {
  const ports = ["client", "peer", "admin"].map((port, index) => `--listen-${port}=${ipOf(id)}:${7650 + index}`);
  const words = ["run", `--config=${CONFIGS}/node${id}.toml`, `--node-data-dir=${directory}/data`, ...ports];
  const child = spawn("huntlog-node", words, { stdio: ["ignore", "ignore", openSync(`${directory}/log`, "a")] });
  nodes.set(id, { directory, child, exited: once(child, "exit") });
}

const signal = (id, name) => nodes.get(id).child.kill(name);
const stopNode = (id, name) => signal(id, name) && nodes.get(id).exited;

/** Starts an empty cluster that ends with the test. */
export async function startCluster(t) {
  for (const id of IDS) startNode(id, mkdtempSync(`node${id}-`));
  t.after(() => Promise.all(IDS.map((id) => stopNode(id, "SIGKILL"))));
  await untilDone("cluster", "health");
}

export const FAULTS = {
  kill: { inject: (id) => stopNode(id, "SIGKILL"), heal: startNode },
  freeze: { inject: (id) => signal(id, "SIGSTOP"), heal: (id) => signal(id, "SIGCONT") },
  drain: {
    inject: (id) => huntctl("node", "drain", "--node", addressOf(id)),
    heal: (id) => huntctl("node", "undrain", "--node", addressOf(id)),
  },
  "rolling restart": { inject: (id) => stopNode(id, "SIGTERM"), heal: startNode },
};
