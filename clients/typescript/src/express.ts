/** Gates the routes of an Express application. */

import { type NextFunction, type Request, type RequestHandler, type Response } from "express";
import { type Gate } from "./gate.js";
import { Held } from "./held.js";
import { errorOf, permitted, responseTo } from "./http.js";
import { type Operation } from "./operation.js";

export { permitOf } from "./http.js";

/**
 * A middleware for routes that may run only with an approval. `operation` returns the operation for
 * a request.
 *
 * Authenticate, authorise and parse the body before it. The status of the response becomes the
 * reported result.
 */
export function gated(gate: Gate, operation: (request: Request) => Operation | Promise<Operation>): RequestHandler {
  return async (request: Request, response: Response, next: NextFunction) => {
    try {
      permitted(request, response, await gate.require(await operation(request)));
    } catch (error) {
      if (!(error instanceof Held)) return next(errorOf(error));
      const { status, headers, body } = responseTo(error);
      response.status(status).set(headers).json(body);
      return;
    }
    next();
  };
}
