// A fake gate for your unit tests.

import { create } from "@bufbuild/protobuf";
import { createClient, createRouterTransport } from "@connectrpc/connect";
import { FakeAuthority } from "./fake-authority.js";
import { checkingTypes } from "./fields.js";
import { Gate } from "./gate.js";
import { type Approval, ApprovalService, DecideRequestSchema, Decision, WorkspaceService } from "./proto.js";
import { type Connection, Servers } from "./servers.js";

/**
 * Pass it wherever your code takes a `Gate`. It needs no server, and holds every operation until
 * the test decides. It keeps a tree of workspaces, and can get, list, decide and withdraw
 * approvals. It has no policy, roles, quorums, expiry, stops or subscriptions. Approvals have a
 * default title, such as "Rotate keys in w1", and their `readerView` lets everybody decide.
 */
export class FakeGate extends Gate {
  readonly #authority: FakeAuthority;

  constructor() {
    const authority = new FakeAuthority();
    const transport = checkingTypes(
      createRouterTransport((router) =>
        router.service(ApprovalService, authority).service(WorkspaceService, authority),
      ),
    );
    class FakeServers extends Servers {
      override connect(): Connection {
        return {
          approvals: createClient(ApprovalService, transport),
          workspaces: createClient(WorkspaceService, transport),
          close() {},
        };
      }
    }
    super(new FakeServers("https://fake.invalid", {}));
    this.#authority = authority;
  }

  /** All approvals, oldest first, with their states and reported results. */
  get approvals(): readonly Approval[] {
    return this.#authority.approvals;
  }

  /** Lets a pending operation run once. */
  approve(approvalId: string): void {
    this.#decide(approvalId, Decision.APPROVE, "");
  }

  /** Denies a pending operation for all users, for the rest of the test. */
  deny(approvalId: string, reason: string): void {
    this.#decide(approvalId, Decision.DENY, reason);
  }

  #decide(approvalId: string, decision: Decision, reason: string): void {
    const namespace = this.approvals.find(({ id }) => id === approvalId)?.namespace;
    this.#authority.decide(create(DecideRequestSchema, { namespace, approvalId, decision, reason }));
  }
}
