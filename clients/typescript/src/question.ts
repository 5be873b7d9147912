// What a requester reads after an approver has asked for a change. `clients/conformance` has the wording.

import type { Approval } from "./proto.js";

/** For a requester that cannot withdraw its request, such as a model, or that has none open. */
export const ADVICE = "Change the call, or do what they asked before you repeat it.";

export const ADVICE_WITH_WITHDRAWAL = "Change the call, do what they asked, or withdraw the request.";

/** Whether a reviewer denied this request, or the one that it repeats. */
export function isFromProgram(approval: Approval): boolean {
  return approval.previousDenialByReviewer || approval.verdicts.some((verdict) => verdict.byReviewer);
}

function author(approval: Approval): string {
  return isFromProgram(approval) ? "A program" : "An approver";
}

/** The quotation is on one line, and cannot close its own quotes. */
export function asked(approval: Approval, question: string, advice: string): string {
  return `${author(approval)} asked for a change: ${JSON.stringify(question)}. ${advice}`;
}

/** The message about a pending request, with this advice about any question. */
export function pendingMessage(approval: Approval, url: string, advice: string): string {
  const pending = `approval ${approval.id} is pending${url && ` (approvers decide at ${url})`}`;
  const reason = approval.previousDenialReason;
  if (approval.previousChangeRequested) return `${pending}. ${asked(approval, reason, advice)}`;
  return reason ? `${pending}. ${author(approval)} denied the previous request: ${JSON.stringify(reason)}.` : pending;
}
