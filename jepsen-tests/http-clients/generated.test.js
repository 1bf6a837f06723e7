// Clients that generators make from a node's OpenAPI document.

import { copyFileSync } from "node:fs";
import { test } from "node:test";
import { NODES, pathOf, run, STRICT, useCluster } from "./harness.js";

const DOCUMENT = `${NODES[0]}/v1/openapi.json`;

useCluster();

test("a client from openapi-typescript compiles and plays", async () => {
  await run("openapi-typescript", DOCUMENT, "--output", "huntlog.ts");
  copyFileSync(pathOf("play.mts"), "play.mts");
  await run("tsc", ...STRICT, "play.mts");
  await run("node", "play.mjs", NODES[0]);
});

test("a client from openapi-python-client plays", async () => {
  // The generator only warns when it leaves out a route or a schema.
  await run("openapi-python-client", "generate", "--url", DOCUMENT, "--meta", "none", "--fail-on-warning");
  copyFileSync(pathOf("play.py"), "play.py");
  await run("python", "play.py", NODES[0]);
});
