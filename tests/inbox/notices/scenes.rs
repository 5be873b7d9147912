//! A request for every kind of notice. `wording` is exhaustive, so a new kind needs a scene.

use approval_api::{digest::Context, names::Namespace};
use approval_client::proto::{
    ApprovalState, NoticeKind, NoticeScope, OperationResult, RequireApprovalRequest,
};
use approval_core::approval::{
    Operation,
    gate::{GateOutcome, Require},
};
use approval_engine::executor::Executor;
use serde_json::json;
use test_support::{
    database::Database,
    edit::{Edit, inline},
    fixture::Fixture,
    harness::{Caller, request_with},
    oidc_inbox::APPROVERS,
    requests::for_person,
    samples::series::{execute, held},
    server::{ServerBuilder, policy_text},
    service,
};

/// The reasons that `Caller` gives for a verdict and for a stop.
pub const REASON: &str = "as discussed";
const STOP_REASON: &str = "an agent runs wild";

const ACTIONS: &str = r#"
[defaults]
pending_ttl = "3d"

[actions]
plain = {}
upload = {}
delete = { title = "Delete {target} in {workspace}", fields = { target = "string" } }
refund = { title = "Refund {amount} in {workspace}", fields = { amount = "number" } }
no_cooldown = { deny_cooldown = "0s" }
deploy = { series_key = [] }
shell = { fields = { command = "shell" } }
marked = { highlight = ["DROP "] }
edit = { diff = ["before", "after"] }
pair = { approvals_required = 2 }
budgeted.fields = { n = "number" }
budgeted.cases = [{ when = "context.n > 0", allow = true, budget = { name = "small", sum = "n", max_sum = 1, window = "24h" } }]
"#;

/// The actions that change after their requests were made.
const OLD_ACTIONS: &str = "
renamed = {}
released = {}
tightened = {}
";
const NEW_ACTIONS: &str = "
renamed = { title = 'Rename {workspace}' }
tightened = { approvals_required = 2 }
";

pub struct Scene {
    pub kind: NoticeKind,
    pub call: RequireApprovalRequest,
    /// The request that has the notice.
    pub id: String,
    /// The request that the notice links to, or empty.
    pub earlier_id: String,
    /// A part of the sentence.
    pub words: &'static str,
    /// Empty for the routine notices, which rows omit on purpose.
    pub label: &'static str,
    pub quote: &'static str,
}

pub fn kinds() -> impl Iterator<Item = NoticeKind> {
    (1..100).filter_map(|number| NoticeKind::try_from(number).ok())
}

/// Each scene has its own workspace.
pub fn workspace(kind: NoticeKind) -> String {
    format!("scene-{}", i32::from(kind))
}

/// The policy under which the scenes are read.
pub fn policy() -> String {
    policy_with(NEW_ACTIONS).add_key("distrusted", inline("['tokens:bob']"))
}

/// A group can have any number of members, so one scene is outside the groups' reach.
fn policy_with(actions: &str) -> String {
    let mut policy: toml::Table = format!("{}{APPROVERS}", policy_text()).parse().unwrap();
    policy.extend(format!("{ACTIONS}{actions}").parse::<toml::Table>().unwrap());
    let staffed = kinds().filter(|kind| *kind != NoticeKind::TooFewApprovers).map(workspace);
    let staffed = toml::Value::from(staffed.collect::<Vec<_>>());
    let bindings = policy["bindings"].as_array_mut().unwrap();
    bindings.retain(|binding| !binding.to_string().contains("secret_write"));
    let mut viewers = Vec::new();
    for binding in bindings.iter_mut().filter(|binding| binding.get("groups").is_some()) {
        let groups = binding["groups"].clone();
        viewers.push(toml::toml! { role = "viewer" workspaces = ["*"] groups = groups }.into());
        binding["workspaces"] = staffed.clone();
    }
    bindings.extend(viewers);
    policy.to_string()
}

/// A database that was restored while one request was open, and that request's id.
pub async fn restored_database() -> (Database, String) {
    let Fixture { database, backend, .. } = Fixture::with_policy(&policy_with(OLD_ACTIONS)).await;
    let cancelled = held(&backend, call(NoticeKind::Restored, 2)).await;
    let restored = database.restore_dump().await;
    let owner = restored.owners_store();
    let begun = owner.begin_new_history().await.unwrap();
    let executor = Executor::new(begun.store.clone());
    executor.begin_histories(&owner.namespaces().await.unwrap()).await.unwrap();
    begun.end().await.unwrap();
    owner.release_budgets().await.unwrap();
    (restored, cancelled)
}

