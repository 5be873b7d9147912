// The gate.

import { randomUUID } from "node:crypto";
import type { MessageInitShape } from "@bufbuild/protobuf";
import { durationFromMs } from "@bufbuild/protobuf/wkt";
import type { CallOptions, Client } from "@connectrpc/connect";
import { checkOperation, validateResponse } from "./answer.js";
import { type Operation, requestFor } from "./operation.js";
import {
  type Approval,
  type ApprovalService,
  OperationResult,
  type PrepareApprovalResponse,
  type WatchApprovalsRequestSchema,
  type WorkspaceService,
} from "./proto.js";
import { type GateOptions, Servers } from "./servers.js";
import { Subscription } from "./subscription.js";
import { checked, fromFile, type Token } from "./token.js";

const RESULTS = {
  succeeded: OperationResult.SUCCEEDED,
  failed: OperationResult.FAILED,
  unknown: OperationResult.UNKNOWN,
};

/** Permission to execute one operation, once. */
export class Permit {
  readonly #gate: Gate;
  #reported = false;

  /** @internal */
  constructor(
    gate: Gate,
    readonly operation: Operation,
    /** The approval that was used. Undefined if the policy requires none. */
    readonly approval: Approval | undefined,
  ) {
    this.#gate = gate;
  }

  /**
   * Executes the operation and reports that it succeeded. Returns what `execute` returns. If it
   * throws, for example after a timeout, the operation may have taken effect, so the result is
   * "unknown". If you know that it failed, call `report` there.
   */
  async run<Value>(execute: () => Value | Promise<Value>): Promise<Value> {
    let result: keyof typeof RESULTS = "unknown";
    try {
      const value = await execute();
      result = "succeeded";
      return value;
    } finally {
      await this.tryReport(result);
    }
  }

  /** @internal Reports a result, unless the operation has reported one. */
  async tryReport(result: keyof typeof RESULTS): Promise<void> {
    if (this.#reported) return;
    await this.report(result).catch((error: Error) => {
      process.emitWarning(`cannot report the result of an operation: ${error.message}`);
    });
  }

  /** Reports the operation's result. The operation has already run, so just log any error. */
  async report(result: keyof typeof RESULTS): Promise<void> {
    this.#reported = true;
    if (!this.approval) return;
    const { namespace, id: approvalId } = this.approval;
    const report = { namespace, approvalId, result: RESULTS[result] };
    await this.#gate.call((approvals, options) => approvals.reportResult(report, options));
  }
}

/** Guards operations. One gate per process is enough. */
export class Gate {
  readonly #servers: Servers;
  readonly #token: Token | undefined;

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
  }

  /**
   * A gate that calls with another token, such as that of a signed-in user. It shares this gate's
   * connections, so make one for each call, and don't close it.
   */
  withToken(token: Token): Gate {
    return new Gate(this.#servers, undefined, { token: checked(token) });
  }

  /**
   * Resolves if the operation may be executed now, once. Throws `ApprovalError`, which says why, if it must
   * not be executed.
   *
   * Each call is a new attempt with its own idempotency key. If a response is lost, it retries with
   * the same key.
   *
   * After a pause, pass the approval that you waited for as `approvalId`. The call then consumes
   * only that approval, and never creates a new request. If it is closed, the error is `Closed`,
   * with its state.
   *
   * If `signal` aborts the call, the approval may be consumed even though nothing was executed.
   */
  async require(
    operation: Operation,
    { approvalId = "", signal }: { approvalId?: string; signal?: AbortSignal } = {},
  ): Promise<Permit> {
    const { request, hash } = requestFor(operation);
    Object.assign(request, { approvalId, idempotencyKey: randomUUID() });
    const response = await this.#servers.call(
      this.#token,
      this.#servers.wait,
      ({ approvals }, options, wait) =>
        approvals.requireApproval({ ...request, ...(wait > 0 && { wait: durationFromMs(wait) }) }, options),
      signal,
    );
    return new Permit(this, operation, validateResponse({ request, hash }, response));
  }

  /**
   * Requests approval for an operation that you want to execute later. Throws `ApprovalError`.
   *
   * This alone never permits the operation: call `require` with the approval's id first. The
   * response has no approval if none is needed.
   */
  async prepareApproval(operation: Operation): Promise<PrepareApprovalResponse> {
    const validated = requestFor(operation);
    const { namespace, workspaceId, action, reason, context, onBehalfOf } = validated.request;
    const request = { namespace, workspaceId, action, reason, onBehalfOf, ...(context ? { context } : {}) };
    const response = await this.call((approvals, options) => approvals.prepareApproval(request, options));
    if (response.approval) checkOperation(validated, response.approval);
    return response;
  }

  /**
   * Makes any other API call:
   * `gate.call((approvals, options) => approvals.getApproval({ approvalId }, options))`.
   *
   * It retries temporary errors. An attempt that got no response may still have succeeded.
   */
  call<Response>(
    call: (approvals: Client<typeof ApprovalService>, options: CallOptions) => Promise<Response>,
  ): Promise<Response> {
    return this.#servers.call(this.#token, 0, ({ approvals }, options) => call(approvals, options));
  }

  /** Like `call`, for the tree of workspaces. */
  callWorkspaces<Response>(
    call: (workspaces: Client<typeof WorkspaceService>, options: CallOptions) => Promise<Response>,
  ): Promise<Response> {
    return this.#servers.call(this.#token, 0, ({ workspaces }, options) => call(workspaces, options));
  }

  /** Streams the requested events on a dedicated connection. */
  subscribe(request: MessageInitShape<typeof WatchApprovalsRequestSchema>): Subscription {
    return new Subscription(this.#servers, this.#token, request);
  }

  /** Closes the connections. */
  close(): void {
    this.#servers.close();
  }
}
