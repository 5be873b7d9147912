/** Executes a destructive operation only after a person has approved it. */

export { canonical, requestHash } from "./context.js";
export * from "./gen/approvals/v1/approvals_pb.js";
export { Gate, Permit } from "./gate.js";
export { Closed, Denied, type Fault, Held, Pending, told, Unavailable } from "./held.js";
export { NOBODY, type Operation } from "./operation.js";
export { type Settings } from "./servers.js";
export { Ended, type Received, Subscription } from "./subscription.js";
