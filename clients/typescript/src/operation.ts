// An operation, and the request for its approval.

import { create, type JsonObject } from "@bufbuild/protobuf";
import { canonical, hashCanonical } from "./context.js";
import { InvalidOperation } from "./errors.js";
import { typeProblems } from "./fields.js";
import { type RequireApprovalRequest, RequireApprovalRequestSchema } from "./proto.js";

/** In place of a user: the backend acts for itself. */
export const NOBODY = Symbol("nobody");

/**
 * An operation that may need an approval. Its approval covers exactly these values, except the
 * reason.
 */
export interface Operation {
  readonly workspaceId: string;
  readonly action: string;
  /**
   * The requesting user, under the name that they would approve with, or `NOBODY`. Each user needs
   * their own approval, and cannot approve it themselves.
   */
  readonly onBehalfOf: string | typeof NOBODY;
  /** The parameters that decide what the operation does, as JSON. Default: none. */
  readonly context?: object;
  /** Why the operation is wanted, for approvers to read. */
  readonly reason?: string;
  /** The namespace, if the authority serves several. */
  readonly namespace?: string;
}

/** A request without an idempotency key, and its hash. */
export interface ValidOperation {
  readonly request: RequireApprovalRequest;
  readonly hash: string;
}

/**
 * The request for an operation, and a copy of the operation with the values that it sends. Throws
 * `InvalidOperation` if it is invalid.
 */
export function requestFor(operation: Operation): ValidOperation & { readonly sent: Operation } {
  const {
    workspaceId = "",
    action = "",
    onBehalfOf = "",
    context = {},
    reason = "",
    namespace = "default",
  } = operation;
  const fields = { namespace, workspaceId, action, reason, onBehalfOf: onBehalfOf === NOBODY ? "" : onBehalfOf };
  const problems = typeProblems(RequireApprovalRequestSchema, fields);
  if (onBehalfOf === "") problems.push("onBehalfOf is empty: set it to the user, or to NOBODY");
  if (namespace === "") problems.push("namespace is empty: set it to the tenant, or omit it");
  let contextJson = "";
  try {
    contextJson = canonical(context);
  } catch (error) {
    problems.push(`context ${(error as Error).message}`);
  }
  if (problems.length > 0) throw new InvalidOperation(problems.join("; "));

  // Copy what was checked, because the caller's object may change or have computed properties.
  const checked: JsonObject = JSON.parse(contextJson);
  const request = create(RequireApprovalRequestSchema, { ...fields, context: checked });
  const sent: Operation = { ...operation, ...fields, onBehalfOf, context: checked };
  return { request, hash: hashCanonical(workspaceId, action, contextJson), sent };
}
