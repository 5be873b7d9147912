// The servers of one authority: connections, retries and error handling.

import { setMaxListeners } from "node:events";
import { isIPv4 } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import type { ConnectionOptions } from "node:tls";
import { durationMs } from "@bufbuild/protobuf/wkt";
import { type CallOptions, type Client, Code, ConnectError, createClient, type Interceptor } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { abortable, childController, pause } from "./abort.js";
import { Backoff } from "./backoff.js";
import { CALL_WINDOW_BYTES, SessionManager } from "./connection.js";
import { Closed, InvalidOperation, Refused, Unauthenticated, Unavailable } from "./errors.js";
import { checkingTypes } from "./fields.js";
import { ErrorInfoSchema, RetryInfoSchema } from "./gen/details_pb.js";
import { ApprovalService, WorkspaceService } from "./proto.js";
import { reloadingTls, type TlsFiles } from "./tls.js";
import { credential, TOKEN_OR_JWT, type Token } from "./token.js";

/** A single server gets a spare connection, because keepalive notices a silent one too late. */
const MIN_CONNECTIONS = 2;
/** The shortest timeout of an attempt in milliseconds, unless the deadline is nearer. */
const MIN_ATTEMPT_TIMEOUT_MS = 500;
/** The authority waits for a decision for at most this share of an attempt's timeout. */
const MAX_WAIT_SHARE = 0.8;
/** `close` waits this long for reports. */
const CLOSE_TIMEOUT_MS = 5000;
const TEMPORARY_CODES = [Code.Unavailable, Code.DeadlineExceeded, Code.Canceled];
const SERVER_FAILURE_CODES = [Code.Internal, Code.Unknown, Code.DataLoss];

/** The options of a gate. */
export interface GateOptions {
  /** The bearer token, if there is no token file. */
  readonly token?: Token;
  /** How to verify the servers and identify the client: `ca`, `cert`, `key` and `servername`. */
  readonly tls?: ConnectionOptions;
  /** Reads `ca`, `cert` and `key` from files instead, so that they can be renewed. */
  readonly tlsFiles?: TlsFiles;
  /** Allows URLs without TLS to other hosts, for a service mesh that encrypts the connection. */
  readonly allowPlaintext?: boolean;
  /** Tries the URLs in the given order. By default they are shuffled once, to spread the load. */
  readonly keepOrder?: boolean;
  /** The maximum duration of a call in seconds, including retries. Default: 10. */
  readonly deadline?: number;
  /**
   * How many of these seconds the authority may wait for a decision: at most 60, and in effect at
   * most four fifths of them. Default: 0.
   */
  readonly wait?: number;
}

/** A lazy connection to one server. */
export interface Connection {
  readonly approvals: Client<typeof ApprovalService>;
  readonly workspaces: Client<typeof WorkspaceService>;
  close(): void;
}

/** One attempt. `wait` is how many milliseconds the authority may still wait for a decision. */
export type Attempt<Response> = (connection: Connection, options: CallOptions, wait: number) => Promise<Response>;

/** What a gate and its subscriptions share. */
export class Servers {
  readonly wait: number;
  readonly #urls: string[];
  readonly #connections: Connection[];
  readonly #tls: () => ConnectionOptions;
  readonly #deadline: number;
  readonly #disconnecting = new AbortController();
  #expectedReports = 0;
  #isClosing = false;
  /** The connection that answered last. */
  #preferred = 0;

