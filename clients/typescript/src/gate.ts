// The gate.

import { randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import { isGeneratorObject } from "node:util/types";
import type { MessageInitShape as Fields } from "@bufbuild/protobuf";
import { durationFromMs } from "@bufbuild/protobuf/wkt";
import type { CallOptions, Client } from "@connectrpc/connect";
import { pause } from "./abort.js";
import { checkOperation, fieldOf, validateResponse } from "./answer.js";
import { Closed, InvalidOperation } from "./errors.js";
import { Listing } from "./listing.js";
import { type Operation, requestFor } from "./operation.js";
import type * as proto from "./proto.js";
import { type Approval, OperationResult, Outcome } from "./proto.js";
import {
  type DecideOptions,
  decideRequest,
  type ShownApproval,
  type WorkspaceInput,
  workspaceFor,
} from "./requests.js";
import { type Report, reportForValue } from "./results.js";
import { type Attempt, type GateOptions, Servers } from "./servers.js";
import { Subscription } from "./subscription.js";
import { checked, fromFile, type Token } from "./token.js";

/** A busy server ignores `wait`. A pending call still takes this long, so that a loop cannot spin. */
const MIN_WAIT_MS = 1000;

const RESULTS = {
  succeeded: OperationResult.SUCCEEDED,
  failed: OperationResult.FAILED,
  unknown: OperationResult.UNKNOWN,
};

/** The options of `Gate.require`. */
export interface RequireOptions {
  /**
   * After a pause, the approval that you waited for. The call then consumes only that approval, and
   * never creates a new request. If it is closed, the error is `Closed`, with its state. An empty
   * id throws `InvalidOperation`.
   */
  readonly approvalId?: string | undefined;
  /**
   * Your own key of at most 128 bytes, so that a worker can repeat the call after a crash. It needs
   * `approvalId`, and works until the result is reported, for at most ten minutes.
   *
   * **Two calls with one key are both allowed**, so hold a lock until you have recorded that the
   * operation ran. A key must be random, and must never come from an agent.
   */
  readonly idempotencyKey?: string | undefined;
  /** Cancels the call. The approval may then be consumed even though nothing was executed. */
  readonly signal?: AbortSignal | undefined;
  /** @internal Ignores the gate's `wait`. */
  readonly skipWait?: boolean;
}

/** Permission to execute one operation, once. */
export class Permit {
  readonly #gate: Gate;
  #hasRun = false;
  #reported = false;

  /** @internal */
  constructor(
    gate: Gate,
    /** The operation to execute: a copy of the one that was sent, which may have changed since. */
    readonly operation: Operation,
    /** The approval that was used. Undefined if the policy requires none. */
    readonly approval: Approval | undefined,
    /**
     * Whether the authority had already allowed a call with this idempotency key. If the key is
     * your own, the operation may have run. Otherwise, only a response was lost.
     */
    readonly replayed: boolean,
  ) {
    this.#gate = gate;
  }

  /**
   * Executes the operation and reports that it succeeded. Returns what `execute` returns. If it
   * throws, for example after a timeout, the operation may have taken effect, so the result is
   * "unknown". If you know that it failed, call `report` there.
   *
   * `execute` must finish the work. If it returns a generator, this throws `TypeError`. The result
   * is then "unknown", as it is for another iterator, a stream or an array of promises.
   *
   * A permit works once: after `run` or `report`, this throws `Closed` and executes nothing.
   */
  async run<Value>(execute: () => Value | Promise<Value>): Promise<Value> {
    if (this.#hasRun || this.#reported) {
      throw new Closed("this permit was already used: call require for each attempt", "NOT_APPROVED", "CONSUMED");
    }
    this.#hasRun = true;
    let allowClose = () => {};
    if (this.approval) this.#gate.delayClose(new Promise((resolve) => (allowClose = resolve)));

    let report: Report = ["unknown", "the function threw an exception"];
    try {
      const value = await execute();
      report = reportForValue(value);
      if (isGeneratorObject(value)) {
        throw new TypeError("the function returns a generator, which runs after the gate: return the complete result");
      }
      return value;
    } finally {
      await this.tryReport(...report);
      allowClose();
    }
  }

  /** @internal Reports a result, unless the operation has reported one. */
  async tryReport(result: keyof typeof RESULTS, detail: string): Promise<void> {
    if (this.#reported) return;
    this.#reported = true;
    await this.#send(result, detail).catch(warnUnreported);
  }

  /** @internal Reports an unknown result, which a later report can replace. */
  async tryReportUnknown(detail: string): Promise<void> {
    if (!this.#reported) await this.#send("unknown", detail).catch(warnUnreported);
  }

  /** Reports the operation's result. The operation has already run, so just log any error. */
  async report(result: keyof typeof RESULTS): Promise<void> {
    this.#reported = true;
    await this.#send(result, "");
  }

  async #send(result: keyof typeof RESULTS, detail: string): Promise<void> {
    if (!this.approval) return;
    const { namespace, id: approvalId } = this.approval;
    await this.#gate.reportResult({ namespace, approvalId, result: RESULTS[result], detail });
  }
}

function warnUnreported(error: Error): void {
  process.emitWarning(`cannot report the result of an operation: ${error.message}`);
}

/**
 * Guards operations, and has a method for every call of the API. One gate per process is enough.
 *
 * All methods retry temporary errors until the deadline, and throw an `ApprovalError`. After
 * `Unavailable`, the call may still have taken effect. `namespace` defaults to "default", and a
 * `reason` has at most 2,000 characters.
 */
export class Gate {
  readonly #servers: Servers;
  readonly #token: Token | undefined;
  readonly #closing = new AbortController();
  /** The signals of this gate and of those that it was made from. Each of them closes it. */
  readonly #closed = [this.#closing.signal];
  #ownsConnections = true;

  /**
   * A gate to the servers of one authority, which need not be running yet. Throws if a setting is
   * invalid.
   *
   * The token file is read for each call: to renew the token, replace the file. Or pass the option
   * `token`.
   */
  constructor(urls: string | readonly string[], tokenFile?: string, options?: GateOptions);
  /** @internal */
  constructor(servers: Servers, tokenFile?: undefined, options?: GateOptions);
  constructor(servers: string | readonly string[] | Servers, tokenFile?: string, options: GateOptions = {}) {
    const { token } = options;
    if (token !== undefined && tokenFile !== undefined) throw new TypeError("pass either a token or a token file");
    this.#servers = servers instanceof Servers ? servers : new Servers(servers, options);
    if (token !== undefined) this.#token = checked(token);
    if (tokenFile !== undefined) this.#token = fromFile(tokenFile);
    // Every call and subscription listens while it runs.
    setMaxListeners(0, this.#closing.signal);
  }

  /**
   * A gate that calls with another token, such as that of a signed-in user. It shares this gate's
   * connections, so make one for each call. You need not close it.
   */
  withToken(token: Token): Gate {
    const gate = new Gate(this.#servers, undefined, { token: checked(token) });
    gate.#closed.push(...this.#closed);
    gate.#ownsConnections = false;
    return gate;
  }

  /**
   * Resolves if the operation may be executed now, once. Otherwise it throws `Pending`, `Denied` or
   * another `ApprovalError`.
   *
   * Each call is a new attempt with its own idempotency key, unless you pass one. If a response is
   * lost, it retries with the same key.
   */
  async require(operation: Operation, options: RequireOptions = {}): Promise<Permit> {
    if (typeof options !== "object") throw new InvalidOperation("pass the approval's id as { approvalId }");
    const { approvalId = "", idempotencyKey, signal } = options;
    if (options.approvalId === "") throw new InvalidOperation("approvalId is empty: pass an id, or omit it");
    if (idempotencyKey === "") throw new InvalidOperation("idempotencyKey is empty: pass a random key, or omit it");
    if (idempotencyKey && !approvalId) throw new InvalidOperation("idempotencyKey needs an approvalId");
    const { request, hash, sent } = requestFor(operation);
    Object.assign(request, { approvalId, idempotencyKey: idempotencyKey || randomUUID() });
    const maxWaitMs = options.skipWait ? 0 : this.#servers.wait;
    const pauseEnd = performance.now() + Math.min(maxWaitMs, MIN_WAIT_MS);
    const response = await this.#servers.call(
      this.#token,
      maxWaitMs,
      ({ approvals }, options, wait) =>
        approvals.requireApproval({ ...request, ...(wait > 0 && { wait: durationFromMs(wait) }) }, options),
      this.#closed,
      signal,
    );
    const delay = pauseEnd - performance.now();
    if (response.outcome === Outcome.PENDING && delay > 0) {
      // An abort only ends the pause, because the answer is known.
      await pause(delay, signal);
    }
    return new Permit(this, sent, validateResponse({ request, hash }, response), response.replayed);
  }

  /**
   * Requests approval for an operation that you want to execute later.
   *
   * This alone never permits the operation: call `require` with the approval's id first. The
   * response has no approval if none is needed.
   */
  async prepareApproval(operation: Operation): Promise<proto.PrepareApprovalResponse> {
    const validated = requestFor(operation);
    const { namespace, workspaceId, action, reason, context, onBehalfOf } = validated.request;
    const request = { namespace, workspaceId, action, reason, onBehalfOf, ...(context ? { context } : {}) };
    const response = await this.call((approvals, options) => approvals.prepareApproval(request, options));
    if (response.approval) checkOperation(validated, response.approval);
    return response;
  }

  /**
   * Records the verdict of the token's owner, and returns the approval. It stays pending if it
   * needs more approvers.
   *
   * Pass the approval that the person was shown, or its id, hash and last run from their page.
   * Never fetch it again to decide, because they have not seen that one. Approving without a hash
   * throws `InvalidOperation`. `Refused` has a reason such as HASH_MISMATCH, APPROVAL_STALE,
   * NOT_AN_APPROVER or SELF_APPROVAL, and `Closed` means that it is no longer pending.
   */
  async decide(
    shown: Approval | ShownApproval,
    decision: "approve" | "deny",
    details: DecideOptions = {},
  ): Promise<Approval> {
    const request = decideRequest(shown, decision, details);
    const response = await this.call((approvals, options) => approvals.decide(request, options));
    return fieldOf(response, "approval");
  }

  /** Throws `Refused` with APPROVAL_NOT_FOUND if there is none that the caller may see. */
  async getApproval(request: Fields<typeof proto.GetApprovalRequestSchema>): Promise<Approval> {
    const response = await this.call((approvals, options) => approvals.getApproval(request, options));
    return fieldOf(response, "approval");
  }

  /** The approvals that match all filters, newest first. Budget uses are only in `pages()`. */
  listApprovals(
    request: Fields<typeof proto.ListApprovalsRequestSchema> = {},
  ): Listing<Approval, proto.ListApprovalsResponse> {
    const fields = structuredClone(request);
    const fetchPage = (pageToken: string) =>
      this.call((approvals, options) => approvals.listApprovals({ ...fields, pageToken }, options));
    return new Listing(fields.pageToken ?? "", fetchPage, (page) => page.approvals);
  }

  /** Withdraws the caller's own pending or unused approval. Throws `Closed` if it is too late. */
  async withdrawApproval(request: Fields<typeof proto.WithdrawApprovalRequestSchema>): Promise<Approval> {
    const response = await this.call((approvals, options) => approvals.withdrawApproval(request, options));
    return fieldOf(response, "approval");
  }

  /**
   * Revokes a pending or approved request. Needs the approver role and a `reason`. Throws `Closed`
   * if it was closed in another way.
   */
  async revokeApproval(request: Fields<typeof proto.RevokeApprovalRequestSchema>): Promise<Approval> {
    const response = await this.call((approvals, options) => approvals.revokeApproval(request, options));
    return fieldOf(response, "approval");
  }

  /**
   * Ends a denial's cooldown, so that the operation can be requested again. This approves nothing.
   * Needs the approver role and a `reason`.
   */
  async liftDenial(request: Fields<typeof proto.LiftDenialRequestSchema>): Promise<Approval> {
    const response = await this.call((approvals, options) => approvals.liftDenial(request, options));
    return fieldOf(response, "approval");
  }

  /**
   * Records the result of a consumed approval, if you no longer have its permit. Only an unknown
   * result can be corrected; otherwise it throws `Refused` with RESULT_RECORDED.
   */
  async reportResult(request: Fields<typeof proto.ReportResultRequestSchema>): Promise<Approval> {
    const response = await this.#servers.report(this.#token, ({ approvals }, options) =>
      approvals.reportResult(request, options),
    );
    return fieldOf(response, "approval");
  }

  /**
   * Blocks all matching operations until `resume`, and cancels their open approvals. Without a
   * `workspaceId` or a `requester`, it stops the whole namespace. Needs the approver role and a
   * `reason`. Show the `warning` of the response. Throws `Refused` with TOO_MANY_STOPS if the
   * caller must resume some stops or stop a larger scope.
   */
  async stop(request: Fields<typeof proto.StopRequestSchema>): Promise<proto.StopResponse> {
    return this.call((approvals, options) => approvals.stop(request, options));
  }

  /** Ends a stop. Needs a `reason`. Throws `Refused` with STOP_NOT_FOUND if it does not exist. */
  async resume(request: Fields<typeof proto.ResumeRequestSchema>): Promise<void> {
    await this.call((approvals, options) => approvals.resume(request, options));
  }

  /** The active stops, oldest first. With `resumed`, the past stops instead, newest first. */
  listStops(request: Fields<typeof proto.ListStopsRequestSchema> = {}): Listing<proto.Stop, proto.ListStopsResponse> {
    const fields = structuredClone(request);
    const fetchPage = (pageToken: string) =>
      this.call((approvals, options) => approvals.listStops({ ...fields, pageToken }, options));
    return new Listing(fields.pageToken ?? "", fetchPage, (page) => page.stops);
  }

  /** The caller's identity and roles, its pending count, and up to ten active stops. */
  async getStatus(request: Fields<typeof proto.GetStatusRequestSchema> = {}): Promise<proto.GetStatusResponse> {
    return this.call((approvals, options) => approvals.getStatus(request, options));
  }

  /** The gated actions. Only viewers and admins of everything also get the policy's text. */
  getPolicy(): Promise<proto.GetPolicyResponse> {
    return this.call((approvals, options) => approvals.getPolicy({}, options));
  }

  /**
   * Creates, renames, moves or revives a workspace, and returns it as stored. A move cancels the
   * open approvals of its subtree. Needs the admin role.
   *
   * Throws `InvalidOperation` for an empty parent or a cycle, and `Refused` with PARENT_NOT_FOUND
   * unless you have put the parent first.
   */
  async putWorkspace(input: WorkspaceInput): Promise<proto.Workspace> {
    const workspace = workspaceFor(input);
    const response = await this.#call(({ workspaces }, options) => workspaces.putWorkspace({ workspace }, options));
    return fieldOf(response, "workspace");
  }

  /** The workspaces in order of id, without deleted ones. A root has an empty `parentId`. */
  listWorkspaces(
    request: Fields<typeof proto.ListWorkspacesRequestSchema> = {},
  ): Listing<proto.Workspace, proto.ListWorkspacesResponse> {
    const fields = structuredClone(request);
    const fetchPage = (pageToken: string) =>
      this.#call(({ workspaces }, options) => workspaces.listWorkspaces({ ...fields, pageToken }, options));
    return new Listing(fields.pageToken ?? "", fetchPage, (page) => page.workspaces);
  }

  /**
   * Deletes a workspace, and cancels its open approvals. It then refuses new requests, so call this
   * last. Needs the admin role. Throws `Refused` with WORKSPACE_HAS_CHILDREN unless `force` is set,
   * which deletes them too.
   */
  async deleteWorkspace(request: Fields<typeof proto.DeleteWorkspaceRequestSchema>): Promise<void> {
    await this.#call(({ workspaces }, options) => workspaces.deleteWorkspace(request, options));
  }

  /**
   * Streams the requested events on a dedicated connection, until `signal` aborts.
   *
   * The subscription connects at its first read. To see the event of a call that you are about to
   * make, read the first bookmark before you make the call.
   */
  subscribe(
    request: Fields<typeof proto.WatchApprovalsRequestSchema>,
    { signal }: { signal?: AbortSignal } = {},
  ): Subscription {
    return new Subscription(this.#servers, this.#token, request, [...this.#closed, signal]);
  }

  /**
   * Calls the generated client, with this gate's token and retries, but without the checks of the
   * other methods. The function's own errors are rethrown, without a retry.
   */
  call<Response>(
    call: (approvals: Client<typeof proto.ApprovalService>, options: CallOptions) => Promise<Response>,
  ): Promise<Response> {
    return this.#call(({ approvals }, options) => call(approvals, options));
  }

  /**
   * Ends the calls and subscriptions, including those of `withToken` gates. It waits up to five
   * seconds for running operations to report their results, and then closes the connections. Calls
   * in progress and later ones throw `Unavailable`, so close your own server first.
   *
   * Closing a gate from `withToken` resolves at once. The original gate stays open, and sends the
   * reports.
   */
  async close(): Promise<void> {
    this.#closing.abort();
    if (this.#ownsConnections) await this.#servers.close();
  }

  /** @internal Whether `require` waits for a decision. */
  get waitsForDecision(): boolean {
    return this.#servers.wait > 0;
  }

  /** @internal Makes `close` wait for a report that has not started yet. */
  delayClose(report: Promise<void>): void {
    void this.#servers.delayClose(report);
  }

  #call<Response>(attempt: Attempt<Response>): Promise<Response> {
    return this.#servers.call(this.#token, 0, attempt, this.#closed);
  }
}
