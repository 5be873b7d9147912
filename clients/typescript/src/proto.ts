// The protobuf messages and services, generated from proto/approvals/v1.

export * from "./gen/approvals/v1/approval_pb.js";
export * from "./gen/approvals/v1/approval_service_pb.js";
export * from "./gen/approvals/v1/budgets_pb.js";
export * from "./gen/approvals/v1/decisions_pb.js";
export * from "./gen/approvals/v1/errors_pb.js";
export * from "./gen/approvals/v1/events_pb.js";
export * from "./gen/approvals/v1/gate_pb.js";
export * from "./gen/approvals/v1/policy_pb.js";
export * from "./gen/approvals/v1/queries_pb.js";
export * from "./gen/approvals/v1/status_pb.js";
export * from "./gen/approvals/v1/stops_pb.js";
export * from "./gen/approvals/v1/workspaces_pb.js";
