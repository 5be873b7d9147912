// Shared middleware code: it stores a request's permit, derives the result from its response, and
// responds to a held request.

import type { IncomingMessage, ServerResponse } from "node:http";
import { isDisconnected, watchBodyLength } from "./body-length.js";
import { ApprovalError, Denied, InvalidOperation, Pending, Refused } from "./errors.js";
import type { Gate, Permit } from "./gate.js";
import type { Operation } from "./operation.js";
import { ADVICE, pendingMessage } from "./question.js";
import {
  type Report,
  reportForIncomplete,
  reportForLateStatus,
  reportForShortBody,
  reportForStatus,
} from "./results.js";

/** gRPC and Connect streams answer a failure with status 200. */
const RPC_CONTENT_TYPE = /^application\/(grpc|connect\+)/i;

/** How long the gate expects a handler to end its response, after its client has gone. */
const ABANDONED_TIMEOUT_MS = 60_000;

const UNCOVERED_INPUT =
  "the request has a query or a body, but the operation sets no context, so an approval would not cover them: " +
  "put the parameters into the context, or set an empty context if the handler ignores them";

const permits = new WeakMap<object, Permit>();

/** The permit of a request that a gate has permitted. Throws if no gate did. */
export function permitOf(request: object): Permit {
  const permit = permits.get(request);
  if (!permit) throw new Error("no gate is in front of this handler");
  return permit;
}

/**
 * Asks the authority about a request, and returns its permit or why it is held.
 *
 * Returns undefined if the client has left before the first call, or if another middleware has
 * responded, such as an idempotency layer that replays a response and still continues the chain.
 * The handler must not run then.
 */
export async function authorize(
  gate: Gate,
  request: object,
  response: ServerResponse,
  operation: () => Operation | Promise<Operation>,
): Promise<Permit | ApprovalError | undefined> {
  if (response.headersSent) return undefined;
  // A timeout middleware can respond at any time.
  const sent = new AbortController();
  response.once("finish", () => {
    // With HTTP/2, this event also fires after a disconnect.
    if (response.headersSent) sent.abort();
  });
  const closed = closeSignal(response);

  try {
    const resolved = await operation();
    if (response.headersSent || closed.aborted) return undefined;
    if (resolved.context === undefined && hasInput(response.req)) return new InvalidOperation(UNCOVERED_INPUT);

    const permit = await requireWhileConnected(gate, resolved, sent.signal, closed);
    if (response.headersSent) {
      void permit.tryReport("failed", "not started: another middleware had responded");
      return undefined;
    }
    permits.set(request, permit);
    // A server does not wait for a handler whose client has gone, so the gate must.
    gate.delayClose(reportAtEnd(response, permit, closed));
    return permit;
  } catch (error) {
    if (error instanceof ApprovalError) return response.headersSent ? undefined : error;
    // Given anything but an `Error`, such as `undefined`, the frameworks continue to the handler.
    throw error instanceof Error ? error : new Error("cannot determine the operation", { cause: error });
  }
}

/** Whether a request has a query or a body. A body of unknown length counts. */
function hasInput(request: IncomingMessage & { stream?: { endAfterHeaders?: boolean } }): boolean {
  const { "content-length": length, "transfer-encoding": encoding } = request.headers;
  // With HTTP/2, no header has to announce a body.
  const isStreamed = encoding !== undefined || (length === undefined && request.stream?.endAfterHeaders === false);
  return isStreamed || Number(length ?? 0) !== 0 || /\?./.test(request.url ?? "");
}

/**
 * Asks for a permit. Only the wait for a decision ends when the client disconnects.
 *
 * The first call never waits, and a disconnect doesn't cancel it, because it may be consuming an
 * approval that was given earlier.
 */
async function requireWhileConnected(
  gate: Gate,
  operation: Operation,
  sent: AbortSignal,
  closed: AbortSignal,
): Promise<Permit> {
  try {
    return await gate.require(operation, { signal: sent, skipWait: true });
  } catch (held) {
    if (!(held instanceof Pending) || !gate.waitsForDecision) throw held;
    return gate.require(operation, { signal: closed }).catch((error: unknown) => {
      throw closed.aborted ? held : error;
    });
  }
}

/** A signal that aborts when the response is closed, because it was sent or its client has gone. */
function closeSignal(response: ServerResponse): AbortSignal {
  const closed = new AbortController();
  response.once("close", () => closed.abort());
  if (isDisconnected(response)) closed.abort();
  return closed.signal;
}

/**
 * Reports the result when the handler ends the response, or it breaks off. Resolves after the final
 * report, or when the handler has outlasted its client by `ABANDONED_TIMEOUT_MS`.
 */
