// The samples of docs/developing/http.md. tests/cluster/http/game_server.rs tests the server under failovers.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { append, NODES, run, STRICT, sample, start, startHunt, until, untilListening, useCluster } from "./harness.js";
import { startProxy } from "./proxy.js";

useCluster();

/** Starts a server that responds like a proxy whose nodes are down, and returns its URL. */
async function startBadGateway(t, body) {
  const server = createServer((_, response) => response.writeHead(502, { connection: "close" }).end(body));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  return `http://127.0.0.1:${server.address().port}`;
}

test("the manual's samples", async (t) => {
  const hunt = await startHunt("pier");

  for (const library of ["eventsource-3", "eventsource-4", "eventsource"]) {
    writeFileSync("follow.mjs", sample("developing/http.md", "js").replace('"eventsource"', `"${library}"`));

    await t.test(`with ${library}, the watchdog gets past hung connections and a 502`, async (t) => {
      const [first, second] = [await startProxy(t, NODES[0]), await startProxy(t, NODES[1])];
      const nodes = [first.url, await startBadGateway(t, "<html>"), second.url, NODES[2]];
      const { stdout } = start(t, ["node", "follow.mjs"], { NODES: nodes.join() });
      const [printed, earlier] = [[], hunt.players.length];
      createInterface(stdout).on("line", (line) => printed.push(JSON.parse(line).event.player));
      await until("the first position", () => first.received.includes("data: {}\n\n"));
      // It resumes from a position, and then from an event.
      for (const proxy of [first, second]) {
        proxy.hang();
        await hunt.register();
        await until("the event", () => printed.includes(hunt.players.at(-1)));
      }
      assert.deepEqual(printed, hunt.players.slice(earlier));
    });

    await t.test(`with ${library}, a refused cursor ends the program`, () =>
      assert.rejects(run("env", "FROM=nonsense", "timeout", "60", "node", "follow.mjs"), /refused with 400/));
  }

  await t.test("the game server retries a 502, and reads X-Player in UTF-8 and Latin-1", async (t) => {
    writeFileSync("server.mts", sample("developing/http.md", "ts"));
    await run("tsc", ...STRICT, "server.mts");
    const nodes = [await startBadGateway(t, "<html>"), await startBadGateway(t, "{}"), NODES[0]];
    start(t, ["node", "server.mjs"], { NODES: nodes.join() });
    await untilListening("http://127.0.0.1:8080");
    await append({ hunt: "pier", player: "zoë", player_registered: {} });
    for (const encoding of ["utf8", "latin1"]) {
      const headers = { "X-Player": Buffer.from("zoë", encoding).toString("latin1"), "Idempotency-Key": "1" };
      const response = await fetch("http://127.0.0.1:8080/guess?clue=bollard&answer=seven", { method: "POST", headers });
      assert.deepEqual(await response.json(), { correct: true });
    }
  });

  await t.test("the game server's verdicts reveal nothing of the play during a freeze", async (t) => {
    start(t, ["node", "server.mjs"]);
    await untilListening("http://127.0.0.1:8080");
    await append([{ hunt: "pier", scoreboard_frozen: {} }, { hunt: "pier", player: "cy", player_registered: {} }]);
    const guess = (key, query) =>
      fetch(`http://127.0.0.1:8080/guess?${query}`, { method: "POST", headers: { "X-Player": "cy", "Idempotency-Key": key } });
    for (const [key, answer, verdict] of [
      ["1", "six", { correct: false }],
      ["2", "seven", { correct: true }],
      ["3", "seven", { rejected: "clue_solved", correct: false }],
    ]) {
      assert.deepEqual(await (await guess(key, `clue=bollard&answer=${answer}`)).json(), verdict);
    }
    const refused = await guess("4", "answer=seven");
    assert.equal(refused.status, 400);
    assert.match((await refused.json()).detail, /clue/);
  });
});
