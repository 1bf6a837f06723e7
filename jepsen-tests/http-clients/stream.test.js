// The stream of events, read by third-party libraries.

import { test } from "node:test";
import { cluster, follow, NODES, pathOf, run, startHunt, useCluster } from "./harness.js";
import { startProxy } from "./proxy.js";

useCluster();

for (const library of ["eventsource-3", "eventsource-4", "eventsource", "undici"]) {
  const { EventSource } = await import(library);

  test(`${library} loses nothing when a proxy restarts before the first event`, async (t) => {
    const hunt = await startHunt();
    const proxy = await startProxy(t, NODES[0]);
    const follower = await follow(t, EventSource, proxy.url + hunt.stream);
    proxy.stop();
    while (hunt.players.length < 3) await hunt.register();
    await proxy.start();
    await follower.until("a reconnection", () => follower.counts.open > 1);
    await hunt.register();
    await follower.expect(hunt.players);
  });

  test(`${library} survives its node's restart without a gap or a repeat`, async (t) => {
    const hunt = await startHunt();
    const follower = await follow(t, EventSource, NODES[0] + hunt.stream);
    await hunt.register();
    await follower.expect(hunt.players);
    await hunt.registerDuring(cluster("restart", "1"), NODES[1]);
    await follower.expect(hunt.players);
  });

  // A restart can be too quick for a client to meet a failure. This drain lasts until it has.
  test(`${library} keeps its cursor through failed reconnections`, async (t) => {
    const hunt = await startHunt();
    const follower = await follow(t, EventSource, `${NODES[0]}${hunt.stream}&from=earliest&type=player_registered`);
    await hunt.register();
    await follower.expect(hunt.players);
    const node = (action) => run("huntctl", "node", action, "--node", new URL(NODES[0]).host);
    await node("drain");
    await hunt.register(NODES[1]);
    await follower.until("failed reconnections", () => follower.counts.problem >= 3).finally(() => node("undrain"));
    await hunt.register();
    await follower.expect(hunt.players);
  });
}

test("requests sends and reads names that are not ASCII", async () => {
  await startHunt("names");
  await run("python", pathOf("names.py"), NODES[0]);
});
