//! `status`.

use approval_api::{
    escape::{Sentence, Visible, quoted},
    proto::v1alpha::ListObservedBackendsRequest,
};
use approval_client::proto::{GetStatusResponse, RoleBinding, Stop};
use approval_display as display;
use approval_display::short_id;
use clap::Args;

use super::{
    authority::{Authority, CommonArgs},
    exit::{CommandFailure, Exit},
    output::{
        describe::{Lines, after},
        times,
    },
    stop::resume_scope,
    workspace::names::WorkspaceNames,
};

#[derive(Args)]
#[command(after_help = "\
The exit code is 0 if the server responds and you have a role in the namespace, even if \
something is stopped.

Examples:
  approvalctl status
  approvalctl status --server https://approvals.example.com \\
    --token-file agent.token")]
pub struct Status {
    #[command(flatten)]
    common: CommonArgs,
}

impl Status {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let credential = Sentence(&connection.credential_source()).to_string();
        let authority = connection.open().await?;
        let status = authority.status().await;
        let status = status.map_err(|failure| explain(failure, &authority.server, &credential))?;
        let observed =
            if status.roles.is_empty() { String::new() } else { observed(&authority).await };
        let in_roles = status.roles.iter().flat_map(|binding| &binding.workspace_ids);
        let in_stops = status.stops.iter().map(|stop| &stop.workspace_id);
        let names = WorkspaceNames::read(&authority, in_roles.chain(in_stops)).await;
        output.print(&status, || describe(&status, &names, &observed, &authority, &credential))?;
        if status.roles.is_empty() {
            return Err(CommandFailure::new(Exit::Refused, "no role here; check --namespace"));
        }
        Ok(())
    }
}

/// The line about backends in observe mode; empty if there are none. The call is experimental, so
/// `status` must also work with a server that lacks it.
async fn observed(authority: &Authority) -> String {
    let request = ListObservedBackendsRequest { namespace: authority.namespace.clone() };
    let response =
        authority.report(request, async |mut api, it| api.list_observed_backends(it).await).await;
    match response.map(|response| response.observed_backends) {
        Ok(names) if names.is_empty() => String::new(),
        Ok(names) => {
            format!("{}: requests pass without an approval, unless enforced", list(&names))
        }
        Err(_) => "unknown, because the server did not list its observed backends".to_owned(),
    }
}

/// Adds how far the call got.
fn explain(failure: CommandFailure, server: &str, credential: &str) -> CommandFailure {
    let server = Visible(server);
    match failure.exit {
        _ if failure.is_unreachable() => failure,
        Exit::Credential => {
            failure.about(&format!("{server} is reachable, but rejects {credential}"))
        }
        Exit::Refused => failure.about(&format!("{server} accepts {credential}")),
        _ => failure.about(&format!("{server} is reachable")),
    }
}

fn describe(
    status: &GetStatusResponse,
    names: &WorkspaceNames,
    observed: &str,
    authority: &Authority,
    credential: &str,
) -> String {
    let mut lines = Lines(String::new());
    let server = Visible(&authority.server);
    let version = Visible(&status.version);
    lines.add("server", &format!("{server}, version {version}"));
    lines.add("inbox", &Visible(&status.inbox_url).to_string());
    lines.add("namespace", &quoted(authority.namespace_name()));

    let alias = after(", also known as ", &quoted(&status.alias));
    lines.add("you", &format!("{}{alias}", quoted(&status.principal)));
    lines.add(
        "using",
        &format!("{credential}{}", after(", until ", &times::moment(status.expire_time))),
    );
    lines.add("groups", &list(&status.groups));
    for binding in &status.roles {
        lines.add("role", &role(binding, names));
    }

    if status.roles.iter().any(|binding| binding.role == "reviewer") {
        // A reviewer can list neither requests nor stops.
        lines.add("pending", &format!("{} for your actions", status.pending_count));
    } else if !status.roles.is_empty() {
        let is_only_requester = status.roles.iter().all(|binding| binding.role == "requester");
        lines.add("pending", &pending(status.pending_count, is_only_requester, authority));
        for stop in &status.stops {
            lines.add("stopped", &stopped(stop, names));
            // Without an indent, so that it is never wrapped.
            lines.0 += &authority.suggest(&format!("resume {}", short_id(&stop.id)));
            lines.0.push('\n');
        }
        if status.has_more_stops {
            let stops = authority.suggest("stops");
            lines.add("stopped", &format!("and more; an approver can list all with `{stops}`"));
        }
        if status.stops.is_empty() {
            lines.add("stopped", "nothing in this namespace");
        }
    }

    lines.add("observed", observed);
    for warning in &status.warnings {
        lines.add("warning", &Sentence(warning).to_string());
    }
    lines.0
}

fn role(binding: &RoleBinding, names: &WorkspaceNames) -> String {
    let workspaces = match binding.workspace_ids.as_slice() {
        [id] if id == "*" => "all workspaces".to_owned(),
        ids => ids.iter().map(|id| names.label(id)).collect::<Vec<_>>().join(", "),
    };
    let actions = match binding.actions.as_slice() {
        [action] if action == "*" => ", for all actions".to_owned(),
        actions => after(", for ", &list(actions)),
    };
    format!("{} in {workspaces}{actions}", Visible(&binding.role))
}

fn pending(count: i32, is_only_requester: bool, authority: &Authority) -> String {
    let list = authority.suggest("pending");
    match (count, is_only_requester) {
        (0, _) => "nothing in this namespace".to_owned(),
        (_, true) => format!("{count} of your requests"),
        (1, false) => format!("1 request; see `{list}`"),
        (_, false) => format!("{count} requests; see `{list}`"),
    }
}

fn stopped(stop: &Stop, names: &WorkspaceNames) -> String {
    let what = names.stop_scope(stop);
    let by = display::ActorName::of_stop(stop).name().to_owned();
    let since = times::moment(stop.stop_time);
    let reason = after(": ", &Sentence(&stop.reason).to_string());
    format!(
        "{what}, by {by}, {since}{reason}\nan approver for {} can resume with:",
        resume_scope(stop)
    )
}

fn list(names: &[String]) -> String {
    names.iter().map(|name| quoted(name)).collect::<Vec<_>>().join(", ")
}
