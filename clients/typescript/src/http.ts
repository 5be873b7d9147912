// Shared middleware code: it stores a request's permit, derives the result from its response, and
// responds to a held request.

import { type ServerResponse } from "node:http";
import { type Permit } from "./gate.js";
import { Denied, type Held, Pending, Unavailable } from "./held.js";

const permits = new WeakMap<object, Permit>();

/** The permit of a request that a gate has let through. Throws if no gate did. */
export function permitOf(request: object): Permit {
  const permit = permits.get(request);
  if (!permit) throw new Error("no gate is in front of this handler");
  return permit;
}

/** Remembers the permit of a request, and reports the result when its handler ends the response. */
export function permitted(request: object, response: ServerResponse, permit: Permit): void {
  permits.set(request, permit);
  const end = response.end;
  // Wrap `end` instead of listening for an event: none fires if the client has disconnected, but
  // the handler keeps running.
  response.end = function (this: ServerResponse, ...content: unknown[]) {
    response.end = end;
    void permit.tryReport(became(response.statusCode));
    return Reflect.apply(end, this, content);
  } as typeof end;
}

/**
 * Ensures that the framework gets an `Error`. Given anything else, such as `undefined`, it would
 * continue to the handler.
 */
export function errorOf(error: unknown): Error {
  return error instanceof Error ? error : new Error("cannot determine the operation", { cause: error });
}

function became(status: number): "succeeded" | "failed" | "unknown" {
  if ((status >= 200 && status < 300) || status === 303) return "succeeded";
  return status >= 400 && status < 500 ? "failed" : "unknown";
}

/** The response to a request whose operation is held. */
export function responseTo(held: Held): { status: number; headers: Record<string, string>; body: object } {
  if (held instanceof Pending) {
    const { id, action, reason } = held.approval;
    return { status: 202, headers: {}, body: { status: "pending_approval", approval_id: id, action, reason } };
  }
  if (held instanceof Denied) {
    const { id, action } = held.approval;
    // Rounded up, because a client that returns too early is refused again.
    const headers = { "retry-after": String(Math.ceil(held.retryAfter)) };
    return { status: 403, headers, body: { status: "denied", approval_id: id, action, reason: held.reason } };
  }
  if (held instanceof Unavailable && held.fault === "invalid") {
    return { status: 400, headers: {}, body: { status: "invalid", reason: held.message } };
  }
  const reason = "the approval authority gave no valid answer";
  return { status: 503, headers: {}, body: { status: "unavailable", reason } };
}
