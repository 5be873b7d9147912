//! `observed`. Its text is valid TOML, in which everything but the suggestions is a comment.

use approval_api::{
    escape::Sentence,
    proto::v1alpha::{ActionTraffic, BackendTraffic, GetTrafficRequest, RequestGroup},
};
use approval_core::duration;
use clap::Args;

use super::{
    authority::CommonArgs,
    exit::{CommandFailure, Exit},
    output::{self, Output, describe::after, times},
};

/// Maximum number of unmatched routes to print.
const MAX_UNMATCHED_LINES: usize = 20;

#[derive(Args)]
#[command(after_help = "\
Needs the viewer or admin role for all workspaces. The text is valid TOML: review it, and \
append it to the policy.

Examples:
  approvalctl observed --since 1d
  approvalctl observed --backend gitea --output json")]
pub struct Observed {
    /// Only show kinds of requests seen within this time, such as 30m or 1d.
    #[arg(long, value_name = "DURATION", value_parser = max_age)]
    since: Option<prost_types::Duration>,
    /// Show only this backend.
    #[arg(long, value_name = "NAME")]
    backend: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

fn max_age(text: &str) -> Result<prost_types::Duration, &'static str> {
    let age = duration::parse(text).ok();
    let age = age.filter(|age| age.is_positive()).ok_or("must be a duration, such as 30m or 1d")?;
    Ok(prost_types::Duration { seconds: age.as_secs(), nanos: age.subsec_nanos() })
}

impl Observed {
    pub(super) async fn run(self) -> Result<(), CommandFailure> {
        let CommonArgs { output, connection } = self.common;
        let authority = connection.open().await?;

        let namespace = authority.namespace.clone();
        let backend = self.backend.unwrap_or_default();
        let request =
            GetTrafficRequest { namespace, backend: backend.clone(), max_age: self.since };
        let traffic =
            authority.report(request, async |mut api, it| api.get_traffic(it).await).await;
        let traffic = traffic.map_err(|failure| match failure.exit {
            Exit::Refused => {
                failure.about("`observed` needs the viewer or admin role for all workspaces")
            }
            _ => failure,
        })?;
        if traffic.backends.is_empty() && !backend.is_empty() {
            let why = format!("the policy has no backend {backend:?} {}", authority.in_namespace());
            return Err(CommandFailure::new(Exit::Failure, why));
        }

        match output {
            Output::Json => output.print(&traffic, String::new)?,
            Output::Text if traffic.backends.is_empty() => {
                output::plain(&format!(
                    "# The policy has no backends {}.\n",
                    authority.in_namespace()
                ))?;
            }
            // Not wrapped to the terminal, which would break comments that are copied from it.
            Output::Text => {
                output::plain(&traffic.backends.iter().map(describe).collect::<String>())?
            }
        }
        Ok(())
    }
}

/// A line that stays a comment, whatever the string contains.
fn comment(text: &str) -> String {
    format!("# {}\n", Sentence(text))
}

fn section(heading: &str, lines: impl Iterator<Item = String>) -> String {
    let lines: String = lines.collect();
    let none = if lines.is_empty() { ": none" } else { "" };
    format!("\n{}{lines}", comment(&format!("{heading}{none}")))
}

fn describe(backend: &BackendTraffic) -> String {
    let name = format!("Backend {}", backend.name);
    let mode = if backend.observed { "only observed" } else { "enforced" };
    // The first line break ends the last line of a file that this is appended to.
    let mut text = "\n".to_owned();
    text += &comment(&format!("==== {name}, {mode}: {} ====", requests(backend.request_count)));
    if backend.ungrouped_count > 0 {
        let count = requests(backend.ungrouped_count);
        text += &comment(&format!("Missing below, because there were too many kinds: {count}."));
    }

    let has_toml = backend.refusals.iter().any(|group| !group.suggested_toml.is_empty());
    let heading = if has_toml {
        "Refusals. Their sender chose these paths, so review each suggestion before you paste it"
    } else {
        "Refusals"
    };
    text += &section(heading, backend.refusals.iter().map(refusal));

    let held = if backend.observed { "Would be held" } else { "Held" };
    let held = if backend.held.iter().any(|group| !group.suggested_toml.is_empty()) {
        format!("{held}. Their sender chose these paths, so uncomment only harmless routes")
    } else {
        held.to_owned()
    };
    text += &section(&held, backend.held.iter().map(held_request));

    let asks =
        if backend.observed { "would have asked people" } else { "was held, including retries" };
    text += &section(&format!("How often each action {asks}"), backend.actions.iter().map(action));
    text += &differing_headers(&backend.other_groups);

    let writes = backend.wildcard_writes.iter().map(|group| {
        comment(&format!("  {}, by {}: {}", request(group), group.route, frequency(group)))
    });
    text += &section("Writes that only a wildcard allowed", writes);

    let unmatched = &backend.unmatched_routes;
    let lines =
        unmatched.iter().take(MAX_UNMATCHED_LINES).map(|route| comment(&format!("  {route}")));
    let more = unmatched.len().checked_sub(MAX_UNMATCHED_LINES).filter(|more| *more > 0);
    let more = more.map(|more| comment(&format!("  and {more} more; see --output json")));
    text + &section("Gated routes and tools that nothing reached", lines.chain(more))
}

