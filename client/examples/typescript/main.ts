// Appends each input line to a hunt exactly once, and follows the log. See docs/developing/grpc.md.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { credentials, loadPackageDefinition, Metadata, type ServiceError, status } from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";
import type { ProtoGrpcType } from "./generated/event_service.js";
import type { AppendResponse__Output } from "./generated/huntlog/v1/AppendResponse.js";
import type { Event } from "./generated/huntlog/v1/Event.js";
import type { EventServiceClient } from "./generated/huntlog/v1/EventService.js";
import type { SubscribeAllResponse__Output } from "./generated/huntlog/v1/SubscribeAllResponse.js";

const RETRIED = [
  status.UNAVAILABLE,
  status.DEADLINE_EXCEEDED,
  status.RESOURCE_EXHAUSTED,
  status.CANCELLED,
  status.INTERNAL,
];

const [caFile, hunt, ...addresses] = process.argv.slice(2);
if (addresses.length === 0) throw new Error("usage: TOKEN=... node main.js CA_FILE HUNT NODE...");

// These options have to match those with which package.json generates the types.
const protos = loadSync("huntlog/v1/event_service.proto", {
  includeDirs: [`${import.meta.dirname}/../../../proto/proto`],
  longs: String,
  enums: String,
  defaults: true,
});
const { EventService } = (loadPackageDefinition(protos) as unknown as ProtoGrpcType).huntlog.v1;

const tls = credentials.createSsl(readFileSync(caFile));
const nodes = addresses.map((address) => new EventService(address, tls));
let preferred = 0;
const metadata = new Metadata();
metadata.set("authorization", `Bearer ${process.env.TOKEN}`);

/** Repeats a call on one node after another. Later calls start at the node that responded. */
async function retry<T>(giveUpAt: number, call: (node: EventServiceClient) => Promise<T>): Promise<T> {
  for (;;) {
    const index = preferred;
    try {
      return await call(nodes[index]);
    } catch (error) {
      if (!RETRIED.includes((error as ServiceError).code) || Date.now() > giveUpAt) throw error;
      console.error(`retrying: ${error}`);
      if (preferred === index) preferred = (index + 1) % nodes.length;
      await sleep(100);
    }
  }
}

/** Gives up after 30 s, because a full cluster can refuse for hours. The batch may then have been applied. */
function appendOnce(key: string, ...events: Event[]): Promise<AppendResponse__Output> {
  const request = { batch: { idempotencyKey: key, events } };
  return retry(Date.now() + 30_000, (node) => {
    const options = { deadline: Date.now() + 1000 };
    return new Promise((resolve, reject) => {
      node.append(request, metadata, options, (error, response) => (response ? resolve(response) : reject(error)));
    });
  });
}

function follow(): Promise<void> {
  let cursor = "beginning";
  return retry(Infinity, async (node) => {
    const stream = node.subscribeAll({ start: cursor }, metadata);
    // A working node sends a message every second.
    const watchdog = setTimeout(() => stream.cancel(), 1500);
    for await (const page of stream as AsyncIterable<SubscribeAllResponse__Output>) {
      for (const { offset, event } of page.events) {
        console.log(`event ${offset} ${event?.custom?.payload ?? ""}`);
      }
      cursor = page.cursor;
      watchdog.refresh();
    }
  });
}

async function appendInput(): Promise<void> {
  for await (const line of createInterface(process.stdin)) {
    const custom = { type: "note", payload: Buffer.from(line) };
    const response = await appendOnce(`${hunt}/${line}`, { hunt, custom });
    console.log("outcome", JSON.stringify(response.outcomes));
  }
}

await Promise.race([appendInput(), follow()]);
process.exit();
