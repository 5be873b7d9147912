/** Gates the routes of an Express application. */

import type { NextFunction, Request, RequestHandler, Response } from "express";
import { type Gate, Permit } from "./gate.js";
import { authorize, responseFor } from "./http.js";
import type { Operation } from "./operation.js";

export { permitOf } from "./http.js";

/**
 * A middleware for routes that may run only with an approval. `operation` returns the operation for
 * a request. If that sets no context, a request with a query or a body gets 400.
 *
 * Authenticate, authorise and parse the body before it. The status of the response becomes the
 * reported result, but a 202 leaves the report to the job that you have queued. If a response has
 * already been sent, or the client has already left, it asks nobody and skips the handler.
 */
export function gated(gate: Gate, operation: (request: Request) => Operation | Promise<Operation>): RequestHandler {
  return (request: Request, response: Response, next: NextFunction) => {
    authorize(gate, request, response, () => operation(request))
      .then((outcome) => {
        if (outcome instanceof Permit) return next();
        if (!outcome) return;
        const { status, headers, body } = responseFor(outcome);
        response.status(status).set(headers).json(body);
      })
      .catch(next);
  };
}
