// The steps of an agent and of its approver.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { setTimeout as pause } from "node:timers/promises";
import { ApprovalState, Decision, Gate } from "approval-client";
import { run } from "./run.js";

export const approver = new Gate(run.authority, run.tokens.approver);

const approvals = async (workspaceId) => await approver.listApprovals({ workspaceIds: [workspaceId] }).toArray();

export async function decide(workspaceId, decision = Decision.APPROVE) {
  const [{ id: approvalId }] = await approvals(workspaceId);
  await approver.call((calls, options) => calls.decide({ approvalId, decision, reason: "as discussed" }, options));
}

/** Cancels the pending approval of a workspace with a short stop. */
export async function cancel(workspaceId) {
  const { stop } = await approver.stop({ workspaceId, reason: "a test" });
  while ((await approvals(workspaceId))[0].state !== ApprovalState.CANCELLED) await pause(20);
  await approver.resume({ stopId: stop.id, reason: "a test" });
}

/** For each workspace, the results of its approvals. */
export const results = (...workspaces) =>
  Promise.all(workspaces.map(async (id) => (await approvals(id)).map(({ result }) => result)));

/**
 * Calls a function of a snippet for each argument, in a process that is then killed. Returns the
 * results.
 */
export function step(snippet, name, ...all) {
  const command = ["tests/step.js", snippet, name, ...all.map((argument) => JSON.stringify(argument))];
  const { signal, output } = spawnSync("node", command, {
    stdio: ["ignore", "pipe", "pipe", "pipe"],
    encoding: "utf8",
  });
  assert.equal(signal, "SIGKILL", output.join(""));
  return JSON.parse(output[3]);
}
