//! Stops as the banner and the stop's pages name them.

use approval_api::{escape::prose, names::Namespace, proto};
use approval_display::{self as display, MATCHES_NOBODY, NOT_CHECKED};
use approval_service::extension::auth::Caller;

use super::text::{self, Html};

/// How many names a sentence lists before it counts the others.
const MAX_LISTED_NAMES: usize = 3;

/// The database's warnings and the active stops, at the top of every page.
#[derive(Clone, Default)]
pub(crate) struct Banner {
    pub(crate) warnings: Vec<String>,
    /// Only the first few.
    pub(crate) lines: Vec<StopLine>,
    pub(crate) count: usize,
    /// The page that lists all of them.
    pub(crate) link: String,
}

#[derive(Clone)]
pub(crate) struct StopLine {
    pub(crate) stop: proto::Stop,
    /// See [`target`].
    pub(crate) target: String,
    pub(crate) matches_nobody: bool,
    /// Whether the check of its name has failed, so that it may match nobody.
    pub(crate) is_unchecked: bool,
}

impl StopLine {
    pub(crate) fn headline(&self) -> Html {
        let word = if self.matches_nobody {
            MATCHES_NOBODY
        } else if self.is_unchecked {
            NOT_CHECKED
        } else {
            "stopped"
        };
        text::sentence(&format!("{}: {}", display::capitalised(word), self.target))
    }

    pub(crate) fn creator(&self) -> Html {
        text::person(&display::ActorName::of_stop(&self.stop))
    }

    pub(crate) fn reason(&self) -> String {
        prose(&self.stop.reason)
    }
}

/// The object of "Stop" and "Resume", for a [`text::sentence`]: `agent-7 in payments`. `workspace`
/// is already formatted. Each is empty for all.
pub(crate) fn target(
    caller: &Caller,
    namespace: &Namespace,
    workspace: &str,
    requester: &str,
) -> String {
    let mut target = match requester {
        "" => "everything".to_owned(),
        name => display::stopped_requester(name, text::name),
    };
    if !workspace.is_empty() {
        target += &format!(" in {workspace}");
    }
    target + &in_namespace(caller, namespace)
}

/// ` in the namespace acme`, or empty if the person has no other. Without it, a platform's staff
/// would believe that every tenant is stopped.
pub(crate) fn in_namespace(caller: &Caller, namespace: &Namespace) -> String {
    if caller.has_role_outside(namespace) {
        format!(" in the namespace {}", text::name(namespace.as_str()))
    } else {
        String::new()
    }
}

/// `a, b and c`, or `a, b, c and 2 more`.
pub(crate) fn all_of(names: &[String]) -> String {
    match names {
        _ if names.len() > MAX_LISTED_NAMES => {
            let others = names.len() - MAX_LISTED_NAMES;
            format!("{} and {others} more", names[..MAX_LISTED_NAMES].join(", "))
        }
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => names.concat(),
    }
}

/// What a stop leaves out in its namespace. Another stop may cover that, so this never says that
/// anything keeps running.
pub(crate) fn not_covered(has_workspace: bool, has_requester: bool) -> &'static str {
    match (has_workspace, has_requester) {
        (false, false) => "",
        (true, false) => "This stop doesn't cover other workspaces.",
        (false, true) => "This stop doesn't cover other requesters.",
        (true, true) => "This stop doesn't cover other requesters or other workspaces.",
    }
}
