// The authority behind `FakeGate`. Its public methods are the RPCs of the same name.

import { randomUUID } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import { timestampNow } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError } from "@connectrpc/connect";
import { requestHash } from "./context.js";
import { ErrorInfoSchema } from "./gen/details_pb.js";
import * as proto from "./proto.js";
import { type Approval, ApprovalState, CancellationCause, Decision, Eligibility, Outcome } from "./proto.js";

const DEFAULT_PAGE_SIZE = 50;
const MAX_NAME_CHARACTERS = 200;
const MAX_REASON_CHARACTERS = 2000;
const MAX_TAGS = 16;

/** A namespace's workspaces by id. Deleted ones keep their place. */
type Tree = Map<string, { workspace: proto.Workspace; isDeleted: boolean }>;

export class FakeAuthority {
  readonly approvals: Approval[] = [];
  readonly #trees = new Map<string, Tree>();
  /** The denials that are in force. */
  readonly #denials: Approval[] = [];
  /** The approval that each idempotency key consumed. */
  readonly #keys = new Map<string, Approval>();

  requireApproval(request: proto.RequireApprovalRequest) {
    const approval = this.#approvalFor(request, request.approvalId);
    const consumed = this.#keys.get(request.idempotencyKey);
    if (consumed) {
      if (consumed !== approval) throw refusal("IDEMPOTENCY_KEY_REUSED");
      if (consumed.result) throw refusal("IDEMPOTENCY_KEY_SPENT");
      return { outcome: Outcome.APPROVED, approval, replayed: true };
    }
    switch (approval.state) {
      case ApprovalState.PENDING:
        return { outcome: Outcome.PENDING, approval };
      case ApprovalState.DENIED:
        return { outcome: Outcome.DENIED, approval };
      case ApprovalState.APPROVED:
        setState(approval, ApprovalState.CONSUMED);
        if (request.idempotencyKey) this.#keys.set(request.idempotencyKey, approval);
        return { outcome: Outcome.APPROVED, approval };
      default:
        throw refusal("NOT_APPROVED", approval);
    }
  }

