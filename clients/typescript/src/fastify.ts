/** Gates the routes of a Fastify application. */

import type { FastifyReply, FastifyRequest, HookHandlerDoneFunction, preHandlerHookHandler } from "fastify";
import { type Gate, Permit } from "./gate.js";
import { authorize, responseFor } from "./http.js";
import type { Operation } from "./operation.js";

export { permitOf } from "./http.js";

/**
 * A `preHandler` for routes that may run only with an approval. `operation` returns the operation
 * for a request. If that sets no context, a request with a query or a body gets 400.
 *
 * Authenticate and authorise before it. The status of the response becomes the reported result, but
 * a 202 leaves the report to the job that you have queued. If a response has already been sent, or
 * the client has already left, it asks nobody and skips the handler.
 */
export function gated(
  gate: Gate,
  operation: (request: FastifyRequest) => Operation | Promise<Operation>,
): preHandlerHookHandler {
  // With an async hook, Fastify before 5.12.9 continues to the handler once the client has
  // disconnected. Here it waits for `done`.
  return (request: FastifyRequest, reply: FastifyReply, done: HookHandlerDoneFunction) => {
    authorize(gate, request, reply.raw, () => operation(request)).then((outcome) => {
      if (outcome instanceof Permit) return done();
      if (!outcome) return;
      const { status, headers, body } = responseFor(outcome);
      reply.code(status).headers(headers).send(body);
    }, done);
  };
}
