//! The permission table, which is the only source for role checks. A method that is not listed is
//! denied to everyone. The table also gives each method its [`RpcKind`].

use approval_core::error::Error;
use approval_policy::Role::{self, Admin, Approver, Requester, Reviewer, Stopper, Viewer};

use self::GrantedFor::{Actions, AllActions, Own, RoleOnly, Workspaces};

/// The extent of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrantedFor {
    /// The workspaces of the binding, and their descendants.
    Workspaces,
    /// These workspaces, for the actions of the binding.
    Actions,
    /// These workspaces, if the binding is for all actions.
    AllActions,
    /// Approvals that the caller requested, in the namespaces of the binding.
    Own,
    /// Having the role anywhere is enough, as for `GetStatus`. This gives access to no workspace.
    RoleOnly,
}

/// A role that permits a call, and its extent.
pub type Grant = (Role, GrantedFor);

/// Determines whether a call waits for a [turn](approval_limits) before its handler starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RpcKind {
    /// Always takes a turn.
    Read,
    /// Takes a turn only if its request is large.
    Write,
    /// Opens a stream. It holds a turn until its first message is ready.
    Stream,
    /// May be about to prevent an operation, so no valid request takes a turn.
    Urgent,
}

macro_rules! rpcs {
    ($($service:literal { $($method:ident: $kind:ident, $grants:expr,)+ })+) => {
        /// A method of the gRPC API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Rpc {
            $($($method,)+)+
        }

        impl Rpc {
            /// All methods, in the order of the table in `docs/reference/permissions.md`.
            pub const ALL: &[Self] = &[$($(Self::$method,)+)+];

            /// The HTTP/2 path, such as `/approvals.v1.ApprovalService/Decide`.
            pub fn path(self) -> &'static str {
                match self {
                    $($(Self::$method => concat!("/", $service, "/", stringify!($method)),)+)+
                }
            }

            pub fn from_path(path: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|rpc| rpc.path() == path)
            }

            pub fn kind(self) -> RpcKind {
                match self {
                    $($(Self::$method => RpcKind::$kind,)+)+
                }
            }

            /// The roles that may call it. Any one of them is enough.
            pub fn grants(self) -> &'static [Grant] {
                match self {
                    $($(Self::$method => $grants,)+)+
                }
            }
        }
    };
}

rpcs! {
    "approvals.v1.ApprovalService" {
        RequireApproval: Write, &[(Requester, Workspaces)],
        PrepareApproval: Write, &[(Requester, Workspaces)],
        Decide: Urgent, &[(Approver, Actions), (Reviewer, Actions)],
        WatchApprovals: Stream, READERS_AND_REQUESTER,
        GetApproval: Read, READERS_AND_REQUESTER,
        ListApprovals: Read, READERS,
        WithdrawApproval: Write, &[(Requester, Own)],
        RevokeApproval: Urgent, &[(Approver, Actions)],
        LiftDenial: Write, &[(Approver, Actions)],
        ReportResult: Write, &[(Requester, Own), (Approver, Actions)],
        Stop: Urgent, &[(Approver, AllActions), (Stopper, Workspaces)],
        Resume: Write, &[(Approver, AllActions), (Admin, Workspaces)],
        ListStops: Read, READERS,
        GetPolicy: Read, ANYBODY,
        GetStatus: Read, ANYBODY,
    }
    "approvals.v1.WorkspaceService" {
        PutWorkspace: Write, &[(Admin, Workspaces)],
        ListWorkspaces: Read, READERS,
        DeleteWorkspace: Write, &[(Admin, Workspaces)],
    }
    "approvals.v1.HttpCheckService" {
        CheckHttpRequest: Write, &[(Requester, Workspaces)],
        // Not `Read`, because it would keep its turn while it waits.
        GetHttpRequestStatus: Write, &[(Requester, Own)],
    }
    "approvals.v1alpha.ReportService" {
        GetStats: Read, READERS,
        GetTraffic: Read, &[(Viewer, Workspaces), (Admin, Workspaces)],
        ListObservedBackends: Read, ANYBODY,
    }
    "approvals.v1alpha.ToolCallService" {
        CheckToolCall: Write, &[(Requester, Workspaces)],
    }
    "envoy.service.auth.v3.Authorization" {
        Check: Write, &[(Requester, Workspaces)],
    }
}

/// Roles that may list approvals.
const READERS: &[Grant] =
    &[(Viewer, Workspaces), (Stopper, Workspaces), (Approver, Workspaces), (Admin, Workspaces)];

/// Roles that may see an approval. To all other callers it appears not to exist.
pub const READERS_AND_REQUESTER: &[Grant] = &[
    (Requester, Own),
    (Viewer, Workspaces),
    (Stopper, Workspaces),
    (Approver, Workspaces),
    (Admin, Workspaces),
    (Reviewer, Actions),
];

/// Any role.
pub const ANYBODY: &[Grant] = &[
    (Requester, RoleOnly),
    (Viewer, RoleOnly),
    (Stopper, RoleOnly),
    (Approver, RoleOnly),
    (Admin, RoleOnly),
    (Reviewer, RoleOnly),
];

/// The roles that may call a path from the network. Empty for an unknown path.
pub fn grants_for(path: &str) -> &'static [Grant] {
    Rpc::from_path(path).map_or(&[], Rpc::grants)
}

/// The error for a caller without a suitable role. The API has a separate error reason for
/// the calls of approvers, which include `Stop`.
pub fn refusal(grants: &[Grant]) -> Error {
    match grants {
        [(Approver, Actions), ..] | [(Approver, AllActions), (Stopper, Workspaces)] => {
            Error::NotAnApprover
        }
        _ => Error::RoleMissing,
    }
}
