// Why an operation must not be executed.

import { type JsonObject, toJson } from "@bufbuild/protobuf";
import { type Approval, ApprovalSchema, Decision } from "./gen/approvals/v1/approvals_pb.js";

/** Do not execute the operation. */
export class Held extends Error {
  override readonly name: string = "Held";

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
export class Pending extends Held {
  override readonly name = "Pending";

  constructor(
    readonly approval: Approval,
    /** The approval's page, for people. Empty if the authority has no inbox page. */
    readonly url = "",
  ) {
    super(`approval ${approval.id} is pending`);
  }
}

/** An approver denied the request. */
export class Denied extends Held {
  override readonly name = "Denied";
  /** The approver's reason. */
  readonly reason: string;

  constructor(
    /** The denied approval. Another user may have requested it. */
    readonly approval: Approval,
    /** How long the same request stays denied, in seconds. */
    readonly retryAfter: number,
  ) {
    const reason = approval.verdicts.find((verdict) => verdict.decision === Decision.DENY)?.reason ?? "";
    super(`approval ${approval.id} was denied: ${reason}`);
    this.reason = reason;
  }
}

/**
 * Why there is no valid response: the operation is invalid, the authority refused the call, no
 * server answered in time, or the response contradicts the request or violates the API.
 */
export type Fault = "invalid" | "refused" | "unreachable" | "untrue";

/** There is no valid response from the authority. */
export class Unavailable extends Held {
  override readonly name: string = "Unavailable";

  constructor(
    readonly fault: Fault,
    message: string,
    /** The authority's `ErrorReason`. Empty if the error has another source, such as a proxy. */
    readonly reason = "",
    options?: ErrorOptions,
    /** The state of the approval, such as "CONSUMED", if that caused the error. */
    readonly state = "",
  ) {
    super(message, options);
  }
}

/**
 * The approval that the call named is closed: it was consumed, unless `state` says otherwise. Do
 * not retry the call.
 */
export class Closed extends Unavailable {
  override readonly name = "Closed";
}

/** The text that a model reads instead of a tool's result. */
export function told(held: Held): string {
  const state = held instanceof Closed ? held.state : "";
  if (state === "CONSUMED") {
    return "This call was already allowed, so it was not executed again. Check whether the first attempt took effect.";
  }
  if (state === "EXPIRED") {
    return "Not executed: its approval has expired. Call this again to request a new one.";
  }
  const advice = " Approvers have been asked. Do not repeat the call now. After their approval, repeat it with the same arguments.";
  return `Not executed: ${held.message}.${held instanceof Pending ? advice : ""}`;
}
