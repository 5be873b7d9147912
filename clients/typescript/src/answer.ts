// Validates the authority's response. It permits an operation only if every field is known and
// matches the request.

import { durationMs } from "@bufbuild/protobuf/wkt";
import { Denied, InvalidResponse, Pending } from "./errors.js";
import type { ValidOperation } from "./operation.js";
import { type Approval, ApprovalState, Outcome, type RequireApprovalResponse } from "./proto.js";

/**
 * The consumed approval, or undefined if the policy requires none. Throws `ApprovalError` for every
 * other response.
 */
export function validateResponse(
  { request, hash }: ValidOperation,
  response: RequireApprovalResponse,
): Approval | undefined {
  const { outcome, approval } = response;
  if (!approval) {
    if (outcome === Outcome.NOT_REQUIRED) return undefined;
    throw invalid("it has no approval");
  }
  checkOperation({ request, hash }, approval);

  switch (outcome) {
    case Outcome.PENDING:
      throw new Pending(approval, response.url, response.blockedReason);
    case Outcome.DENIED:
      throw new Denied(approval, response.retryAfter ? durationMs(response.retryAfter) / 1000 : 0);
    case Outcome.APPROVED:
      if (request.approvalId !== "" && request.approvalId !== approval.id)
        throw invalid("its approval is not the requested one");
      if (approval.state !== ApprovalState.CONSUMED) throw invalid("its approval was not consumed");
      // Anyone who requests the same operation sees its denial, but only the requester sees a
      // permission.
      if (approval.onBehalfOf !== request.onBehalfOf)
        throw invalid("its approval was requested on behalf of someone else");
      return approval;
    default:
      throw invalid(`outcome ${outcome} is unknown, or includes an approval although none is required`);
  }
}

/** Throws `InvalidResponse` if an approval is for another operation. */
export function checkOperation({ request, hash }: ValidOperation, approval: Approval): void {
  const matches =
    approval.id !== "" &&
    approval.namespace === request.namespace &&
    approval.workspaceId === request.workspaceId &&
    approval.action === request.action &&
    approval.requestHash === hash;
  if (!matches) throw invalid("its approval is for another operation");
}

/** A field that every valid response has. Throws `InvalidResponse` if it is missing. */
export function fieldOf<Response, Name extends keyof Response & string>(
  response: Response,
  name: Name,
): NonNullable<Response[Name]> {
  const value = response[name];
  if (!value) throw invalid(`it has no ${name}`);
  return value;
}

function invalid(why: string): InvalidResponse {
  return new InvalidResponse(`the authority's response is invalid: ${why}`);
}
