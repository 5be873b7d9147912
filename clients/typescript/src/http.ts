// Shared middleware code: it stores a request's permit, derives the result from its response, and
// responds to a held request.

import type { ServerResponse } from "node:http";
import { ApprovalError, Denied, InvalidOperation, Pending, Refused } from "./errors.js";
import type { Gate, Permit } from "./gate.js";
import type { Operation } from "./operation.js";
import { reportForStatus } from "./results.js";

/** gRPC and Connect streams answer a failure with status 200. */
const RPC_CONTENT_TYPE = /^application\/(grpc|connect\+)/i;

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
 * Returns undefined if another middleware has responded, such as an idempotency layer that replays
 * a response and still continues the chain. The handler must not run then.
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
  response.once("finish", () => sent.abort());
  try {
    const resolved = await operation();
    if (response.headersSent) return undefined;
    const permit = await gate.require(resolved, { signal: sent.signal });
    if (response.headersSent) {
      void permit.tryReport("failed", "not started: another middleware had responded");
      return undefined;
    }
    // A server does not wait for a handler whose client has gone, so the gate must.
    gate.delayClose(attachPermit(request, response, permit));
    return permit;
  } catch (error) {
    if (error instanceof ApprovalError) return response.headersSent ? undefined : error;
    // Given anything but an `Error`, such as `undefined`, the frameworks continue to the handler.
    throw error instanceof Error ? error : new Error("cannot determine the operation", { cause: error });
  }
}

/** Remembers the permit of a request, and reports the result when its handler ends the response. */
function attachPermit(request: object, response: ServerResponse, permit: Permit): Promise<void> {
  permits.set(request, permit);
  const hasResultInTrailers = RPC_CONTENT_TYPE.test(response.req.headers["content-type"] ?? "");
  const end = response.end;
  // Wrap `end` instead of listening for an event: none fires if the client has disconnected, but
  // the handler keeps running.
  return new Promise((resolve) => {
    response.end = function (this: ServerResponse, ...content: unknown[]) {
      response.end = end;
      const report = reportForStatus(response.statusCode, hasResultInTrailers);
      resolve(report && permit.tryReport(...report));
      return Reflect.apply(end, this, content);
    } as typeof end;
  });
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
    };
    const body = { status: "pending_approval", approval_id: id, action, reason, ...details };
    return { status: 202, headers: {}, body };
  }

  if (held instanceof Denied) {
    const { id, action } = held.approval;
    // Rounded up, because a client that returns too early is refused again.
    const headers = { "retry-after": String(Math.ceil(held.retryAfter)) };
    return { status: 403, headers, body: { status: "denied", approval_id: id, action, reason: held.reason } };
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
