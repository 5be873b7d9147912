import assert from "node:assert/strict";
import { test } from "node:test";
import { canonical, NOBODY, requestHash } from "approval-client";
import { FakeGate } from "approval-client/testing";
import { cases } from "./run.js";

test("request hashes", () => {
  for (const { name, workspace_id, action, context, ...expected } of cases("request_hash.json")) {
    assert.equal(canonical(context ?? {}), expected.canonical, name);
    assert.equal(requestHash(workspace_id, action, context ?? {}), expected.request_hash, name);
  }
});

test("canonical JSON", () => {
  for (const { name, input, refused, ...expected } of cases("rfc8785.json").vectors) {
    const context = { v: JSON.parse(input) };
    if (refused) assert.throws(() => canonical(context), name);
    else assert.equal(canonical(context), `{"v":${expected.canonical}}`, name);
  }
});

test("numbers", () => {
  for (const { ieee754, json } of cases("rfc8785_numbers.json").vectors) {
    const n = Buffer.from(ieee754, "hex").readDoubleBE();
    if (Math.abs(n) <= Number.MAX_SAFE_INTEGER) assert.equal(canonical({ n }), `{"n":${json}}`);
    else assert.throws(() => canonical({ n }), /as a string/);
  }
});

test("limits", () => {
  for (const { name, context, repeat, refused } of cases("limits.json")) {
    if (repeat) context.s = context.s.repeat(repeat);
    if (refused) assert.throws(() => canonical(context), name);
    else canonical(context);
  }
});

test("a non-JSON value is rejected", () => {
  class Own {
    id = 1;
  }
  const values = [
    undefined,
    () => 1,
    Symbol("s"),
    1n,
    new Date(),
    new Map(),
    new Own(),
    Buffer.from("x"),
    NaN,
    "\ud800",
    new Array(1),
  ];
  for (const value of values) {
    assert.throws(() => canonical({ list: [value] }), TypeError);
    assert.throws(() => canonical({ value }), TypeError);
  }
  for (const context of [[], "text", new Map([["a", 1]]), null]) assert.throws(() => canonical(context), TypeError);
});

test("a permit has the operation that was sent", async () => {
  const gate = new FakeGate();
  const operation = { workspaceId: "w1", action: "delete_rows", onBehalfOf: NOBODY, context: { ids: [7] } };
  gate.approve((await gate.prepareApproval(operation)).approval.id);
  const waiting = gate.require(operation);
  operation.workspaceId = "w2";
  operation.context.ids.push(8);
  const { workspaceId, onBehalfOf, context } = (await waiting).operation;
  assert.deepEqual([workspaceId, onBehalfOf, context], ["w1", NOBODY, { ids: [7] }]);
});