  constructor(urls: string | readonly string[], options: GateOptions) {
    const { tls, tlsFiles, allowPlaintext = false, deadline = 10, wait = 0 } = options;
    if (!(deadline > 0 && deadline <= 3600)) throw new TypeError("deadline: must be at most an hour");
    if (!(wait >= 0 && wait < deadline && wait <= 60)) {
      throw new TypeError("wait: must be less than the deadline, and at most 60 s");
    }
    this.#urls = [urls].flat().map((url) => validateUrl(url, (tls ?? tlsFiles) !== undefined, allowPlaintext));
    if (this.#urls.length === 0) throw new TypeError("at least one server is required");
    if (!options.keepOrder) this.#urls = shuffled(this.#urls);
    this.#tls = reloadingTls(tls ?? {}, tlsFiles ?? {});
    this.#deadline = deadline * 1000;
    this.wait = wait * 1000;
    // Every report listens while it runs.
    setMaxListeners(0, this.#disconnecting.signal);
    const length = Math.max(this.#urls.length, MIN_CONNECTIONS);
    this.#connections = Array.from({ length }, (_, index) => this.connect(index, CALL_WINDOW_BYTES));
  }

  /** A new connection to one of the servers, in rotation. */
  connect(server: number, streamWindowBytes: number): Connection {
    // biome-ignore lint/style/noNonNullAssertion: There is at least one URL.
    const baseUrl = this.#urls[server % this.#urls.length]!;
    const sessionManager = new SessionManager(baseUrl, this.#tls, streamWindowBytes);
    const transport = checkingTypes(createGrpcTransport({ baseUrl, sessionManager, interceptors: [sendNamespace] }));
    return {
      approvals: createClient(ApprovalService, transport),
      workspaces: createClient(WorkspaceService, transport),
      close: () => sessionManager.close(),
    };
  }

  /** Waits for the reports, and closes the connections that calls share. */
  async close(): Promise<void> {
    this.#isClosing = true;
    if (this.#expectedReports > 0) await pause(CLOSE_TIMEOUT_MS, this.#disconnecting.signal);
    this.#disconnecting.abort();
    for (const connection of this.#connections) connection.close();
  }

  /** Makes a call that `close` waits for. */
  report<Response>(token: Token | undefined, attempt: Attempt<Response>): Promise<Response> {
    return this.delayClose(this.call(token, 0, attempt, [this.#disconnecting.signal]));
  }

  /** Makes `close` wait until `report` settles. It keeps no reference, because that may never happen. */
  async delayClose<Value>(report: Promise<Value>): Promise<Value> {
    this.#expectedReports++;
    try {
      return await report;
    } finally {
      this.#expectedReports--;
      if (this.#isClosing && this.#expectedReports === 0) this.#disconnecting.abort();
    }
  }

  /**
   * Retries a call until it gets a response, hits a permanent error or runs out of time.
   *
   * `closed` has the signals that close the gate. They and `signal` cancel the call and its retries.
   */
  async call<Response>(
    token: Token | undefined,
    wait: number,
    attempt: Attempt<Response>,
    closed: readonly AbortSignal[],
    signal?: AbortSignal,
  ): Promise<Response> {
    const controller = childController(...closed, signal);
    try {
      return await this.#retry(token, wait, attempt, closed, controller.signal);
    } finally {
      controller.abort();
    }
  }

  async #retry<Response>(
    token: Token | undefined,
    wait: number,
    attempt: Attempt<Response>,
    closed: readonly AbortSignal[],
    signal: AbortSignal,
  ): Promise<Response> {
    const started = performance.now();
    const end = started + this.#deadline;
    const backoff = new Backoff();
    let index = this.#preferred;
    let unknownOutcome: Unavailable | undefined;
    let foreignError: Unavailable | undefined;
    let hasRenewedToken = false;

    const throwIfCancelled = () => {
      if (!signal.aborted) return;
      const isClosed = closed.some(({ aborted }) => aborted);
      throw unknownOutcome ?? new Unavailable(isClosed ? "the gate is closed" : "the call was cancelled");
    };
    const currentHeaders = () =>
      withTimeout(Math.max(end - performance.now(), 1), abortable(credential(token), signal)).catch(
        (cause: unknown) => {
          throwIfCancelled();
          throw unknownOutcome ?? new Unavailable("the token function failed", "", { cause });
        },
      );

    for (let failures = 1; ; ) {
      throwIfCancelled();
      const headers = await currentHeaders();

      const now = performance.now();
      const waitLeft = Math.max(started + wait - now, 0);
      const left = Math.max(end - now, 0);
      // Half of the remaining time, so that a server that never answers leaves time for the next
      // one, but enough for the whole wait.
      const wanted = Math.max(waitLeft + (left - waitLeft) / 2, waitLeft / MAX_WAIT_SHARE, MIN_ATTEMPT_TIMEOUT_MS);
      const timeoutMs = Math.ceil(Math.min(wanted, left));

      let error: ConnectError;
      try {
        const options = { headers, timeoutMs, signal };
        // biome-ignore lint/style/noNonNullAssertion: The index wraps around.
        const connection = this.#connections[index]!;
        const response = await withTimeout(timeoutMs, attempt(connection, options, Math.floor(waitLeft)));
        this.#preferred = index;
        return response;
      } catch (cause) {
        // Connect wraps the errors of a call, so this one is from the code around it.
        if (!(cause instanceof ConnectError)) throw unknownOutcome ?? cause;
        error = cause;
      }

      if (error.code === Code.Unauthenticated && !hasRenewedToken) {
        // Only once, because a function may sign a new token every time.
        hasRenewedToken = true;
        if ((await currentHeaders()).authorization !== headers.authorization) continue;
      }

      const { reason, state, cancellationCause, retryAfter, isTemporary } = errorDetails(error);
      const options = { cause: error };
      if (error.code === Code.Unauthenticated) {
        const message = `the authority rejected the credential: ${error.rawMessage}`;
        throw unknownOutcome ?? new Unauthenticated(message, reason, options);
      }
      const rejection = httpRejection(error);
      if (rejection) throw unknownOutcome ?? new Refused(rejection, "", options);
      if (isUnencodable(error)) throw new InvalidOperation(`the request is invalid: ${error.rawMessage}`, "", options);
      if (!isTemporary && !SERVER_FAILURE_CODES.includes(error.code)) {
        // Only the authority can say what became of an earlier attempt.
        if (unknownOutcome && !reason) throw unknownOutcome;
        const message = `the authority refused the call: ${error.rawMessage}`;
        if (error.code === Code.InvalidArgument) throw new InvalidOperation(message, reason, options);
        // Errors about an approval include its state.
        if (state) throw new Closed(message, reason, state, { ...options, cancellationCause });
        throw new Refused(message, reason, options);
      }

      let outage = new Unavailable(`the authority is unavailable: ${error.rawMessage}`, reason, options);
      // The deadline has cut this attempt short, so the previous one says more. Timers can fire a
      // millisecond early.
      if (foreignError && !reason && performance.now() + 1 >= end) outage = foreignError;
      foreignError = reason ? undefined : outage;
      // A later error describes only its own attempt.
      if (reason === "OUTCOME_UNKNOWN") unknownOutcome = outage;

      // An error with a reason is the authority's own, so the connection works.
      if (!reason || this.#urls.length > 1) index = (index + 1) % this.#connections.length;
      // Another server may be able to answer.
      const delay = failures++ % this.#urls.length ? 0 : Math.max(backoff.next(), retryAfter);
      if (!isTemporary || performance.now() + delay >= end) throw unknownOutcome ?? outage;
      await pause(delay, signal);
    }
  }
}

/**
 * The authority's `ErrorReason`, the requested retry delay in milliseconds, and whether a retry can
 * help.
 */
export function errorDetails(error: ConnectError): {
  reason: string;
  state: string;
  cancellationCause: string;
  retryAfter: number;
  isTemporary: boolean;
} {
  const [info] = error.findDetails(ErrorInfoSchema);
  const [retry] = error.findDetails(RetryInfoSchema);
  const isTemporary =
    TEMPORARY_CODES.includes(error.code) ||
    (error.code === Code.ResourceExhausted && retry !== undefined) ||
    // The authority's own errors have a reason, so this is a load balancer's.
    ([Code.Internal, Code.Unknown].includes(error.code) && !info?.reason) ||
    // An error with a cause comes from the connection, not from a server.
    error.cause !== undefined;
  const retryAfter = retry?.retryDelay ? Math.min(Math.max(durationMs(retry.retryDelay), 0), 60_000) : 0;
  const { state = "", cause: cancellationCause = "" } = info?.metadata ?? {};
  return { reason: info?.reason ?? "", state, cancellationCause, retryAfter, isTemporary };
}

/** The message for an HTTP 4xx that a retry would get again, unless it has a code of its own. */
export function httpRejection(error: ConnectError): string | undefined {
  // Connect has an HTTP status only in the message.
  const [, status] = /^HTTP (4\d\d)$/.exec(error.rawMessage) ?? [];
  if (!status || ["408", "429"].includes(status) || !SERVER_FAILURE_CODES.includes(error.code)) return undefined;
  if (status === "431") return "the headers are too large (HTTP 431): use a shorter token";
  return `the server or its load balancer answered HTTP ${status}`;
}

/** Whether the request was never sent, because a field has a value that its type cannot hold. */
function isUnencodable(error: ConnectError): boolean {
  return error.code === Code.Internal && error.rawMessage.startsWith("serialize binary: ");
}

/** Sends the namespace of each call as metadata too. Streams do this themselves. */
const sendNamespace: Interceptor = (next) => (request) => {
  if (!request.stream) {
    for (const [key, value] of Object.entries(namespaceHeader(request.message))) request.header.set(key, value);
  }
  return next(request);
};

/** The namespace of a request as metadata, so that a proxy can route the call. */
export function namespaceHeader(request: object): Record<string, string> {
  if ("workspace" in request && request.workspace) return namespaceHeader(request.workspace);
  const namespace = "namespace" in request ? request.namespace : undefined;
  // Other names may not be valid header values. The authority still rejects the name without the
  // header.
  if (typeof namespace !== "string" || !/^[A-Za-z0-9_-]*$/.test(namespace)) return {};
  return { "x-approval-namespace": namespace || "default" };
}

/** Rejects if there is no answer in time, whatever the transport does. */
async function withTimeout<Response>(milliseconds: number, response: Promise<Response>): Promise<Response> {
  const settled = new AbortController();
  const timeout = sleep(milliseconds, undefined, { signal: settled.signal }).then(() => {
    throw new ConnectError("no answer in time", Code.DeadlineExceeded);
  });
  try {
    return await Promise.race([response, timeout]);
  } finally {
    settled.abort();
  }
}

function shuffled(urls: readonly string[]): string[] {
  const ranked = urls.map((url) => ({ url, rank: Math.random() }));
  return ranked.sort((a, b) => a.rank - b.rank).map(({ url }) => url);
}

/** A URL for the transport. Throws if it would send the token in the clear. */
function validateUrl(text: string, tls: boolean, allowPlaintext: boolean): string {
  if (TOKEN_OR_JWT.test(text)) throw new TypeError("the URL looks like a token: pass the server's URL first");
  const url = parseUrl(text);
  if (!url || !["http:", "https:"].includes(url.protocol) || url.pathname !== "/") {
    throw new TypeError(`${text}: must be a URL with a scheme: https://HOST:PORT, or http://HOST:PORT on this machine`);
  }
  if (url.protocol === "http:" && tls) throw new TypeError(`${text}: is not an https URL`);
  if (url.protocol === "http:" && !isLoopback(url) && !allowPlaintext) {
    throw new TypeError(`${text}: is a remote address without TLS; use https, or set allowPlaintext`);
  }
  return url.origin;
}

/** An address on this machine needs no scheme, because `approval-authority dev` exports none. */
function parseUrl(text: string): URL | undefined {
  const hasScheme = text.includes("://");
  const complete = hasScheme ? text : `http://${text}`;
  if (!URL.canParse(complete)) return undefined;
  const url = new URL(complete);
  return hasScheme || isLoopback(url) ? url : undefined;
}

function isLoopback({ hostname }: URL): boolean {
  return hostname === "localhost" || hostname === "[::1]" || (isIPv4(hostname) && hostname.startsWith("127."));
}
