// Tests subscriptions against servers that follow the shared conformance cases.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fromJson } from "@bufbuild/protobuf";
import { Gate, SubscriptionError, WatchApprovalsRequestSchema } from "approval-client";
import { cases, run } from "./run.js";

for (const { name, request, cursors, snapshot_counts: counts, ends } of cases("subscription.json").cases) {
  test(name, { timeout: 30_000 }, async (t) => {
    const gate = new Gate(run.endpoints.server);
    t.after(() => gate.close());
    const asked = fromJson(WatchApprovalsRequestSchema, { ...request, workspace_ids: [name] });
    const before = structuredClone(asked);
    const subscription = gate.subscribe(asked);
    const messages = subscription[Symbol.asyncIterator]();
    for (const [at, cursor] of cursors.entries()) {
      assert.equal((await messages.next()).value.cursor, cursor);
      if (counts) assert.equal(subscription.snapshotCount, counts[at]);
    }
    if (ends !== undefined)
      await assert.rejects(messages.next(), (error) => error instanceof SubscriptionError && error.reason === ends);
    await messages.return();
    assert.deepEqual(asked, before, "the request is unchanged");
  });
}
