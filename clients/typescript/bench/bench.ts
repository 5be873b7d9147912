// Compares the client with raw gRPC. See benches/clients.rs.

import assert from "node:assert/strict";
import { createHash, randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import type { JsonObject } from "@bufbuild/protobuf";
import { type Client, createClient } from "@connectrpc/connect";
import { createGrpcTransport, Http2SessionManager } from "@connectrpc/connect-node";
import { ApprovalService, Gate, NOBODY, Pending, WatchStart } from "approval-client";

interface Call {
  name: string;
  action: string;
  context: JsonObject;
}

interface Settings {
  url: string;
  backendToken: string;
  viewerToken: string;
  calls: Call[];
  namespace: string;
  events: number;
  minRounds: number;
  rowSeconds: number;
}

type RawClient = Client<typeof ApprovalService>;

const settings: Settings = JSON.parse(readFileSync(process.argv[2] ?? "", "utf8"));
const watchRequest = { namespace: settings.namespace, start: WatchStart.OLDEST };

/** Both sides take turns, so that other load on the machine affects both. */
async function compare(name: string, client: () => Promise<void>, raw: () => Promise<void>): Promise<void> {
  const clientTimes: number[] = [];
  const rawTimes: number[] = [];
  const end = performance.now() + settings.rowSeconds * 1000;
  while (rawTimes.length < settings.minRounds || performance.now() < end) {
    clientTimes.push(await milliseconds(client));
    rawTimes.push(await milliseconds(raw));
  }

  const clientMs = median(clientTimes);
  const rawMs = median(rawTimes);
  console.log(`TypeScript: ${name}`.padEnd(56), cell(clientMs, 8), cell(rawMs, 8), cell(clientMs / rawMs, 12));
}

async function milliseconds(run: () => Promise<void>): Promise<number> {
  const start = performance.now();
  await run();
  return performance.now() - start;
}

function median(values: number[]): number {
  return values.sort((a, b) => a - b)[Math.floor(values.length / 2)] ?? Number.NaN;
}

function cell(value: number, width: number): string {
  return value.toFixed(2).padStart(width);
}

async function withRawClient(use: (client: RawClient) => Promise<void>): Promise<void> {
  const sessionManager = new Http2SessionManager(settings.url);
  await use(createClient(ApprovalService, createGrpcTransport({ baseUrl: settings.url, sessionManager })));
  sessionManager.abort();
}

async function call(gate: Gate, { action, context }: Call): Promise<void> {
  try {
    await gate.require({ workspaceId: "w1", action, onBehalfOf: NOBODY, context });
  } catch (error) {
    if (!(error instanceof Pending)) throw error;
  }
}

async function callRaw(client: RawClient, { action, context }: Call): Promise<void> {
  createHash("sha256").update(JSON.stringify(context)).digest("hex");

  const request = { workspaceId: "w1", action, context, idempotencyKey: randomUUID() };
  await client.requireApproval(request, { headers: { authorization: `Bearer ${settings.backendToken}` } });
}

async function readEvents(stream: AsyncIterable<unknown>): Promise<void> {
  const messages = stream[Symbol.asyncIterator]();
  for (let count = 0; count < settings.events; count++) {
    assert(!(await messages.next()).done, "the stream has ended");
  }
}

async function subscribe(gate: Gate): Promise<void> {
  const subscription = gate.withToken(settings.viewerToken).subscribe(watchRequest);
  await readEvents(subscription);
  subscription.close();
}

async function subscribeRaw(client: RawClient): Promise<void> {
  const reading = new AbortController();
  const headers = { authorization: `Bearer ${settings.viewerToken}` };
  await readEvents(client.watchApprovals(watchRequest, { headers, signal: reading.signal }));
  reading.abort();
}

const gate = new Gate(settings.url, undefined, { token: settings.backendToken });
await withRawClient(async (client) => {
  for (const each of settings.calls) {
    await compare(
      each.name,
      () => call(gate, each),
      () => callRaw(client, each),
    );
  }
});
await compare(
  `${settings.events} events`,
  () => subscribe(gate),
  () => withRawClient(subscribeRaw),
);
await gate.close();
