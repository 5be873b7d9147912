// Validates the authority's response. It permits an operation only if every field is known and
// matches the request.

import { durationMs } from "@bufbuild/protobuf/wkt";
import { type Approval, ApprovalState, Outcome, type RequireApprovalResponse } from "./gen/approvals/v1/approvals_pb.js";
import { Denied, Pending, Unavailable } from "./held.js";
import { type Asked } from "./operation.js";

/**
 * The consumed approval, or undefined if the policy requires none. Throws `Held` for every other
 * answer.
 */
export function read({ request, hash }: Asked, answer: RequireApprovalResponse): Approval | undefined {
  const { outcome, approval } = answer;
  if (!approval) {
    if (outcome === Outcome.NOT_REQUIRED) return undefined;
    throw untrue("it has no approval");
  }
  checkOperation({ request, hash }, approval);
  switch (outcome) {
    case Outcome.PENDING:
      throw new Pending(approval, answer.url);
    case Outcome.DENIED:
      throw new Denied(approval, answer.retryAfter ? durationMs(answer.retryAfter) / 1000 : 0);
    case Outcome.APPROVED:
      if (request.approvalId !== "" && request.approvalId !== approval.id) throw untrue("its approval is not the requested one");
      if (approval.state !== ApprovalState.CONSUMED) throw untrue("its approval was not consumed");
      // Anyone who requests the same operation sees its denial, but only the requester sees a
      // permission.
      if (approval.onBehalfOf !== request.onBehalfOf) throw untrue("its approval was requested on behalf of someone else");
      return approval;
    default:
      throw untrue(`outcome ${outcome} is unknown, or includes an approval although none is required`);
  }
}

/** Throws `Unavailable` if an approval is for another operation. */
export function checkOperation({ request, hash }: Asked, approval: Approval): void {
  const isAbout =
    approval.id !== "" &&
    approval.namespace === request.namespace &&
    approval.workspaceId === request.workspaceId &&
    approval.action === request.action &&
    approval.requestHash === hash;
  if (!isAbout) throw untrue("its approval is for another operation");
}

function untrue(why: string): Unavailable {
  return new Unavailable("untrue", `the authority's response is invalid: ${why}`);
}
