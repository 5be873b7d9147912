//! `approve` and `deny`. Nobody decides without seeing the request: in a terminal, the command
//! shows the complete approval and prompts. Otherwise the caller passes the hash that they saw.

use std::io;

use approval_api::digest::RequestHash;
use approval_client::proto::{
    Approval, ApprovalState, DecideRequest, DecideResponse, Decision, Eligibility, ErrorReason,
};
use approval_display as display;
use approval_display::{StatusLine, ineligible, state_word};
use clap::Args;
use jiff::Timestamp;
use tonic::Code;

use super::{
    ask::{self, Reason},
    authority::{Authority, CommonArgs, expect_approval},
    exit::{CommandFailure, Exit},
    find::{ApprovalRef, for_each_approval},
    output::{context::ComparisonDetail, describe, rejected},
};

#[derive(Args)]
#[command(after_help = "\
In a terminal, the command shows the full request and asks you to confirm. Scripts pass the \
--request-hash that `show` prints. Nothing is approved if the hash does not match.

With several requests, each result is printed, and the first failure sets the exit code.

Examples:
  approvalctl approve payments-staging
  approvalctl approve 2233aabb 44ccddee --reason \"agreed with Sam\"
  approvalctl approve 2233aabb --request-hash \"$HASH\"")]
pub struct Approve {
    #[command(flatten)]
    target: DecisionTargets,
    /// A reason to record with your approval.
    #[arg(long, short, value_name = "TEXT", default_value = "", hide_default_value = true)]
    reason: String,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Args)]
#[command(after_help = "\
In a terminal, the command shows the full request and asks you to confirm. Scripts pass the \
--request-hash that `show` prints. Nothing is denied if the hash does not match.

With several requests, each result is printed, and the first failure sets the exit code.

Examples:
  approvalctl deny payments-staging
  approvalctl deny 2233aabb --reason \"we still need it\"
  approvalctl deny 2233aabb --reason \"take a backup first\" --allow-retry
  approvalctl deny 2233aabb --reason \"in use\" --request-hash \"$HASH\"")]
pub struct Deny {
    #[command(flatten)]
    target: DecisionTargets,
    /// The reason, shown to the requester. Prompts if omitted
    #[arg(long, short, value_name = "TEXT")]
    reason: Option<String>,
    /// Ask for a change: the requester can ask again at once, and the approvals start again
    #[arg(long)]
    allow_retry: bool,
    #[command(flatten)]
    common: CommonArgs,
}

/// The approvals to decide.
#[derive(Args)]
struct DecisionTargets {
    /// An id, a short id, a link, or a workspace with one pending request
    #[arg(required = true, value_name = "APPROVAL", value_parser = ApprovalRef::parse)]
    approvals: Vec<ApprovalRef>,
    /// The hash that `show` printed; repeat it for each request.
    #[arg(long = "request-hash", value_name = "HASH", value_parser = RequestHash::parse)]
    hashes: Vec<RequestHash>,
}

/// A verdict before it is sent.
struct Verdict {
    decision: Decision,
    allow_retry: bool,
    authority: Authority,
}

impl Approve {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        decide(Decision::Approve, false, self.target, Some(self.reason), self.common).await
    }
}

impl Deny {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        decide(Decision::Deny, self.allow_retry, self.target, self.reason, self.common).await
    }
}

async fn decide(
    decision: Decision,
    allow_retry: bool,
    target: DecisionTargets,
    reason: Option<String>,
    common: CommonArgs,
) -> Result<(), CommandFailure> {
    let DecisionTargets { approvals, hashes } = target;
    check_hash_count(hashes.len(), approvals.len())?;
    let reason = Reason::new(reason)?;
    let CommonArgs { output, connection } = common;
    let authority = connection.open().await?;

    for_each_approval(&approvals, async |index, target| {
        let verdict = Verdict { decision, allow_retry, authority: authority.for_target(target) };
        let found = verdict.find(target).await?;
        if decision == Decision::Approve {
            check_may_approve(&found)?;
        }

        let hash = match hashes.get(index) {
            // The hash does not show that the caller has seen what ran.
            Some(_) if decision == Decision::Approve && found.stale_time().is_some() => {
                let why = "this request is stale, because another operation of its series ran: \
                           approve it on the page, or without --request-hash";
                return Err(CommandFailure::new(Exit::StateChanged, why));
            }
            Some(hash) => hash.to_string(),
            None => verdict.confirm(&found).await?,
        };

        let reason = reason.or_ask("Reason (shown to the requester): ")?;
        let approval = verdict.send(&found, hash, reason).await?;

        let state = approval.state();
        let is_ended_denial =
            decision == Decision::Deny && has_denial_ended(&found, Timestamp::now());
        let mut text = if is_ended_denial {
            format!("denial ended: {}\n", describe::operation(&found))
        } else {
            verdict_message(decision, &found, &approval)
        };
        if let Some(notice) = display::notices::no_longer_gated(&found) {
            text.push_str(&notice.message);
            text.push('\n');
        }
        output.print(&DecideResponse { approval: Some(approval) }, || text)?;

        if is_ended_denial {
            return Err(verdict.too_late(&found));
        }
        if is_void(decision, state) {
            let state = state_word(state);
            return Err(CommandFailure::new(Exit::StateChanged, format!("it is now {state}")));
        }
        Ok(())
    })
    .await
}