/// Plays all scenes on the [restored database](restored_database).
pub async fn play(database: &Database, cancelled_by_restore: &str) -> Vec<Scene> {
    let server = ServerBuilder::new(&database.url).policy(&policy_with(OLD_ACTIONS)).start().await;
    let backend = server.caller("backend").await;
    let alice = server.caller("alice").await;
    let admin = server.caller("admin").await;
    for kind in kinds().filter(|kind| *kind != NoticeKind::WorkspaceUnregistered) {
        admin.put_workspace(&workspace(kind), "").await.unwrap();
    }

    let mut scenes = Vec::new();
    for kind in kinds() {
        let mut earlier_id = end_earlier_request(kind, &backend, &alice).await;
        let id = held(&backend, call(kind, 2)).await;
        match kind {
            NoticeKind::Restored => earlier_id = cancelled_by_restore.to_owned(),
            NoticeKind::Stale | NoticeKind::UnconfirmedBase => {
                execute(&backend, &alice, call(kind, 30)).await;
            }
            NoticeKind::RecentDenials => {
                earlier_id = alice.deny(&held(&backend, call(kind, 1)).await).await.id;
            }
            NoticeKind::VariantRan => earlier_id = run_variant(database, &alice, &id).await,
            NoticeKind::UncountedVerdicts => drop(server.caller("bob").await.approve(&id).await),
            NoticeKind::Erased => erase(database, &backend.withdraw(&id).await.unwrap().id).await,
            _ => {}
        }
        let (words, label, quote) = wording(kind);
        scenes.push(Scene { kind, call: call(kind, 2), id, earlier_id, words, label, quote });
    }
    server.drain().await;
    scenes
}