function reportAtEnd(response: ServerResponse, permit: Permit, closed: AbortSignal): Promise<void> {
  const isRpc = RPC_CONTENT_TYPE.test(response.req.headers["content-type"] ?? "");
  const { end, destroy } = response;
  const isBodyShort = watchBodyLength(response);
  const sentStatus = watchSentStatus(response);
  let hasFinalReport = false;
  let isEnding = false;
  let abandonedTimer: NodeJS.Timeout | undefined;
  let earlierReport = Promise.resolve();

  function unlessStatusIsLate(ofCurrentStatus: Report | undefined): Report | undefined {
    return sentStatus() === response.statusCode ? ofCurrentStatus : reportForLateStatus(sentStatus());
  }

  return new Promise((resolve) => {
    function reportFinal(ofCurrentStatus: Report | undefined): void {
      if (hasFinalReport) return;
      hasFinalReport = true;
      clearTimeout(abandonedTimer);

      const report = unlessStatusIsLate(ofCurrentStatus);
      resolve(report && earlierReport.then(() => permit.tryReport(...report)));
    }

    // The handler may have died, or only its client may have gone. If the handler still ends the
    // response, that result replaces the unknown one.
    function reportBrokenOff(): void {
      const report = unlessStatusIsLate(reportForIncomplete(response, isRpc));
      if (report?.[0] === "unknown") earlierReport = permit.tryReportUnknown(report[1]);
      else reportFinal(report);
    }

    function onClose(): void {
      if (hasFinalReport) return;
      const hadResponded = response.headersSent;
      abandonedTimer = setTimeout(() => {
        if (!hadResponded) reportBrokenOff();
        resolve(earlierReport);
      }, ABANDONED_TIMEOUT_MS).unref();
      if (hadResponded) reportBrokenOff();
    }

    // These are wrapped because no event fires once the client has disconnected, but the handler
    // keeps running.
    response.end = function (this: ServerResponse, ...content: unknown[]) {
      const reportFor = isBodyShort(content) ? reportForShortBody : reportForStatus;
      isEnding = true;
      try {
        // This throws for an invalid chunk, and the framework then responds with an error.
        const ended = Reflect.apply(end, this, content);
        reportFinal(reportFor(response.statusCode, isRpc));
        return ended;
      } finally {
        isEnding = false;
      }
    } as typeof end;
    response.destroy = function (this: ServerResponse, error?: Error) {
      // Under Fastify's `inject`, which Lambda adapters use too, `end` destroys every response.
      if (!isEnding) reportFinal(reportForIncomplete(response, isRpc));
      return destroy.call(this, error);
    };

    if (closed.aborted) onClose();
    else closed.addEventListener("abort", onClose);
  });
}

/**
 * Returns a function that gives the status that was sent, or else the current one. Node lets a
 * handler change `statusCode` after the headers have been sent.
 */
function watchSentStatus(response: ServerResponse): () => number {
  const { writeHead } = response;
  let sentStatus: number | undefined;

  response.writeHead = function (this: ServerResponse, ...head: unknown[]) {
    const written = Reflect.apply(writeHead, this, head);
    if (response.headersSent) sentStatus ??= response.statusCode;
    return written;
  } as typeof writeHead;

  return () => sentStatus ?? response.statusCode;
}

/** The response to a request whose operation is held. */
export function responseFor(held: ApprovalError): { status: number; headers: Record<string, string>; body: object } {
  if (held instanceof Pending) {
    const { id, action, reason, previousDenialReason } = held.approval;
    const { url, blockedReason } = held;
    const details = {
      ...(url && { url }),
      ...(blockedReason && { blocked_reason: blockedReason }),
      ...(previousDenialReason && { previous_denial_reason: previousDenialReason }),
      // The sender of an HTTP request has no way to withdraw.
      ...(held.requestedChange && { change_requested: true, message: pendingMessage(held.approval, url, ADVICE) }),
    };
    const body = { status: "pending_approval", approval_id: id, action, reason, ...details };
    return { status: 202, headers: {}, body };
  }

  if (held instanceof Denied) {
    const { id, action } = held.approval;
    // Rounded up, because a client that returns too early is refused again.
    const headers = { "retry-after": String(Math.ceil(held.retryAfter)) };
    const question = held.requestedChange && { change_requested: true, message: held.message };
    const body = { status: "denied", approval_id: id, action, reason: held.reason, ...question };
    return { status: 403, headers, body };
  }

  if (held instanceof InvalidOperation) {
    const body = { status: "invalid", code: held.reason || "FIELD_INVALID", message: held.message };
    return { status: 400, headers: {}, body };
  }

  process.emitWarning(`an operation is held: ${held.message}`);
  // The message stays in the log, because it can contain a stop's reason.
  if (held instanceof Refused) {
    const message = "the approval authority refused the call";
    return { status: 403, headers: {}, body: { status: "refused", code: held.reason || "REFUSED", message } };
  }
  const message = "the approval authority is unavailable";
  return { status: 503, headers: {}, body: { status: "unavailable", code: "UNAVAILABLE", message } };
}