/// Each approval needs a `--request-hash`, unless all of them are confirmed in a terminal.
fn check_hash_count(hashes: usize, approvals: usize) -> Result<(), CommandFailure> {
    if hashes == 0 && !ask::is_interactive() {
        let why = "there is no terminal to confirm in: review the request with `show`, then pass its \
             hash with --request-hash";
        return Err(CommandFailure::new(Exit::Usage, why));
    }
    if hashes != 0 && hashes != approvals {
        let why = format!(
            "got {hashes} --request-hash for {approvals} approvals: pass one for each, in the \
             same order"
        );
        return Err(CommandFailure::new(Exit::Usage, why));
    }
    Ok(())
}

impl Verdict {
    /// Finds the request. A denial that names a workspace may come just after the approval.
    async fn find(&self, target: &ApprovalRef) -> Result<Approval, CommandFailure> {
        match self.authority.find(target, &[ApprovalState::Pending]).await {
            Err(unknown) if unknown.exit == Exit::Failure && self.decision == Decision::Deny => {
                let approved = self.authority.find(target, &[ApprovalState::Approved]).await;
                Err(approved.map_or(unknown, |approval| self.too_late(&approval)))
            }
            found => found.map_err(|read| read.for_write("approver")),
        }
    }

    /// The failure for a request that is no longer pending.
    fn too_late(&self, approval: &Approval) -> CommandFailure {
        let is_denial = self.decision == Decision::Deny;
        let consequence = match approval.state() {
            ApprovalState::Approved if is_denial => {
                let command = self.authority.suggest(&format!("revoke {}", approval.id));
                format!(", and the operation can still run. To prevent that, run:\n{command}")
            }
            ApprovalState::Denied if is_denial && has_denial_ended(approval, Timestamp::now()) => {
                let why = "this denial has ended, so it no longer blocks the operation; deny the \
                           next request, or use `stop`";
                return CommandFailure::new(Exit::StateChanged, why);
            }
            ApprovalState::Consumed => ", so the operation has started".to_owned(),
            _ => String::new(),
        };
        let verdict = if is_denial { "denial" } else { "approval" };
        let state = state_word(approval.state());
        let why =
            format!("this {verdict} was not recorded: the request is already {state}{consequence}");
        CommandFailure::new(Exit::StateChanged, why)
    }

    /// Shows the approval and asks. Returns the hash of the shown request if the answer is yes.
    async fn confirm(&self, approval: &Approval) -> Result<String, CommandFailure> {
        let rule = self.authority.rule_of(&approval.action).await?;
        let earlier = self.authority.to_compare_with(approval).await;
        let comparison = describe::compare(approval, earlier.as_ref(), &rule)?;
        let rejected = rejected::read(&self.authority, approval, &rule).await;
        describe::full(approval, &rule, &rejected, comparison.as_ref(), ComparisonDetail::Folded)?
            .print(io::stderr(), anstream::stderr().lock())?;
        describe::verify_hash(approval)?;
        if approval.state() != ApprovalState::Pending {
            return Err(self.too_late(approval));
        }

        let (verb, no) = match self.decision {
            Decision::Approve => ("Approve", "not approved"),
            _ if self.allow_retry => ("Ask for a change", "no change requested"),
            _ => ("Deny", "not denied"),
        };
        // Repeat the notices, because the text above may have scrolled away.
        let notices: String =
            describe::notices(approval).into_iter().map(|line| line + "\n").collect();
        let question =
            format!("\n{notices}{verb}: {}? [y/N] ", describe::question(approval, &rule)?);
        match ask::ask(&question)?.to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(approval.request_hash.clone()),
            _ => Err(CommandFailure::new(Exit::Failure, no)),
        }
    }

    async fn send(
        &self,
        shown: &Approval,
        request_hash: String,
        reason: String,
    ) -> Result<Approval, CommandFailure> {
        let request = DecideRequest {
            namespace: self.authority.namespace.clone(),
            approval_id: shown.id.clone(),
            last_run_id: shown.last_run().map(|run| run.id.clone()).unwrap_or_default(),
            decision: self.decision.into(),
            reason,
            request_hash,
            allow_retry: self.allow_retry,
        };

        let decided = self
            .authority
            .call(request, async |mut approvals, request| approvals.decide(request).await);
        match decided.await {
            Ok(decided) => expect_approval(decided.approval),
            Err(failure) if failure.exit == Exit::StateChanged => {
                Err(match self.authority.get(&shown.id).await {
                    Ok(now) if now.state() != ApprovalState::Pending => self.too_late(&now),
                    Ok(_) => failure,
                    Err(_) => failure.with_advice("your decision was not recorded"),
                })
            }
            Err(failure) => Err(failure),
        }
    }
}

