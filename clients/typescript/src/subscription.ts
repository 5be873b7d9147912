// Streams approval events. It reconnects automatically and resumes after the last message.

import { setTimeout as sleep } from "node:timers/promises";
import { create, type JsonObject, type MessageInitShape } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { Backoff } from "./backoff.js";
import {
  type WatchApprovalsRequest,
  WatchApprovalsRequestSchema,
  type WatchApprovalsResponse,
  WatchStart,
} from "./proto.js";
import { errorDetails, namespaceHeader, type Servers } from "./servers.js";
import { credential, type Token } from "./token.js";

/**
 * A stream that is silent for this many milliseconds is dead, because a bookmark arrives every 15
 * s.
 */
const IDLE_TIMEOUT_MS = 60_000;

/** A restarting server tells all its subscribers the same delay, so each adds a random part of this. */
const MAX_RECONNECT_JITTER_MS = 1_000;

/** The subscription cannot continue. Subscriptions recover from all other errors. */
export class SubscriptionError extends Error {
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

  /** The name, the message and the reason, for `JSON.stringify`. */
  toJSON(): JsonObject {
    return { name: this.name, message: this.message, reason: this.reason };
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

  /** @internal */
  constructor(
    servers: Servers,
    token: Token | undefined,
    request: MessageInitShape<typeof WatchApprovalsRequestSchema>,
  ) {
    this.#servers = servers;
    this.#token = token;
    this.#request = create(WatchApprovalsRequestSchema, request);
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<SubscriptionItem, never, void> {
    let backoff = new Backoff();
    for (let server = 0; ; server++) {
      if (this.#request.start === WatchStart.PENDING) this.snapshotCount++;
      const { approvals, close } = this.#servers.connect(server);
      const idleTimer = setTimeout(close, IDLE_TIMEOUT_MS);
      let retryAfter = 0;
      try {
        const headers = { ...(await credential(this.#token)), ...namespaceHeader(this.#request) };
        for await (const { message, cursor } of approvals.watchApprovals(this.#request, { headers })) {
          idleTimer.refresh();
          // An unknown kind of message. The next message moves the cursor past it.
          if (message.case === undefined) continue;
          backoff = new Backoff();
          if (cursor !== "") {
            this.#request.afterCursor = cursor;
            this.#request.start = WatchStart.UNSPECIFIED;
          }
          yield { message, cursor };
        }
      } catch (cause) {
        ({ retryAfter } = interrupted(ConnectError.from(cause)));
      } finally {
        clearTimeout(idleTimer);
        close();
      }
      await sleep(Math.max(backoff.next(), retryAfter) + Math.random() * MAX_RECONNECT_JITTER_MS);
    }
  }
}

/** The retry delay in milliseconds. Throws `SubscriptionError` if retrying cannot help. */
function interrupted(error: ConnectError): { retryAfter: number } {
  const { reason, retryAfter } = errorDetails(error);
  // A missing credential or role is not fatal, because people renew them while subscribers run.
  const isFinal =
    [Code.InvalidArgument, Code.Unimplemented].includes(error.code) ||
    ["CURSOR_EXPIRED", "HISTORY_CHANGED"].includes(reason);
  if (isFinal) throw new SubscriptionError(reason, error.rawMessage, { cause: error });
  return { retryAfter };
}
