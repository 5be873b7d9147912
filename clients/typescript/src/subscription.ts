// Streams approval events. It reconnects automatically and resumes after the last message.

import { clone, create, type MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { abortable, childController, pause } from "./abort.js";
import { Backoff } from "./backoff.js";
import { SUBSCRIPTION_WINDOW_BYTES } from "./connection.js";
import { ApprovalError } from "./errors.js";
import { checkFields } from "./fields.js";
import {
  type WatchApprovalsRequest,
  WatchApprovalsRequestSchema,
  type WatchApprovalsResponse,
  WatchStart,
} from "./proto.js";
import { errorDetails, httpRejection, namespaceHeader, type Servers } from "./servers.js";
import { credential, type Token } from "./token.js";

/**
 * A stream that is silent for this many milliseconds is dead, because a bookmark arrives every 15
 * s.
 */
const IDLE_TIMEOUT_MS = 60_000;

/** A restarting server tells all its subscribers the same delay, so each adds a random part of this. */
const MAX_RECONNECT_JITTER_MS = 1_000;

/** How long to retry without a valid token. A key rotation can cause that for a short time. */
const AUTHENTICATION_TIMEOUT_MS = 120_000;

/** The subscription cannot continue. Subscriptions recover from all other errors. */
export class SubscriptionError extends ApprovalError {
  override readonly name = "SubscriptionError";

  constructor(
    /**
     * The authority's `ErrorReason`. After CURSOR_EXPIRED and HISTORY_CHANGED, start again with
     * `WatchStart.PENDING`.
     */
    readonly reason: string,
    message: string,
    options?: ErrorOptions,
  ) {
    super(message, options);
  }
}

/** An event, a bookmark or a pending approval, and the cursor after it. */
export interface SubscriptionItem {
  readonly message: Exclude<WatchApprovalsResponse["message"], { case: undefined }>;
  readonly cursor: string;
}

/**
 * Iterates over messages, each with the cursor after it. Process the message, store the cursor, and
 * start there next time.
 *
 * The cursor of a pending approval is empty; do not store it.
 *
 * Outages are retried, with a process warning. The iteration throws `SubscriptionError` if the
 * request or its cursor is invalid, if a fresh token lacks the role, or after two minutes without a
 * valid token. It ends without an error if you close the subscription or the gate, or abort the
 * signal. Leaving the loop closes the connection too.
 */
export class Subscription implements AsyncIterable<SubscriptionItem> {
  /**
   * How many snapshots of the pending approvals have started. When it increases, discard the
   * approvals received before that message.
   */
  snapshotCount = 0;
  readonly #servers: Servers;
  readonly #token: Token | undefined;
  readonly #request: WatchApprovalsRequest;
  readonly #signals: readonly (AbortSignal | undefined)[];
  readonly #closing = new AbortController();

  /** @internal */
  constructor(
    servers: Servers,
    token: Token | undefined,
    request: MessageInitShape<typeof WatchApprovalsRequestSchema>,
    signals: readonly (AbortSignal | undefined)[],
  ) {
    this.#servers = servers;
    this.#token = token;
    this.#signals = signals;
    checkFields(WatchApprovalsRequestSchema, request);
    // A copy, because it tracks the cursor. `create` returns a message as it is.
    this.#request = clone(WatchApprovalsRequestSchema, create(WatchApprovalsRequestSchema, request));
  }

  /** Ends the subscription at once, even while a loop is waiting for the next message. */
  close(): void {
    this.#closing.abort();
  }

  [Symbol.asyncIterator](): AsyncGenerator<SubscriptionItem, void, void> {
    const iteration = childController(this.#closing.signal, ...this.#signals);
    const items = this.#follow(iteration);
    // A generator queues these calls behind a `next` that is waiting. Node.js streams make them
    // when they are destroyed.
    const { return: finish, throw: fail } = items;
    items.return = (value) => {
      iteration.abort();
      return finish.call(items, value);
    };
    items.throw = (error) => {
      iteration.abort();
      return fail.call(items, error);
    };
    return items;
  }

  async *#follow(iteration: AbortController): AsyncGenerator<SubscriptionItem, void, void> {
    const { signal } = iteration;
    const retries = new Retries();
    try {
      for (let server = 0; !signal.aborted; server++) {
        let error: ConnectError | undefined;
        try {
          const stream = this.#stream(server, signal);
          const hasSnapshot = this.#request.start === WatchStart.PENDING;
          for await (const { message, cursor } of hasSnapshot ? readSnapshotFirst(stream) : stream) {
            if (signal.aborted) return;
            retries.received();
            // An unknown kind of message. The next message moves the cursor past it.
            if (message.case === undefined) continue;

            if (cursor !== "") {
              this.#request.afterCursor = cursor;
              this.#request.start = WatchStart.UNSPECIFIED;
            }
            yield { message, cursor };
          }
        } catch (cause) {
          error = ConnectError.from(cause);
        }

        if (!signal.aborted) await pause(retries.delayAfter(error), signal);
      }
    } finally {
      iteration.abort();
    }
  }

  /** One stream, with a fresh token and on a new connection. */
  async *#stream(server: number, cancelled: AbortSignal): AsyncGenerator<WatchApprovalsResponse, void, void> {
    const attempt = childController(cancelled);
    const { signal } = attempt;
    const { approvals, close } = this.#servers.connect(server, SUBSCRIPTION_WINDOW_BYTES);
    const idleTimer = setTimeout(() => attempt.abort(new Error("the stream was idle for too long")), IDLE_TIMEOUT_MS);
    // Not in `finally`, which runs only when the caller asks for the next message.
    signal.addEventListener("abort", () => {
      clearTimeout(idleTimer);
      close();
    });

    try {
      const token = await abortable(credential(this.#token), signal).catch((cause: unknown) => {
        throw new ConnectError("the token function failed", Code.Unauthenticated, undefined, undefined, cause);
      });
      const headers = { ...token, ...namespaceHeader(this.#request) };

      if (this.#request.start === WatchStart.PENDING) this.snapshotCount++;
      for await (const response of approvals.watchApprovals(this.#request, { headers, signal })) {
        signal.throwIfAborted();
        idleTimer.refresh();
        yield response;
      }
    } finally {
      attempt.abort();
    }
  }
}

/**
 * Reads all pending approvals before it yields the first. Node.js reads 64 KiB at once, so the
 * server would see no progress while a slow subscriber handles them, and end the stream. A snapshot
 * has no cursors, so it would then start again, for ever.
 */
async function* readSnapshotFirst(
  stream: AsyncIterable<WatchApprovalsResponse>,
): AsyncGenerator<WatchApprovalsResponse, void, void> {
  const snapshot: WatchApprovalsResponse[] = [];
  try {
    for await (const response of stream) {
      snapshot.push(response);
      if (response.cursor !== "") yield* snapshot.splice(0);
    }
  } catch (error) {
    yield* snapshot;
    throw error;
  }
  yield* snapshot;
}

/** Decides whether and when to open the next stream. */
class Retries {
  #backoff = new Backoff();
  /** Whether the current stream has sent a message. */
  #wasAccepted = false;
  #unauthenticatedSince: number | undefined;

  received(): void {
    this.#backoff = new Backoff();
    this.#wasAccepted = true;
    this.#unauthenticatedSince = undefined;
  }

  /** The delay in milliseconds. Throws `SubscriptionError` if retrying cannot help. */
  delayAfter(error: ConnectError | undefined): number {
    if (error?.code !== Code.Unauthenticated) this.#unauthenticatedSince = undefined;
    if (error) this.#check(error);
    this.#wasAccepted = false;
    const retryAfter = error ? errorDetails(error).retryAfter : 0;
    return Math.max(this.#backoff.next(), retryAfter) + Math.random() * MAX_RECONNECT_JITTER_MS;
  }

  #check(error: ConnectError): void {
    const { reason } = errorDetails(error);
    const options = { cause: error };
    const rejection = httpRejection(error);
    if (rejection) throw new SubscriptionError("", rejection, options);
    const isFinal =
      [Code.InvalidArgument, Code.Unimplemented].includes(error.code) ||
      ["CURSOR_EXPIRED", "HISTORY_CHANGED"].includes(reason) ||
      // If an open stream loses its role, the next token may still have one.
      (error.code === Code.PermissionDenied && !this.#wasAccepted);
    if (isFinal) throw new SubscriptionError(reason, error.rawMessage, options);
    if (error.code === Code.Unauthenticated) {
      // Every stream ends like this when its token expires.
      if (this.#wasAccepted) return;
      this.#unauthenticatedSince ??= performance.now();
      if (performance.now() - this.#unauthenticatedSince >= AUTHENTICATION_TIMEOUT_MS) {
        throw new SubscriptionError("UNAUTHENTICATED", error.rawMessage, options);
      }
    }
    process.emitWarning(`resuming the stream of approvals: ${error.rawMessage}`);
  }
}
