// Tests subscriptions against servers that follow the shared conformance cases.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fromJson } from "@bufbuild/protobuf";
import { Ended, Gate, WatchApprovalsRequestSchema } from "approval-client";
import { cases, run } from "./run.js";

for (const { name, request, cursors, beginnings, ends } of cases("subscription.json").cases) {
  test(name, { timeout: 30_000 }, async () => {
    const gate = new Gate(run.endpoints.server);
    const subscription = gate.subscribe(fromJson(WatchApprovalsRequestSchema, { ...request, workspace_ids: [name] }));
    const messages = subscription[Symbol.asyncIterator]();
    for (const [at, cursor] of cursors.entries()) {
      assert.equal((await messages.next()).value.cursor, cursor);
      if (beginnings) assert.equal(subscription.beginnings, beginnings[at]);
    }
    if (ends) await assert.rejects(messages.next(), (error) => error instanceof Ended && error.reason === ends);
    await messages.return();
  });
}
