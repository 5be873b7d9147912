/** Executes a destructive operation only after a person has approved it. */

export { canonical, requestHash } from "./context.js";
export {
  ApprovalError,
  Closed,
  Denied,
  InvalidOperation,
  InvalidResponse,
  messageForModel,
  Pending,
  Refused,
  Unauthenticated,
  Unavailable,
} from "./errors.js";
export { Gate, Permit, type RequireOptions } from "./gate.js";
export { toJson } from "./json.js";
export type { Listing } from "./listing.js";
export { NOBODY, type Operation } from "./operation.js";
export * from "./proto.js";
export { type DecideOptions, ROOT, type ShownApproval, type WorkspaceInput } from "./requests.js";
export { type Secret, secretDigest } from "./secret.js";
export type { GateOptions } from "./servers.js";
export { Subscription, SubscriptionError, type SubscriptionItem } from "./subscription.js";
export type { TlsFiles } from "./tls.js";
export type { Token } from "./token.js";
