//! Drafts a gRPC backend from its descriptors.

use std::slice;

use approval_routes::{
    Template,
    advice::words,
    decode::grpc::{Descriptors, Method},
};

use super::{
    Draft, DraftError, Options,
    output::{Writer, quote},
};

const INTRODUCTION: &str = "\
# Drafted from gRPC descriptors. It allows methods marked NO_SIDE_EFFECTS, and holds all others.
# Methods that sound like reads are offered as comments. Only allow those that you know to be harmless.
";

/// Complete names of methods that usually read, although they have no verb such as `get`.
const READ_METHODS: &str = "check range status watch";

/// Clients often pick a new value for each attempt (<https://google.aip.dev/155>). But it can also
/// name what a call acts on, so a reviewer must decide whether to ignore it.
const REQUEST_ID: &str = "request_id";

/// Drafts a backend that allows the methods marked `NO_SIDE_EFFECTS`, and holds all other calls
/// with the method in their title. `file`: the path under which the policy finds the descriptors.
///
/// # Errors
///
/// Fails if the options are invalid.
pub(crate) fn from_descriptors(
    descriptors: &Descriptors,
    file: &str,
    options: &Options,
) -> Result<Draft, DraftError> {
    let mut writer = Writer::new(options, INTRODUCTION).map_err(DraftError)?;
    writer.key(&format!("descriptors = {}", quote(file)));

    let mut keys = String::new();
    if descriptors.methods().any(|(_, method)| method.has_field(&[REQUEST_ID.to_owned()])) {
        writer.warn(
            "some messages have a request_id. If clients pick a new one for each attempt, an \
             approved call is held again until you uncomment `ignore`",
        );
        keys = format!("# ignore = [\"body:/{REQUEST_ID}\"]\n");
    }
    writer.table("", "routes", "request", "POST /{rest...}");
    writer.raw(&keys);
    writer.gate("call");

    for (path, method) in descriptors.methods() {
        let request = format!("POST {path}");
        // A server could name a method `{rest...}`.
        let is_plain =
            path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._".contains(&byte));
        if !is_plain || Template::try_from(request.clone()).is_err() {
            writer.warn(&format!("left out {path}, which is not a valid name"));
        } else if method.has_no_side_effects() && !has_lookalike(descriptors, path) {
            writer.allow("", &request);
        } else if method.is_client_stream() {
            writer.offer("a client stream: it cannot be held, so it is refused", &request);
        } else if sounds_like_read(method) {
            writer.offer("", &request);
        }
    }

    Ok(writer.finish())
}

/// Routes ignore case, so the route of `Get` would also allow a method `GET`.
fn has_lookalike(descriptors: &Descriptors, path: &str) -> bool {
    descriptors.methods().any(|(other, _)| other != path && other.eq_ignore_ascii_case(path))
}

fn sounds_like_read(method: &Method) -> bool {
    let words = words::split(method.name());
    // Later in a name, such a verb is often a noun: `RespondQueryTaskCompleted`.
    let verb = words.iter().find(|word| *word != "batch");
    let starts_with_query = verb.is_some_and(|verb| words::is_query(slice::from_ref(verb)));
    starts_with_query && words::is_query(&words) || words::is_in(READ_METHODS, &words.join("_"))
}

#[cfg(test)]
mod tests {
    use approval_api::names::BackendName;
    use approval_fuzz::grpc::{SHOP, frame, order};
    use approval_policy::file;
    use approval_routes::{HttpRequest, Settings, Treatment};

    use super::*;

    fn draft() -> Draft {
        let backend = BackendName::parse("shop").unwrap();
        let options = Options { backend, workspace: None, self_approval: false, observe: false };
        let descriptors = Descriptors::parse(&SHOP).unwrap();
        from_descriptors(&descriptors, "shop.binpb", &options).unwrap()
    }

    /// `allowed`, `refused`, or the title.
    fn outcome(policy: &str, method: &str) -> String {
        let policy = file::parse_with(policy, &|_: &str| Ok(SHOP.clone())).unwrap();
        let request = HttpRequest {
            method: "POST",
            target: &format!("/shop.v1.Orders/{method}"),
            headers: &[("content-type", "application/grpc")],
            body: &frame(0, &order("id: '1'")),
            ..HttpRequest::default()
        };
        let backend = policy.backends().get(Some("shop")).unwrap();
        match backend.decide(&request, &Settings::default()).decision.to_treatment() {
            Treatment::Ungated => "allowed".to_owned(),
            Treatment::Refused(_) => "refused".to_owned(),
            Treatment::Gated(gated) => {
                let requester = approval_api::names::Principal::parse("tokens:a").unwrap();
                policy.title(&gated.operation(requester, None))
            }
        }
    }

    #[test]
    fn only_methods_without_side_effects_are_allowed() {
        let Draft { text, warnings, .. } = draft();
        assert_eq!(outcome(&text, "Quote"), "allowed");
        assert_eq!(outcome(&text, "Watch"), "refused");
        for method in ["Delete", "ListOrders"] {
            assert_eq!(
                outcome(&text, method),
                format!("POST /shop.v1.Orders/{method}(id: 1) on shop")
            );
        }
        assert!(warnings.concat().contains("request_id"), "{warnings:?}");
    }

    #[test]
    fn reads_and_client_streams_are_offered_as_comments() {
        let keys = ["[[", "request =", "allow =", "ignore ="];
        let text =
            keys.iter().fold(draft().text, |text, key| text.replace(&format!("# {key}"), key));
        for method in ["ListOrders", "Watch", "Import"] {
            assert_eq!(outcome(&text, method), "allowed", "{method}");
        }
        for method in ["Delete", "GetOrDelete", "CompleteQuery"] {
            assert!(outcome(&text, method).contains(method), "{method}");
        }
    }
}