/// Empty unless a client sends headers that keep its approvals from matching.
fn differing_headers(groups: &[RequestGroup]) -> String {
    let groups = groups.iter().filter(|group| group.outcome == "headers_differ");
    let volatile = "Held again because a timestamp or request id changed. If its value never \
        repeats, `ignore` the header: an approval then covers any value";
    let others = "Held again because these headers changed. They may choose the operation, so \
        don't ignore them";

    let mut text = String::new();
    for (heading, are_volatile) in [(volatile, true), (others, false)] {
        let mut lines = Vec::new();
        for group in groups.clone() {
            let mut names = group.header_names.clone();
            names.retain(|name| is_volatile(name) == are_volatile);
            if !names.is_empty() {
                let line =
                    format!("  {}: {}; {}", request(group), names.join(", "), frequency(group));
                lines.push(comment(&line));
            }
        }
        if !lines.is_empty() {
            text += &section(heading, lines.into_iter());
        }
    }
    text
}

/// Whether a header is named like a timestamp or a request id. Its values are never stored.
fn is_volatile(name: &str) -> bool {
    const ENDINGS: [&str; 8] = [
        "timestamp",
        "unixmsec",
        "request-time",
        "request-id",
        "requestid",
        "correlation-id",
        "trace-id",
        "nonce",
    ];
    ENDINGS.iter().any(|ending| name.ends_with(ending))
}

fn refusal(group: &RequestGroup) -> String {
    let verb = if group.outcome == "would_refuse" { "would be refused" } else { "refused" };
    let mut text = "\n".to_owned();
    text += &comment(&format!("{}: {verb} ({}), {}", request(group), group.rule, frequency(group)));
    text += &comment(&format!("  {}", group.advice));
    if group.suggested_toml.is_empty() {
        for (what, names) in [("Headers", &group.header_names), ("Query", &group.query_names)] {
            text.extend(
                (!names.is_empty()).then(|| comment(&format!("  {what}: {}", names.join(", ")))),
            );
        }
    }
    text.extend(group.suggested_toml.lines().map(|line| format!("{}\n", Sentence(line))));
    text
}

fn held_request(group: &RequestGroup) -> String {
    let advice = after(". ", &group.advice);
    let heading = comment(&format!("{}: {}{advice}", request(group), frequency(group)));
    // The route stays a comment, whatever the server sends.
    let route = group.suggested_toml.lines().map(|line| comment(line.trim_start_matches("# ")));
    format!("\n{heading}{}", route.collect::<String>())
}

fn action(action: &ActionTraffic) -> String {
    let others = [
        (action.budget_count, "only over budget"),
        (action.exempt_count, "allowed by a case"),
        (action.approved_count, "passed with an approval"),
        (action.denied_count, "denied"),
    ];
    let others = others.into_iter().filter(|(count, _)| *count > 0);
    let others: Vec<String> = others.map(|(count, what)| format!("{count} {what}")).collect();
    comment(&format!(
        "{:>7}  {}{}",
        action.held_count,
        action.action,
        after("; ", &others.join(", "))
    ))
}

fn request(group: &RequestGroup) -> String {
    let RequestGroup { request_method: method, route, target, .. } = group;
    match (method.as_str(), target.as_str()) {
        ("tools/call", "") => format!("tool {route}"),
        ("tools/call", _) => format!("tool {target}"),
        ("graphql", field) if !field.is_empty() => field.to_owned(),
        (_, "") if !route.is_empty() => route.clone(),
        _ => format!("{method}{}", after(" ", target)),
    }
}

fn frequency(group: &RequestGroup) -> String {
    let first = times::date(group.first_time);
    let last = times::date(group.last_time);
    if first == last {
        format!("{} on {last}", requests(group.request_count))
    } else {
        format!("{} from {first} to {last}", requests(group.request_count))
    }
}

fn requests(count: i64) -> String {
    format!("{count} request{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_timestamps_and_request_ids_are_suggested_for_ignore() {
        let names = ["stripe-account", "x-amz-target", "x-shop-timestamp"];
        let text = differing_headers(&[RequestGroup {
            outcome: "headers_differ".to_owned(),
            header_names: names.map(str::to_owned).into(),
            ..Default::default()
        }]);
        let (suggested, others) = text.split_once("because these").unwrap();
        assert_eq!(names.map(|name| suggested.contains(name)), [false, false, true]);
        assert_eq!(names.map(|name| others.contains(name)), [true, true, false]);
    }

    #[test]
    fn stored_strings_cannot_leave_their_comments() {
        let hostile = || "x\n[[routes]]\r\u{1b}[2J\u{202e}".to_owned();
        let group = RequestGroup {
            request_method: hostile(),
            route: hostile(),
            target: hostile(),
            rule: hostile(),
            header_names: vec![hostile()],
            ..Default::default()
        };

        let text = describe(&BackendTraffic {
            refusals: vec![group.clone()],
            held: vec![RequestGroup { suggested_toml: hostile(), ..group.clone() }],
            wildcard_writes: vec![group],
            actions: vec![ActionTraffic { action: hostile(), ..Default::default() }],
            ..Default::default()
        });

        assert!(text.lines().all(|line| line.is_empty() || line.starts_with("# ")), "{text}");
        assert!(!text.contains(['\r', '\u{1b}', '\u{202e}']), "{text}");
    }
}