  prepareApproval(request: proto.PrepareApprovalRequest) {
    return { approval: this.#approvalFor(request, "") };
  }

  getApproval(request: proto.GetApprovalRequest) {
    return { approval: this.#forReader(this.#find(request)) };
  }

  listApprovals(request: proto.ListApprovalsRequest) {
    const { namespace, workspaceIds, includeDescendants, states, actions, person, beforeId } = request;
    if (person || beforeId || request.idSuffix || request.startTime || request.endTime || request.budgetUses) {
      throw new ConnectError("the fake gate does not support this filter", Code.Unimplemented);
    }
    const allows = <Value>(filter: Value[], ...values: Value[]) =>
      filter.length === 0 || values.some((value) => filter.includes(value));
    const matches = ({ workspaceId, state, action, onBehalfOf }: Approval) =>
      allows(workspaceIds, ...(includeDescendants ? this.#path(namespace, workspaceId) : [workspaceId])) &&
      allows(states, state) &&
      ["", onBehalfOf].includes(request.onBehalfOf) &&
      allows(actions, action);
    const { items, nextPageToken } = page(this.#approvalsIn(namespace).reverse(), matches, request);
    return { approvals: items.map((approval) => this.#forReader(approval)), nextPageToken };
  }

  decide(request: proto.DecideRequest) {
    const { decision, reason, requestHash, allowRetry } = request;
    if (decision !== Decision.APPROVE && !reason.trim()) throw invalid("a denial needs a reason");
    const approval = this.#find(request);
    if (requestHash && requestHash !== approval.requestHash) throw refusal("HASH_MISMATCH");
    if (approval.verdicts[0]?.decision === decision) return { approval };
    if (approval.state !== ApprovalState.PENDING) throw refusal("NOT_PENDING", approval);
    approval.verdicts.push(create(proto.VerdictSchema, { decision, reason }));
    if (decision === Decision.APPROVE) {
      setState(approval, ApprovalState.APPROVED);
      return { approval };
    }
    setState(approval, ApprovalState.DENIED);
    approval.changeRequested = allowRetry;
    if (!allowRetry) this.#denials.push(approval);
    for (const other of this.#approvalsIn(approval.namespace).filter(isOpen)) {
      if (other.requestHash !== approval.requestHash) continue;
      if (other.state === ApprovalState.APPROVED) setState(other, ApprovalState.REVOKED);
      else if (!allowRetry) cancel(other, CancellationCause.DENIAL, approval.id);
    }
    return { approval };
  }

  withdrawApproval(request: proto.WithdrawApprovalRequest) {
    const approval = this.#find(request);
    if (approval.state === ApprovalState.WITHDRAWN) return { approval };
    if (!isOpen(approval)) throw refusal("NOT_PENDING", approval);
    setState(approval, ApprovalState.WITHDRAWN);
    approval.closeReason = request.reason;
    return { approval };
  }

  reportResult(request: proto.ReportResultRequest) {
    const approval = this.#find(request);
    if (approval.state !== ApprovalState.CONSUMED) throw refusal("NOT_CONSUMED", approval);
    const isFinal = approval.result && approval.result !== proto.OperationResult.UNKNOWN;
    if (isFinal && approval.result !== request.result) throw refusal("RESULT_RECORDED");
    approval.result = request.result;
    return { approval };
  }

  putWorkspace({ workspace }: proto.PutWorkspaceRequest) {
    if (!workspace?.id) throw refusal("FIELD_INVALID");
    workspace.namespace ||= "default";
    workspace.displayName = cleanName(workspace.displayName);
    const { namespace, id, parentId } = workspace;
    const tree = this.#tree(namespace);
    if (this.#path(namespace, parentId).includes(id)) throw refusal("WORKSPACE_CYCLE");
    if (parentId && !tree.has(parentId)) throw refusal("PARENT_NOT_FOUND");
    if (tree.get(parentId)?.isDeleted) throw refusal("WORKSPACE_DELETED");
    const old = tree.get(id)?.workspace;
    const oldTags = old?.tags?.names ?? [];
    const names = [...new Set(workspace.tags?.names ?? oldTags)].sort();
    if (names.length > MAX_TAGS || !names.every((name) => /^[a-z0-9_.-]{1,63}$/.test(name))) {
      throw refusal("FIELD_INVALID");
    }
    workspace.tags = create(proto.WorkspaceTagsSchema, { names });
    if (old && old.parentId !== parentId) this.#cancelSubtree(namespace, id, CancellationCause.WORKSPACE_MOVED);
    if (old && oldTags.join() !== names.join()) {
      this.#cancelSubtree(namespace, id, CancellationCause.WORKSPACE_TAGS_CHANGED);
    }
    tree.set(id, { workspace, isDeleted: false });
    return { workspace };
  }

  listWorkspaces(request: proto.ListWorkspacesRequest) {
    const tree = this.#tree(request.namespace);
    const all = [...tree.values()].map(({ workspace }) => workspace).sort((a, b) => (a.id < b.id ? -1 : 1));
    const isRequested = (id: string) => request.workspaceIds.length === 0 || request.workspaceIds.includes(id);
    const { items, nextPageToken } = page(all, ({ id }) => isRequested(id) && !tree.get(id)?.isDeleted, request);
    return { workspaces: items, nextPageToken };
  }

  deleteWorkspace({ namespace, workspaceId: id, force }: proto.DeleteWorkspaceRequest) {
    if (!id) throw refusal("FIELD_INVALID");
    const tree = this.#tree(namespace);
    if (!tree.has(id)) tree.set(id, { workspace: create(proto.WorkspaceSchema, { id }), isDeleted: true });
    const subtree = [...tree.values()].filter(
      ({ workspace, isDeleted }) => !isDeleted && this.#path(namespace, workspace.id).includes(id),
    );
    if (subtree.length > 1 && !force) throw refusal("WORKSPACE_HAS_CHILDREN");
    for (const node of subtree) node.isDeleted = true;
    this.#cancelSubtree(namespace, id, CancellationCause.WORKSPACE_DELETED);
    return {};
  }

  #approvalFor(request: proto.RequireApprovalRequest | proto.PrepareApprovalRequest, approvalId: string): Approval {
    checkOperation(request);
    const { workspaceId, action, context = {}, onBehalfOf, reason } = request;
    const namespace = request.namespace || "default";
    const hash = requestHash(workspaceId, action, context);
    const same = this.#approvalsIn(namespace).filter((one) => one.requestHash === hash);
    const own = same.filter((one) => one.onBehalfOf === onBehalfOf);

    if (approvalId) {
      const named = this.#find({ namespace, approvalId });
      if (!own.includes(named)) throw refusal("OPERATION_MISMATCH");
      return same.find(({ id }) => id === named.cancellation?.denialId) ?? named;
    }

    if (this.#tree(namespace).get(workspaceId)?.isDeleted) throw refusal("WORKSPACE_DELETED");
    const existing = same.find((one) => this.#denials.includes(one)) ?? own.find(isOpen);
    if (existing) return existing;

    const operation = { namespace, workspaceId, action, context, onBehalfOf, reason, requestHash: hash };
    const approval = create(proto.ApprovalSchema, {
      ...operation,
      id: randomUUID(),
      state: ApprovalState.PENDING,
      title: `${action.replaceAll("_", " ").replace(/^./, (first) => first.toUpperCase())} in ${workspaceId}`,
      approvalsRequired: 1,
      displayHints: { missingApprovers: 1 },
      createTime: timestampNow(),
    });
    const denial = own.findLast(({ state }) => state === ApprovalState.DENIED);
    if (denial?.changeRequested) {
      approval.previousChangeRequested = true;
      approval.previousDenialReason = denial.verdicts[0]?.reason ?? "";
    }
    this.approvals.push(approval);
    return approval;
  }

  /** An approval as the calls that read return it. Everybody may decide. */
  #forReader(approval: Approval): Approval {
    const eligibility = approval.state === ApprovalState.PENDING ? Eligibility.ALLOWED : Eligibility.NOT_PENDING;
    const name = this.#tree(approval.namespace).get(approval.workspaceId)?.workspace.displayName ?? "";
    const view = { approve: eligibility, deny: eligibility, workspaceDisplayName: name };
    const title = name ? `${approval.title} (${name})` : approval.title;
    return { ...approval, title, readerView: create(proto.ReaderViewSchema, view) };
  }

  #approvalsIn(namespace: string): Approval[] {
    return this.approvals.filter((one) => one.namespace === (namespace || "default"));
  }

  #find({ namespace, approvalId }: { namespace: string; approvalId: string }): Approval {
    const approval = this.#approvalsIn(namespace).find(({ id }) => id === approvalId);
    if (!approval) throw refusal("APPROVAL_NOT_FOUND");
    return approval;
  }

  #tree(namespace: string): Tree {
    const name = namespace || "default";
    const tree = this.#trees.get(name) ?? new Map();
    this.#trees.set(name, tree);
    return tree;
  }

  /** A workspace's id, and those of its ancestors. */
  #path(namespace: string, id: string | undefined): string[] {
    return id ? [id, ...this.#path(namespace, this.#tree(namespace).get(id)?.workspace.parentId)] : [];
  }

  #cancelSubtree(namespace: string, id: string, cause: CancellationCause): void {
    for (const approval of this.#approvalsIn(namespace).filter(isOpen)) {
      if (this.#path(namespace, approval.workspaceId).includes(id)) cancel(approval, cause);
    }
  }
}

/** Refuses the names and reasons that the authority would refuse. */
function checkOperation(request: proto.RequireApprovalRequest | proto.PrepareApprovalRequest): void {
  const { namespace, workspaceId, action, onBehalfOf, reason } = request;
  const isPrintable = (text: string, maxBytes: number) => Buffer.byteLength(text) <= maxBytes && !/\p{Cc}/u.test(text);
  const problems = [];
  if (!/^[A-Za-z0-9_-]{0,63}$/.test(namespace)) {
    problems.push("namespace must be 1 to 63 characters of A-Z, a-z, 0-9, '_' and '-'");
  }
  if (!workspaceId || !isPrintable(workspaceId, 512)) {
    problems.push("workspace_id must be 1 to 512 bytes, without control characters");
  }
  if (!/^[a-z0-9_.-]{1,64}$/.test(action)) {
    problems.push("action must be 1 to 64 characters of a-z, 0-9, '_', '.' and '-'");
  }
  if (!isPrintable(onBehalfOf, 256) || onBehalfOf !== onBehalfOf.trim()) {
    problems.push("on_behalf_of must be at most 256 bytes, without control characters or surrounding spaces");
  }
  if ([...reason].length > MAX_REASON_CHARACTERS) {
    problems.push(`reason must be at most ${MAX_REASON_CHARACTERS} characters`);
  }
  if (problems.length > 0) throw invalid(problems.join("; "));
}

function isOpen({ state }: Approval): boolean {
  return state === ApprovalState.PENDING || state === ApprovalState.APPROVED;
}

function setState(approval: Approval, state: ApprovalState): void {
  approval.state = state;
  const missingApprovers = state === ApprovalState.PENDING ? 1 : 0;
  approval.displayHints = create(proto.DisplayHintsSchema, { missingApprovers });
}

function cancel(approval: Approval, cause: CancellationCause, denialId = ""): void {
  setState(approval, ApprovalState.CANCELLED);
  approval.cancellation = create(proto.CancellationSchema, { cause, denialId });
}

function cleanName(name: string): string {
  const characters = [...name.replace(/\p{Cc}/gu, " ")];
  if (characters.length <= MAX_NAME_CHARACTERS) return characters.join("");
  return `${characters.slice(0, MAX_NAME_CHARACTERS - 1).join("")}…`;
}

/** A token is the id of the next item, so changes between two pages skip nothing. */
function page<Item extends { id: string }>(
  all: Item[],
  matches: (item: Item) => boolean,
  { pageToken, pageSize }: { pageToken: string; pageSize: number },
): { items: Item[]; nextPageToken: string } {
  const start = pageToken ? all.findIndex(({ id }) => id === pageToken) : 0;
  if (start < 0) throw refusal("FIELD_INVALID");
  const rest = all.slice(start).filter(matches);
  const size = pageSize || DEFAULT_PAGE_SIZE;
  return { items: rest.slice(0, size), nextPageToken: rest[size]?.id ?? "" };
}

function invalid(message: string): ConnectError {
  const info = { desc: ErrorInfoSchema, value: { reason: "FIELD_INVALID" } };
  return new ConnectError(message, Code.InvalidArgument, undefined, [info]);
}

/** Pass the approval if its state is the cause. */
function refusal(reason: keyof typeof proto.ErrorReason, approval?: Approval): ConnectError {
  const code = ["FIELD_INVALID", "WORKSPACE_CYCLE"].includes(reason) ? Code.InvalidArgument : Code.FailedPrecondition;
  const metadata: Record<string, string> = approval ? { state: ApprovalState[approval.state] } : {};
  if (reason === "NOT_APPROVED" && approval?.cancellation) {
    metadata.cause = CancellationCause[approval.cancellation.cause];
  }
  return new ConnectError(reason, code, undefined, [{ desc: ErrorInfoSchema, value: { reason, metadata } }]);
}
