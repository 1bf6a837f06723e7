// Plays a hunt with generated types, and without a cast.

import assert from "node:assert/strict";
import createClient from "openapi-fetch";
import type { components, paths } from "./huntlog.js";

const client = createClient<paths>({ baseUrl: process.argv[2] });
const [hunt, player] = ["typescript", "zoë"];

async function append(body: components["schemas"]["Event"]) {
  const header = { "Idempotency-Key": crypto.randomUUID() };
  const { data, error } = await client.POST("/v1/events", { params: { header }, body });
  const accepted = data?.outcomes[0].accepted;
  assert.ok(accepted, JSON.stringify(data ?? error));
  return accepted.effects;
}

await append({ hunt, hunt_created: { definition: { clues: [{ id: "bollard", answers: ["seven"], points: 5 }] } } });
await append({ hunt, hunt_started: {} });
await append({ hunt, player, player_registered: { display_name: "Zoë" } });
const { data: before } = await client.GET("/v1/hunts/{hunt}/players/{player}", { params: { path: { hunt, player } } });
const effects = await append({ hunt, player, clue_attempted: { clue: "bollard", answer: "seven" } });
assert.equal(effects[0].clue_solved?.points.toFixed(), "5");
// @ts-expect-error: effects are typed, so a misspelt field does not compile.
assert.equal(effects[0].clue_solved?.score, undefined);

const { data: board } = await client.GET("/v1/hunts/{hunt}/scoreboard", { params: { path: { hunt }, query: { public_view: true } } });
assert.deepEqual(board?.rows.map((row) => [row.display_name, row.points]), [["Zoë", 5]]);

const { data: page } = await client.GET("/v1/events", { params: { query: { hunt: [hunt], from: before?.cursor } } });
assert.deepEqual(page?.events.map(({ event }) => event.clue_attempted?.clue), ["bollard"]);

const { error } = await client.GET("/v1/hunts/{hunt}", { params: { path: { hunt: "absent" } } });
assert.equal(error?.status, 404);
