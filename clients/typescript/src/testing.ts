// A fake gate for your unit tests.

import { randomUUID } from "node:crypto";
import { create } from "@bufbuild/protobuf";
import { Code, ConnectError, createClient, createRouterTransport } from "@connectrpc/connect";
import { requestHash } from "./context.js";
import { Gate } from "./gate.js";
import { ErrorInfoSchema } from "./gen/details_pb.js";
import {
  type Approval,
  ApprovalSchema,
  ApprovalService,
  ApprovalState,
  Decision,
  Outcome,
  type PrepareApprovalRequest,
  type RequireApprovalRequest,
  VerdictSchema,
  WorkspaceService,
} from "./proto.js";
import { type Connection, Servers } from "./servers.js";

/**
 * Pass it wherever your code takes a `Gate`. It needs no server, and holds every operation until
 * the test decides. It has no policy, quorums, expiry or subscriptions.
 */
export class FakeGate extends Gate {
  /** All approvals, oldest first, with their states and reported results. */
  readonly approvals: readonly Approval[];

  constructor() {
    const approvals: Approval[] = [];
    class FakeServers extends Servers {
      override connect(): Connection {
        return inMemory(approvals);
      }
    }
    super(new FakeServers("https://fake.invalid", {}));
    this.approvals = approvals;
  }

  /** Lets a pending operation run once. */
  approve(approvalId: string): void {
    this.#pending(approvalId).state = ApprovalState.APPROVED;
  }

  /** Denies a pending operation for all users, for the rest of the test. */
  deny(approvalId: string, reason: string): void {
    const approval = this.#pending(approvalId);
    approval.state = ApprovalState.DENIED;
    approval.verdicts.push(create(VerdictSchema, { decision: Decision.DENY, reason }));
  }

  #pending(approvalId: string): Approval {
    const approval = find(this.approvals, approvalId);
    if (approval.state !== ApprovalState.PENDING) throw new Error(`approval ${approvalId} is not pending`);
    return approval;
  }
}

function inMemory(approvals: Approval[]): Connection {
  const transport = createRouterTransport((router) =>
    router.service(ApprovalService, {
      requireApproval(request) {
        const approval = approvalFor(approvals, request, request.approvalId);
        return { outcome: consume(approval), approval };
      },
      prepareApproval: (request) => ({ approval: approvalFor(approvals, request, "") }),
      getApproval: ({ approvalId }) => ({ approval: find(approvals, approvalId) }),
      reportResult({ approvalId, result }) {
        find(approvals, approvalId).result = result;
        return {};
      },
    }),
  );
  return {
    approvals: createClient(ApprovalService, transport),
    workspaces: createClient(WorkspaceService, transport),
    close() {},
  };
}

function consume(approval: Approval): Outcome {
  switch (approval.state) {
    case ApprovalState.PENDING:
      return Outcome.PENDING;
    case ApprovalState.DENIED:
      return Outcome.DENIED;
    case ApprovalState.APPROVED:
      approval.state = ApprovalState.CONSUMED;
      return Outcome.APPROVED;
    default: {
      const info = { desc: ErrorInfoSchema, value: { reason: "NOT_APPROVED", metadata: { state: "CONSUMED" } } };
      throw new ConnectError("the approval was already used", Code.FailedPrecondition, undefined, [info]);
    }
  }
}

function approvalFor(
  approvals: Approval[],
  request: RequireApprovalRequest | PrepareApprovalRequest,
  approvalId: string,
): Approval {
  const { namespace, workspaceId, action, context = {}, onBehalfOf, reason } = request;
  const hash = requestHash(workspaceId, action, context);
  const same = approvals.filter((one) => one.namespace === namespace && one.requestHash === hash);
  const own = same.filter((one) => one.onBehalfOf === onBehalfOf);
  const existing =
    same.find((one) => one.state === ApprovalState.DENIED) ??
    (approvalId ? find(own, approvalId) : own.find((one) => one.state !== ApprovalState.CONSUMED));
  if (existing) return existing;
  const operation = { namespace, workspaceId, action, context, onBehalfOf, reason, requestHash: hash };
  const approval = create(ApprovalSchema, { id: randomUUID(), state: ApprovalState.PENDING, ...operation });
  approvals.push(approval);
  return approval;
}

function find(approvals: readonly Approval[], approvalId: string): Approval {
  const approval = approvals.find((one) => one.id === approvalId);
  if (!approval) throw new ConnectError(`there is no approval ${approvalId} for this call`, Code.NotFound);
  return approval;
}
