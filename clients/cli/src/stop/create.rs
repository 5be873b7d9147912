//! `stop`.

use std::time::{Duration, Instant};

use approval_api::escape::quoted;
use approval_client::proto::{ErrorReason, Stop as Stopped, StopRequest, StopResponse};
use approval_core::approval::stop::EVERYWHERE;
use approval_display::{
    self as display, MATCHES_NOBODY, MISTYPED_REASON, NOT_CHECKED, StopScope,
    quorum::any_of,
    short_id,
    stop_input::{Intent, StopInput, only_name_read},
};
use clap::{Args, builder::NonEmptyStringValueParser};

use crate::{
    ask::Reason,
    authority::{Authority, CommonArgs},
    exit::{CommandFailure, Exit},
    output::{Output, print_stderr},
    workspace::names::WorkspaceNames,
};

/// How long the command keeps retrying a stop.
const STOP_RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a stop is repeated if the server is too busy to check whether it matches anybody.
const MAX_CHECK_RETRIES: usize = 2;

#[derive(Args)]
#[command(after_help = "\
This blocks all matching operations that reach the authority, even if they need no approval. A \
coding agent still runs the commands that its hook does not ask about. Matching pending \
requests and unused approvals are cancelled.

If a name matches nobody so far, the command says so. If it does match without the marks of \
copying, such as \"mailto:\" or a final full stop, that name is stopped too.

Examples:
  approvalctl stop --reason \"runaway agent\"
  approvalctl stop --workspace payments --requester agent-7 \\
    --reason \"asks every second\"")]
pub struct Stop {
    /// Stop only this workspace and its descendants [default: the whole namespace]
    // An unset shell variable must not widen the stop.
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    workspace: Option<String>,
    /// Stop only this requester: a principal, an email address or a name [default: everyone]
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    requester: Option<String>,
    /// The reason, shown to everyone who is stopped. Prompts if omitted
    #[arg(long, short, value_name = "TEXT")]
    reason: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

impl Stop {
    pub(crate) async fn run(self) -> Result<(), CommandFailure> {
        // The API reads this id as the whole namespace, so it cannot be tried as typed.
        if self.workspace.as_deref() == Some(EVERYWHERE) {
            let why = "nothing was stopped, because * is not the id of one workspace; to stop \
                       every workspace, leave out --workspace";
            return Err(CommandFailure::new(Exit::Usage, why));
        }

        let reason = Reason::new(self.reason)?;
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;

        let typed = StopInput {
            workspace: self.workspace.unwrap_or_default(),
            requester: self.requester.unwrap_or_default(),
        };
        let reason = reason.or_ask(&format!("Reason to stop {}: ", authority.describe(&typed)))?;
        let (input, stopped) = authority.stop_as_typed(typed, &reason).await?;

        let suggestions = stopped.suggestions.clone().unwrap_or_default();
        let Some(corrected) = input.corrected(&suggestions) else {
            return report(&authority, output, &stopped).await;
        };
        let missed = format!("{MATCHES_NOBODY}: {}", authority.describe(&input));
        let also_stopped = authority.begin_stop(&corrected, &reason).await.map_err(|failure| {
            failure.about(&format!("{missed}; {} is NOT stopped", authority.describe(&corrected)))
        })?;

        let reported = report(&authority, output, &also_stopped).await;
        let id = stopped.stop.as_ref().map_or("", |stop| short_id(&stop.id));
        print_stderr(&format!(
            "What you typed matches nobody so far, so the corrected name was stopped too. The stop \
             {id} covers the text as typed: {}. If that was a typo, run:\n{}",
            authority.describe(&input),
            authority.suggest(&format!("resume {id} --reason \"{MISTYPED_REASON}\""))
        ));
        reported
    }
}

/// Prints a stop's headline and its impact. Fails if the person clearly meant something else.
async fn report(
    authority: &Authority,
    output: Output,
    stopped: &StopResponse,
) -> Result<(), CommandFailure> {
    // Names are read afterwards, so that they can neither delay nor prevent a stop.
    let stop = &stopped.stop.clone().unwrap_or_default();
    let names = WorkspaceNames::search(authority, [&stop.workspace_id]).await;
    let headline = match stopped.matches_nobody {
        Some(true) => MATCHES_NOBODY,
        None if has_name(stop) => NOT_CHECKED,
        Some(false) | None => "stopped",
    };
    let headline = format!("{headline}: {}\n", names.stop_scope(stop));
    let resume = authority.suggest(&format!("resume {}", short_id(&stop.id)));

    let misuse = if stopped.matches_nobody() { misuse_advice(stop) } else { None };
    if let Some(problem) = misuse.or_else(|| names.missed_workspace(stop)) {
        output
            .print(stopped, || if stopped.matches_nobody() { headline } else { String::new() })?;
        if stopped.cancelled_count != Some(0) {
            print_stderr(&display::stop_impact(stopped.cancelled_count, ""));
        }
        let why = format!(
            "{problem}\nThe stop covers only the text as you typed it. To end it, run:\n{resume}"
        );
        return Err(CommandFailure::new(Exit::Failure, why));
    }

    output.print(stopped, || headline)?;
    print_stderr(&display::stop_impact(stopped.cancelled_count, &stopped.warning));
    if let Some(name) = only_name_read(&stop.requester) {
        print_stderr(&format!(
            "This stop covers only {}. To stop several requesters, run the command once for each.",
            quoted(&name)
        ));
    }
    if let Some(suggestions) = &stopped.suggestions {
        let similar =
            suggestions.similar_workspace_ids.iter().chain(&suggestions.similar_requesters);
        let similar: Vec<String> = similar.map(|name| quoted(name)).collect();
        if !similar.is_empty() {
            print_stderr(&format!("Did you mean {}? That is NOT stopped.", any_of(&similar)));
        }
        print_stderr(&format!("The stop still blocks a future caller. To end it, run:\n{resume}"));
    }
    Ok(())
}

fn has_name(stop: &Stopped) -> bool {
    !stop.workspace_id.is_empty() || !stop.requester.is_empty()
}

/// How to do what a word for everybody, or a list of names, was meant to do.
fn misuse_advice(stop: &Stopped) -> Option<String> {
    let fields = [("requester", &stop.requester), ("workspace", &stop.workspace_id)];
    fields.into_iter().find_map(|(field, text)| {
        let advice = match Intent::of(text)? {
            Intent::Everybody => format!("to stop every {field}, leave out --{field}"),
            Intent::Several => format!("to stop several {field}s, run the command once for each"),
        };
        Some(format!("nobody matched, because {} was read as one {field}; {advice}", quoted(text)))
    })
}

impl Authority {
    fn describe(&self, input: &StopInput) -> String {
        let stop = Stopped {
            namespace: self.namespace_name().to_owned(),
            workspace_id: input.workspace.clone(),
            requester: input.requester.clone(),
            ..Default::default()
        };
        StopScope::of(&stop).to_string()
    }

