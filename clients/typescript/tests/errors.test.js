// Workflow engines and worker threads store errors, or pass them on.

import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ConnectError } from "@connectrpc/connect";
import * as client from "approval-client";

const {
  ApprovalSchema,
  Closed,
  Decision,
  Denied,
  ApprovalError,
  InvalidOperation,
  InvalidResponse,
  Pending,
  Refused,
  SubscriptionError,
  Unauthenticated,
  Unavailable,
} = client;
const approval = create(ApprovalSchema, {
  id: "a1",
  createTime: { seconds: 60n },
  verdicts: [{ decision: Decision.DENY, reason: "too much" }],
});
const json = {
  id: "a1",
  createTime: "1970-01-01T00:01:00Z",
  verdicts: [{ decision: "DECISION_DENY", reason: "too much" }],
};
const options = { cause: new ConnectError("refused") };
const examples = [
  [new ApprovalError("not now"), {}],
  [
    new Pending(approval, "https://approvals.example.com", "no approvers"),
    { blockedReason: "no approvers", approval: json, url: "https://approvals.example.com", requestedChange: "" },
  ],
  [new Denied(approval, 1.5), { approval: json, reason: "too much", retryAfter: 1.5, requestedChange: "" }],
  [new InvalidOperation("no user"), { reason: "" }],
  [new InvalidResponse("no outcome"), { reason: "" }],
  [new Unauthenticated("unknown token", "UNAUTHENTICATED", options), { reason: "UNAUTHENTICATED" }],
  [new Refused("it is stopped", "STOPPED", options), { reason: "STOPPED" }],
  [
    new Closed("cancelled", "NOT_APPROVED", "CANCELLED", { ...options, cancellationCause: "RESTORE" }),
    { reason: "NOT_APPROVED", state: "CANCELLED", cancellationCause: "RESTORE" },
  ],
  [new Unavailable("no answer", "DRAINING", options), { reason: "DRAINING" }],
  [new SubscriptionError("CURSOR_EXPIRED", "too old", options), { reason: "CURSOR_EXPIRED" }],
];

test("every error has an example", () => {
  const classes = Object.values(client).filter((value) => value?.prototype instanceof Error);
  assert.deepEqual(new Set(classes), new Set(examples.map(([error]) => error.constructor)));
});

for (const [error, fields] of examples) {
  test(`${error.name} survives JSON and structuredClone`, () => {
    const expected = { name: error.constructor.name, message: error.message, ...fields };
    assert.deepEqual(JSON.parse(JSON.stringify(error)), expected);
    assert.deepEqual(structuredClone(error.toJSON()), expected);
    assert.equal(structuredClone(error).message, error.message);
  });
}

test("a model is told to ask again after an expiry, but not after a cancellation", () => {
  const message = (state) => client.messageForModel(new Closed("closed", "NOT_APPROVED", state, options));
  assert.match(message("EXPIRED"), /Call this again/);
  assert.match(message("CANCELLED"), /Do not repeat/);
});

test("the model reads why a request cannot be approved", () => {
  const pending = new Pending(create(ApprovalSchema, { id: "a1" }), "", "too few approvers");
  assert.match(client.messageForModel(pending), /cannot be approved: too few approvers/);
});