/// Runs an operation with a pending request's denial hash, as a proxy does for another query.
pub async fn run_variant(database: &Database, alice: &Caller, pending_id: &str) -> String {
    let store = database.store();
    let namespace = Namespace::default_namespace();
    let pending = store.approval(&namespace, pending_id.parse().unwrap()).await.unwrap().unwrap();
    let Operation { workspace_id, action, requested_by, denial_hash, .. } =
        pending.request.operation.clone();
    let context = Context::from_canonical(r#"{"target":"variant"}"#);
    let variant = Operation::new(workspace_id, action, context, requested_by, None);
    let call = Require { operation: Operation { denial_hash, ..variant }, ..service::call() };

    let executor = Executor::new(store);
    let outcome = service::require(&executor, call.clone()).await.unwrap();
    let GateOutcome::Pending { approval, .. } = outcome else { panic!("{outcome:?}") };
    let approved = alice.approve(&approval.id().to_string()).await;
    service::require(&executor, call).await.unwrap();
    approved.id
}

pub async fn erase(database: &Database, id: &str) {
    let namespace = Namespace::default_namespace();
    database.owners_store().erase(&namespace, id.parse().unwrap()).await.unwrap().unwrap();
}

/// A scene's own operation has the number 2.
pub fn call(kind: NoticeKind, number: u32) -> RequireApprovalRequest {
    let plain = json!({ "n": number });
    let (action, context) = match kind {
        NoticeKind::DeniedBefore => ("no_cooldown", plain),
        NoticeKind::Stale | NoticeKind::LastRun => ("deploy", plain),
        NoticeKind::OverBudget => ("budgeted", plain),
        NoticeKind::RawValues => ("renamed", plain),
        NoticeKind::NoLongerGated => ("released", plain),
        NoticeKind::BlockedByPolicy => ("tightened", plain),
        NoticeKind::UncountedVerdicts => ("pair", plain),
        NoticeKind::DangerousCommand => ("shell", json!({ "command": "terraform destroy" })),
        NoticeKind::Highlights => ("marked", json!({ "sql": "DROP TABLE a" })),
        NoticeKind::UnconfirmedBase => ("edit", json!({ "before": 3, "after": number })),
        // Among the requests for `plain`, its row would show "Unlike the rest" instead.
        NoticeKind::NotShown => ("upload", json!({ "request": { "body_sha256": "ab" } })),
        _ => ("plain", plain),
    };
    request_with(&workspace(kind), action, context)
}

/// Returns the id that the notice should link to, or an empty string.
async fn end_earlier_request(kind: NoticeKind, backend: &Caller, alice: &Caller) -> String {
    let same = call(kind, 2);
    let sibling = call(kind, 1);
    match kind {
        NoticeKind::AlreadyRan => execute(backend, alice, same).await,
        NoticeKind::DeniedBefore => alice.deny(&held(backend, same).await).await.id,
        NoticeKind::ChangeRequested => {
            alice.ask_for_change(&held(backend, same).await, REASON).await.id
        }
        NoticeKind::ActionChangeRequested => {
            // The same requester's request would be compared with it instead.
            let sibling = held(backend, for_person("lee", sibling)).await;
            alice.ask_for_change(&sibling, REASON).await.id
        }
        NoticeKind::RevokedBefore => {
            alice.revoke(&held(backend, same).await, REASON).await.unwrap().id
        }
        NoticeKind::RecentRevocation => {
            alice.revoke(&held(backend, sibling).await, REASON).await.unwrap().id
        }
        NoticeKind::DenialLifted => {
            let id = alice.deny(&held(backend, same).await).await.id;
            alice.lift(&id).await.unwrap();
            id
        }
        NoticeKind::StoppedBefore => {
            let id = held(backend, same).await;
            let stop = alice.stop(&workspace(kind), "").await.unwrap();
            alice.until_state(&id, ApprovalState::Cancelled).await;
            alice.resume(&stop).await.unwrap();
            id
        }
        NoticeKind::EarlierRunFailed => {
            let id = execute(backend, alice, sibling).await;
            backend.report(&id, OperationResult::Failed, "").await.unwrap().id
        }
        NoticeKind::LastRun => {
            execute(backend, alice, sibling).await;
            String::new()
        }
        _ => String::new(),
    }
}

/// The words, the label and the quotation.
pub fn wording(kind: NoticeKind) -> (&'static str, &'static str, &'static str) {
    match kind {
        NoticeKind::Unspecified => unreachable!("it is never sent"),
        NoticeKind::AlreadyRan => ("already ran", "Ran before", ""),
        NoticeKind::Stale => ("after this was requested", "Stale", ""),
        NoticeKind::LastRun => ("Last run for this workspace", "", ""),
        NoticeKind::Restored => ("may already have run", "May have run", ""),
        NoticeKind::OverBudget => ("Over budget", "", ""),
        NoticeKind::DangerousCommand => ("Destroys infrastructure", "", ""),
        NoticeKind::Highlights => (": 1 match", "Highlighted", ""),
        NoticeKind::RecentDenials => ("denied a different", "Action denied recently", REASON),
        NoticeKind::TooFewApprovers => ("This cannot be approved:", "Cannot be approved", ""),
        NoticeKind::NotShown => ("Only its hash is shown", "Body not shown", ""),
        NoticeKind::Erased => ("were erased at", "", ""),
        NoticeKind::ChangeRequested => ("change to this operation", "Change was requested", REASON),
        NoticeKind::UnconfirmedBase => ("differs from the last approved", "Unconfirmed diff", ""),
        NoticeKind::RawValues => ("Shown with raw values", "Raw values", ""),
        NoticeKind::NoLongerGated => ("without approval", "Policy changed", ""),
        NoticeKind::BlockedByPolicy => ("policy became stricter", "Cannot be approved", ""),
        NoticeKind::RevokedBefore => ("An approver revoked", "Revoked before", REASON),
        NoticeKind::StoppedBefore => ("A stop cancelled", "Stopped before", STOP_REASON),
        NoticeKind::DeniedBefore => ("denied this operation", "Denied before", REASON),
        NoticeKind::DenialLifted => ("that denial was lifted", "Denial lifted", REASON),
        NoticeKind::ActionChangeRequested => {
            ("change to a different", "Earlier change request", REASON)
        }
        NoticeKind::EarlierRunFailed => ("failed. Check what it changed", "Another run failed", ""),
        NoticeKind::UncountedVerdicts => ("1 verdict does not count", "Verdict not counted", ""),
        NoticeKind::RecentRevocation => ("revoked a different", "Action revoked recently", REASON),
        NoticeKind::VariantRan => ("may be a repeat", "A variant ran", ""),
        NoticeKind::WorkspaceUnregistered => ("The workspace is not registered", "", ""),
    }
}

pub fn scope(kind: NoticeKind) -> NoticeScope {
    use NoticeKind::*;
    match kind {
        AlreadyRan | Restored | ChangeRequested | RevokedBefore | StoppedBefore | DeniedBefore
        | DenialLifted => NoticeScope::Operation,
        RecentDenials
        | RecentRevocation
        | ActionChangeRequested
        | EarlierRunFailed
        | VariantRan => NoticeScope::Action,
        _ => NoticeScope::Request,
    }
}