    /// Stops the text as typed, or else its least changed form that the server accepts.
    async fn stop_as_typed(
        &self,
        typed: StopInput,
        reason: &str,
    ) -> Result<(StopInput, StopResponse), CommandFailure> {
        let mut input = typed.clone();
        loop {
            let failure = match self.begin_stop(&input, reason).await {
                Ok(stopped) => {
                    if input != typed {
                        let refused = self.describe(&typed);
                        print_stderr(&format!(
                            "What you typed was refused, so it was corrected: {refused}."
                        ));
                    }
                    return Ok((input, stopped));
                }
                Err(failure) => failure,
            };
            let is_outside_role = failure.reason == Some(ErrorReason::NotAnApprover);
            if !is_outside_role && failure.reason != Some(ErrorReason::FieldInvalid) {
                return Err(failure);
            }

            let roots = self.stoppable_roots().await;
            let mut ids = WorkspaceNames::search(self, [&input.workspace]).await.ids();
            ids.extend(roots.iter().flatten().cloned());
            match (input.after_refusal(&ids), roots) {
                (Some(next), _) => input = next,
                (None, Some(roots)) if is_outside_role => {
                    return Err(self.refused_stop(&input.workspace, &roots).await);
                }
                (None, _) => return Err(failure),
            }
        }
    }

    /// Stops operations. If that takes long, it prints why and retries, which is safe because the
    /// call is idempotent.
    async fn begin_stop(
        &self,
        input: &StopInput,
        reason: &str,
    ) -> Result<StopResponse, CommandFailure> {
        let request = StopRequest {
            namespace: self.namespace.clone(),
            workspace_id: input.workspace.clone(),
            requester: input.requester.clone(),
            reason: reason.to_owned(),
        };
        let call = async || {
            self.call(request.clone(), async |mut approvals, request| approvals.stop(request).await)
                .await
        };

        let started = Instant::now();
        let mut stopped = loop {
            match call().await {
                Err(failure)
                    if failure.exit == Exit::TryAgain
                        && !failure.is_unreachable()
                        && started.elapsed() < STOP_RETRY_TIMEOUT =>
                {
                    let why = failure.message().trim_end_matches("; try again");
                    print_stderr(&format!("{why}; retrying"));
                }
                stopped => break stopped?,
            }
        };

        // The stop is active, so a failure from here on only leaves it unchecked.
        for _ in 0..MAX_CHECK_RETRIES {
            if stopped.matches_nobody.is_some() || *input == StopInput::default() {
                break;
            }
            let Ok(repeated) = call().await else { break };
            stopped = repeated;
        }
        Ok(stopped)
    }

    /// The workspaces that the caller's roles name for stopping. `None` if they cannot be read.
    async fn stoppable_roots(&self) -> Option<Vec<String>> {
        let mut roles = self.status().await.ok()?.roles;
        roles.retain(|binding| binding.role == "stopper" || binding.actions == ["*"]);
        Some(roles.into_iter().flat_map(|binding| binding.workspace_ids).collect())
    }

    /// Says what the caller can stop instead.
    async fn refused_stop(&self, workspace: &str, roots: &[String]) -> CommandFailure {
        let typed = workspace.to_owned();
        let names = WorkspaceNames::search(self, roots.iter().chain([&typed])).await;
        let workspaces: Vec<String> = roots.iter().map(|id| names.label(id)).collect();
        let why = if workspaces.is_empty() {
            "that needs the stopper role, or the approver role for all actions; check --namespace"
                .to_owned()
        } else if let Some(advice) = names.suggest_ids(workspace) {
            advice
        } else {
            format!(
                "your role covers only a part of it; pass --workspace with {}, or with a descendant",
                any_of(&workspaces)
            )
        };
        let message = format!("nothing was stopped {}, because {why}", self.in_namespace());
        CommandFailure::new(Exit::Refused, message)
    }
}
