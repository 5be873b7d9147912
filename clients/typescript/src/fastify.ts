/** Gates the routes of a Fastify application. */

import {
  type FastifyReply,
  type FastifyRequest,
  type HookHandlerDoneFunction,
  type preHandlerHookHandler,
} from "fastify";
import { type Gate } from "./gate.js";
import { Held } from "./held.js";
import { errorOf, permitted, responseTo } from "./http.js";
import { type Operation } from "./operation.js";

export { permitOf } from "./http.js";

/**
 * A `preHandler` for routes that may run only with an approval. `operation` returns the operation
 * for a request.
 *
 * Authenticate and authorise before it. The status of the response becomes the reported result.
 */
export function gated(
  gate: Gate,
  operation: (request: FastifyRequest) => Operation | Promise<Operation>,
): preHandlerHookHandler {
  // With an async hook, Fastify before 5.12.9 continues to the handler once the client has
  // disconnected. Here it waits for `done`.
  return (request: FastifyRequest, reply: FastifyReply, done: HookHandlerDoneFunction) => {
    const ask = async () => permitted(request, reply.raw, await gate.require(await operation(request)));
    ask().then(
      () => done(),
      (error: unknown) => {
        if (!(error instanceof Held)) return done(errorOf(error));
        const { status, headers, body } = responseTo(error);
        reply.code(status).headers(headers).send(body);
      },
    );
  };
}
