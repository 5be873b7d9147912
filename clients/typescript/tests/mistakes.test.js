// The cases of mistakes.json, and the mistakes that only plain JavaScript allows.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { inspect } from "node:util";
import { ApprovalState, Eligibility, Gate, NOBODY, ROOT } from "approval-client";
import { FakeGate } from "approval-client/testing";
import { cases, run } from "./run.js";

const mistakes = cases("mistakes.json");
const deletion = { workspaceId: "w1", action: "delete_workspace", onBehalfOf: NOBODY };

const camelCase = (text) => text.replace(/_(.)/g, (_, letter) => letter.toUpperCase());

for (const { name, setting, path, says } of mistakes.paths) {
  test(`a secret in place of a path is not printed: ${name}`, () => {
    const settings = setting === "token_file" ? [path] : [undefined, { tlsFiles: { cert: path, key: path } }];
    assert.throws(
      () => new Gate("https://127.0.0.1:1", ...settings),
      (error) => error.message.includes(says) && !inspect(error).includes("hidden"),
    );
  });
}

test("a token in place of the URL is not printed", () => {
  assert.throws(
    () => new Gate(mistakes.paths[0].path),
    (error) => error.message.includes("looks like a token") && !inspect(error).includes("hidden"),
  );
});

for (const { name, operation: changes, gate: outcome, says } of mistakes.operations) {
  test(`the error names what is wrong with the operation: ${name}`, async () => {
    const fields = Object.entries({ ...mistakes.operation, ...changes });
    const operation = Object.fromEntries(fields.map(([field, value]) => [camelCase(field), value]));
    const real = new Gate(run.strict, run.tokens.tenant);
    const fake = new FakeGate();
    for (const gate of outcome === "refused" ? [real] : [real, fake]) {
      for (const method of ["require", "prepareApproval"]) {
        const error = await gate[method](operation).catch((error) => error);
        assert.equal(error.name, outcome === "refused" ? "Refused" : "InvalidOperation", error.message);
        for (const words of says) assert.ok(camelCase(error.message).includes(camelCase(words)), error.message);
      }
    }
    assert.deepEqual(fake.approvals, []);
  });
}

test("a numeric id leaves the approval of its string unused", async () => {
  const gate = new FakeGate();
  const { approval } = await gate.prepareApproval({ ...deletion, workspaceId: "4711" });
  gate.approve(approval.id);
  await assert.rejects(gate.require({ ...deletion, workspaceId: 4711 }), { name: "InvalidOperation" });
  assert.equal(gate.approvals[0].state, ApprovalState.APPROVED);
});

test("every method names a field of the wrong type", async () => {
  for (const gate of [new Gate(run.endpoints.gone), new FakeGate()]) {
    for (const [call, message] of [
      [() => gate.require({ ...deletion, namespace: "" }), /namespace is empty/],
      [() => gate.require({ ...deletion, workspaceId: "w\ud800" }), /workspaceId contains an unpaired surrogate/],
      [() => gate.require(deletion, { approvalId: 17 }), /approvalId must be of type string, not number/],
      [() => gate.getApproval({ namespace: 7, approvalId: {} }), /namespace must .*; approvalId must/],
      [() => gate.stop({ workspaceId: null, reason: "an incident" }), /workspaceId must be of type string, not null/],
      [() => gate.listApprovals({ onBehalfOf: null }).pages().next(), /onBehalfOf must be of type string, not null/],
      [() => gate.putWorkspace({ id: 4711, parentId: ROOT }), /workspace.id must be of type string/],
      [() => gate.deleteWorkspace({ workspaceId: "w1", force: "false" }), /force must be of type boolean/],
      [() => gate.listApprovals({ workspaceIds: "w1" }).pages().next(), /workspaceIds must be an array/],
      [
        () =>
          gate
            .listApprovals({ states: ["PENDING"] })
            .pages()
            .next(),
        /states\[0\] must be of type number/,
      ],
      [async () => gate.subscribe({ workspaceIds: [4711] }), /workspaceIds\[0\] must be of type string/],
    ]) {
      await assert.rejects(call, { name: "InvalidOperation", message });
    }
  }
});

test("a call waits as long as it asks to", async () => {
  const { wait, deadline, lasts_at_least: seconds } = mistakes.wait;
  const gate = new Gate(run.authority, run.tokens.backend, { wait, deadline });
  const started = performance.now();
  await assert.rejects(gate.require({ ...deletion, workspaceId: randomUUID() }));
  assert.ok(performance.now() - started >= seconds * 1000);
});

test("the fake has what a page shows", async () => {
  const { workspace_id: workspaceId, display_name: displayName, action, title, reader_title } = mistakes.page;
  const gate = new FakeGate();
  await gate.putWorkspace({ id: workspaceId, parentId: ROOT, displayName });
  const { approval } = await gate.prepareApproval({ ...deletion, workspaceId, action });
  assert.deepEqual([approval.title, approval.readerView], [title, undefined]);

  const listing = gate.listApprovals({ states: [ApprovalState.PENDING] });
  const [listed] = (await listing.pages().next()).value.approvals;
  assert.deepEqual([listed.title, listed.readerView.workspaceDisplayName], [reader_title, displayName]);
  assert.deepEqual([listed.readerView.approve, listed.readerView.deny], [Eligibility.ALLOWED, Eligibility.ALLOWED]);

  await gate.decide(listed, "approve");
  const { readerView } = await gate.getApproval({ approvalId: listed.id });
  assert.deepEqual([readerView.approve, readerView.deny], [Eligibility.NOT_PENDING, Eligibility.NOT_PENDING]);
});

for (const [state, close] of Object.entries({
  approved: (gate, { id }) => gate.approve(id),
  denied: (gate, { id }) => gate.deny(id, "still in use"),
  withdrawn: (gate, { id }) => gate.withdrawApproval({ approvalId: id }),
  cancelled: (gate, { workspaceId }) => gate.deleteWorkspace({ workspaceId }),
})) {
  test(`the fake reports a missing approver until the request is ${state}`, async () => {
    const gate = new FakeGate();
    const { approval } = await gate.prepareApproval(deletion);
    assert.equal(approval.displayHints.missingApprovers, 1);
    await close(gate, approval);
    assert.equal((await gate.getApproval({ approvalId: approval.id })).displayHints.missingApprovers, 0);
  });
}

test("a certificate for localhost is accepted", async () => {
  const { url, ca_certificates: ca } = run.secure;
  const gate = new Gate(url.replace("127.0.0.1", "localhost"), run.tokens.backend, { tls: { ca }, deadline: 60 });
  assert.ok((await gate.getStatus()).principal);
});

test("a bundle with a byte order mark, joined without a newline, is read", async (t) => {
  const { url, ca_certificates } = run.secure;
  const directory = mkdtempSync(join(tmpdir(), "ca-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const ca = join(directory, "ca.pem");
  writeFileSync(ca, `\ufeff${ca_certificates.trim()}${ca_certificates}`);

  const gate = new Gate(url.replace("127.0.0.1", "localhost"), run.tokens.backend, { tlsFiles: { ca }, deadline: 60 });
  assert.ok((await gate.getStatus()).principal);
});
