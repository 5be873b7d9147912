// The errors of the client.

import { type JsonObject, toJson } from "@bufbuild/protobuf";
import { type Approval, ApprovalSchema, Decision } from "./proto.js";
import { ADVICE, ADVICE_WITH_WITHDRAWAL, asked, isFromProgram, pendingMessage } from "./question.js";

/**
 * The base of all errors. After any of them, do not execute the operation. It includes outages and
 * wrong tokens, so catch `Pending` and `Denied`, and handle the rest like your other failures.
 */
export class ApprovalError extends Error {
  override readonly name: string = "ApprovalError";

  /**
   * The name, the message and the fields, for `JSON.stringify`. An approval is in protobuf JSON,
   * because its times are bigints.
   */
  toJSON(): JsonObject {
    const { approval, ...fields } = { ...this } as { approval?: Approval };
    return { ...fields, message: this.message, ...(approval && { approval: toJson(ApprovalSchema, approval) }) };
  }
}

/** Approval has been requested. Retry the same operation later. */
export class Pending extends ApprovalError {
  override readonly name = "Pending";
  /** The approver's words, if they asked for a change to the request that this one repeats. */
  readonly requestedChange: string;

  constructor(
    readonly approval: Approval,
    /** The approval's page, for people. Empty if the authority has no inbox page. */
    readonly url = "",
    /** Why nobody can approve it, such as too few approvers. Empty if no obstacle is known. */
    readonly blockedReason = "",
  ) {
    super(pendingMessage(approval, url, ADVICE_WITH_WITHDRAWAL));
    this.requestedChange = approval.previousChangeRequested ? approval.previousDenialReason : "";
  }
}

/** An approver denied the request. */
export class Denied extends ApprovalError {
  override readonly name = "Denied";
  /** The approver's reason. */
  readonly reason: string;
  /** The same reason, if the approver only asked for a change. */
  readonly requestedChange: string;

  constructor(
    /** The denied approval. Another user may have requested it. */
    readonly approval: Approval,
    /** How long the same request stays denied, in seconds. */
    readonly retryAfter: number,
  ) {
    const reason = approval.verdicts.find((verdict) => verdict.decision === Decision.DENY)?.reason ?? "";
    const denied = isFromProgram(approval) ? "denied by a program" : "denied";
    const verdict = approval.changeRequested ? `sent back. ${asked(approval, reason, ADVICE)}` : `${denied}: ${reason}`;
    super(`approval ${approval.id} was ${verdict}`);
    this.reason = reason;
    this.requestedChange = approval.changeRequested ? reason : "";
  }
}

abstract class CallError extends ApprovalError {
  constructor(
    message: string,
    /**
     * The authority's `ErrorReason`, such as "STOPPED". Empty if the error has another source, such
     * as a proxy. Decide by the class and this reason, never by the message.
     */
    readonly reason = "",
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

/** The operation or request is invalid. */
export class InvalidOperation extends CallError {
  override readonly name = "InvalidOperation";
}

/**
 * The authority refused the call, for example during an emergency stop. A retry fails in the same
 * way until someone removes the cause.
 */
export class Refused extends CallError {
  override readonly name: string = "Refused";
}

/** The approval that the call named is used or closed. Do not retry the call. */
export class Closed extends Refused {
  override readonly name = "Closed";
  /**
   * Why it is "CANCELLED": a `CancellationCause` without its prefix. After "RESTORE", you may make a
   * new request if you know that you have never used this approval.
   */
  readonly cancellationCause: string;

  constructor(
    message: string,
    reason: string,
    /** The state of the approval, such as "CONSUMED". */
    readonly state: string,
    options?: ErrorOptions & { cancellationCause?: string },
  ) {
    super(message, reason, options);
    this.cancellationCause = options?.cancellationCause ?? "";
  }
}

/**
 * The authority rejected this gate's own token or certificate. That says nothing about the
 * operation, so keep the work, and retry when the credential is fixed.
 */
export class Unauthenticated extends CallError {
  override readonly name = "Unauthenticated";
}

/**
 * An outage: no server answered in time, or the server failed. Retry later. The call may have taken
 * effect, for example if the reason is "OUTCOME_UNKNOWN".
 */
export class Unavailable extends CallError {
  override readonly name = "Unavailable";
}

/** The response contradicts the request or violates the API. */
export class InvalidResponse extends CallError {
  override readonly name = "InvalidResponse";
}

/** The message that a model reads instead of a tool's result. */
export function messageForModel(held: ApprovalError): string {
  const state = held instanceof Closed ? held.state : "";
  const reason = held instanceof Refused ? held.reason : "";

  if (state === "CONSUMED" || reason === "STOPPED_AFTER_USE" || reason === "REFUSED_AFTER_USE") {
    return "This call was already allowed, so it was not executed again. Check whether the first attempt took effect.";
  }
  if (state === "EXPIRED") {
    return "Not executed: its approval has expired. Call this again to request a new one.";
  }
  if (reason === "STOPPED" || (held instanceof Closed && held.cancellationCause === "STOP")) {
    return `Not executed: ${held.message}. Tell the user. Do not work around it.`;
  }
  if (state === "CANCELLED") {
    return `Not executed: ${held.message}. Do not repeat the call unless the user asks you to.`;
  }
  if (reason === "REFUSED_BY_POLICY") {
    return `Not executed: ${held.message}. Do not repeat the call or work around it.`;
  }

  if (held instanceof Pending) return pendingMessageForModel(held);
  if (held instanceof Denied) return deniedMessageForModel(held);
  return `Not executed: ${held.message}.`;
}

function deniedMessageForModel({ approval, message, requestedChange }: Denied): string {
  if (requestedChange) return `Not executed: ${message}`;

  const { cooldownEndTime: end, decideTime: start } = approval;
  const allowsRetry = end && end.seconds === start?.seconds && end.nanos === start.nanos;
  const step = allowsRetry
    ? "You may ask again once you have addressed the approver's reason."
    : "Do not repeat it unless the user asks you to.";
  return `Not executed: ${message}. ${step} Do not work around it.`;
}

function pendingMessageForModel({ approval, url, blockedReason, requestedChange }: Pending): string {
  const message = `Not executed: ${pendingMessage(approval, url, ADVICE).replace(/\.$/, "")}.`;
  if (blockedReason) return `${message} It cannot be approved: ${blockedReason}. Tell the user.`;
  if (requestedChange) return message;
  return `${message} It needs a person's approval. Do not repeat the call now. After their approval, repeat it with the same arguments.`;
}