/// Fails as `Decide` would, so that nobody reads and confirms a request only to be refused.
fn check_may_approve(approval: &Approval) -> Result<(), CommandFailure> {
    let Some(view) = &approval.reader_view else { return Ok(()) };
    let why = ineligible(view.approve());
    let reason = match view.approve() {
        // The last two can be the repeat of a verdict whose response was lost.
        Eligibility::Allowed | Eligibility::AlreadyApproved | Eligibility::NotPending => {
            return Ok(());
        }
        Eligibility::Unspecified => return Err(CommandFailure::new(Exit::Refused, why)),
        Eligibility::TermsOutdated => return Err(CommandFailure::new(Exit::StateChanged, why)),
        Eligibility::NotAnApprover | Eligibility::Unidentified => ErrorReason::NotAnApprover,
        Eligibility::LoginRequired => ErrorReason::LoginRequired,
        Eligibility::SelfApproval
        | Eligibility::SamePerson
        | Eligibility::RequestedForCaller
        | Eligibility::NoComparableName
        | Eligibility::LiftedByCaller => ErrorReason::SelfApproval,
        Eligibility::AlreadyCounted => ErrorReason::AlreadyCounted,
        Eligibility::GroupRequired => ErrorReason::GroupRequired,
        Eligibility::NotReviewable => ErrorReason::NotReviewable,
        Eligibility::Refused => ErrorReason::RefusedByPolicy,
    };

    let failure = CommandFailure::of_reason(Code::PermissionDenied, reason, why);
    Err(match view.approve() {
        Eligibility::SamePerson | Eligibility::AlreadyCounted => {
            failure.with_advice("see [[people]] in the policy")
        }
        _ => failure,
    })
}

/// Whether a denial had a cooldown, which was lifted or is over. `approval` must come from a read,
/// because only reads say that it was lifted. The time alone would depend on this machine's clock.
fn has_denial_ended(approval: &Approval, now: Timestamp) -> bool {
    if approval.state() != ApprovalState::Denied || display::allows_retry(approval) {
        return false;
    }
    let end =
        approval.cooldown_end_time.and_then(|end| Timestamp::new(end.seconds, end.nanos).ok());
    approval.follow_up.is_some() || end.is_some_and(|end| end <= now)
}

/// Whether an earlier verdict of this person no longer has an effect in this state.
fn is_void(decision: Decision, state: ApprovalState) -> bool {
    match state {
        ApprovalState::Pending | ApprovalState::Approved | ApprovalState::Consumed => false,
        // A denial succeeds on a cancelled request only if they have denied its duplicate.
        ApprovalState::Denied | ApprovalState::Cancelled => decision != Decision::Deny,
        ApprovalState::Unspecified
        | ApprovalState::Expired
        | ApprovalState::Withdrawn
        | ApprovalState::Revoked => true,
    }
}

/// Reports a verdict. `before` is the request as it was read, with the workspace's name.
fn verdict_message(decision: Decision, before: &Approval, approval: &Approval) -> String {
    let is_repeated = approval.version == before.version;
    let StatusLine { word, note, .. } = display::state(approval, Timestamp::now());
    let word = match (decision, approval.state()) {
        (Decision::Approve, ApprovalState::Pending) if is_repeated => "already approved by you",
        (Decision::Deny, ApprovalState::Denied) if is_repeated => "already denied by you",
        (_, ApprovalState::Pending) => "recorded",
        _ => word,
    };
    format!("{word}: {}{}\n", describe::operation(before), describe::after("; ", &note))
}
