// Requests in which a forgotten field would be dangerous.

import { create } from "@bufbuild/protobuf";
import { InvalidOperation } from "./errors.js";
import {
  type Approval,
  type DecideRequest,
  DecideRequestSchema,
  Decision,
  type Workspace,
  WorkspaceSchema,
} from "./proto.js";

/** Identifies the request that an approver saw. Their page sends it back with the verdict. */
export interface ShownApproval {
  /** Take it from the user's session. Default: "default". */
  readonly namespace?: string;
  readonly id: string;
  readonly requestHash: string;
  /** `series.lastRun.id`, if the approval has one. */
  readonly lastRunId?: string;
}

/** The details of a verdict. */
export interface DecideOptions {
  /** At most 2,000 characters. Required to deny. */
  readonly reason?: string;
  /** Only for a denial: start no cooldown, so that the requester can ask again at once. */
  readonly allowRetry?: boolean;
}

export function decideRequest(
  shown: Approval | ShownApproval,
  decision: "approve" | "deny",
  { reason, allowRetry }: DecideOptions,
): DecideRequest {
  if (decision !== "approve" && decision !== "deny") throw new InvalidOperation('decision must be "approve" or "deny"');
  const { namespace, id, requestHash, lastRunId, series }: ShownApproval & Pick<Approval, "series"> = shown;
  // The authority skips the comparison if the hash is empty.
  if (decision === "approve" && (typeof requestHash !== "string" || requestHash === "")) {
    throw new InvalidOperation("requestHash is empty: pass the hash that the approver was shown");
  }
  return create(DecideRequestSchema, {
    namespace,
    approvalId: id,
    requestHash,
    lastRunId: lastRunId ?? series?.lastRun?.id,
    decision: decision === "approve" ? Decision.APPROVE : Decision.DENY,
    reason,
    allowRetry,
  });
}

/** In place of a parent: the workspace is a root of the tree. */
export const ROOT = Symbol("root");

/** A workspace, as `putWorkspace` stores it. */
export interface WorkspaceInput {
  /** Default: "default". */
  readonly namespace?: string;
  /** 1 to 512 bytes. Never reuse an id, because the history follows it. */
  readonly id: string;
  /** The parent's id, or `ROOT`. A rename needs it too, because another parent is a move. */
  readonly parentId: string | typeof ROOT;
  /** The name that approvers see. Leaving it out removes the name. */
  readonly displayName?: string;
  /**
   * At most 16 names that the policy can read, each 1 to 63 characters of a-z, 0-9, "_", "." and
   * "-". Leaving this out keeps the tags, and `[]` removes them. A change needs the admin role for
   * all workspaces, and cancels the open approvals of the subtree.
   */
  readonly tags?: readonly string[];
}

export function workspaceFor({ namespace, id, parentId, displayName, tags }: WorkspaceInput): Workspace {
  if (parentId !== ROOT && (typeof parentId !== "string" || parentId === "")) {
    throw new InvalidOperation("parentId is empty: set it to the parent, or to ROOT");
  }
  if (tags !== undefined && !Array.isArray(tags)) throw new InvalidOperation("tags must be an array of names");
  return create(WorkspaceSchema, {
    namespace,
    id,
    parentId: parentId === ROOT ? "" : parentId,
    displayName,
    tags: tags && { names: [...tags] },
  });
}
