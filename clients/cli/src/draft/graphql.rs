//! Drafts the rules of a GraphQL endpoint. They need no schema.

use approval_routes::Graphql;

use super::{
    Draft, DraftError, Options,
    output::{Writer, quote, workspace},
};

const INTRODUCTION: &str = "\
# Queries pass with everything below their top-level fields, and mutations are held. If a query has
# side effects, hold it by name. The first matching rule wins.
";

/// Drafts a backend that allows queries and subscriptions at a path, and holds each mutation.
///
/// # Errors
///
/// Fails if the options or the path are invalid.
pub(crate) fn for_graphql(path: &str, options: &Options) -> Result<Draft, DraftError> {
    let mut draft = Writer::new(options, INTRODUCTION).map_err(DraftError)?;
    Graphql::new(path).map_err(|why| format!("the GraphQL endpoint {why}")).map_err(DraftError)?;

    let backend = &options.backend;
    draft.raw(&format!(
        "\n[backends.{backend}.graphql]\npath = {}\n\n\
         # To give a mutation its own title, approvers or cases:\n\
         # [[backends.{backend}.graphql.rules]]\n\
         # field = \"mutation volumeDelete\"\n\
         # action = \"{backend}_volume_delete\"\n\
         # workspace_id = {}\n\
         # context = {{ volume = \"arguments:/volumeId\" }}\n\
         # [actions.{backend}_volume_delete]\n\
         # title = \"Delete the volume {{volume}} in {{workspace}}\"\n\
         # fields = {{ volume = \"string\" }}\n",
        quote(path),
        quote(workspace(options)),
    ));

    for field in ["query *", "subscription *"] {
        draft.table("", "graphql.rules", "field", field);
        draft.allowed();
    }
    draft.table("", "graphql.rules", "field", "mutation *");
    draft.gate("mutation");
    Ok(draft.finish())
}

#[cfg(test)]
mod tests {
    use approval_api::names::BackendName;
    use approval_policy::file;
    use approval_routes::{HttpRequest, Settings, Treatment};
    use serde_json::json;

    use crate::draft;

    fn post(policy: &str, document: &str) -> Treatment {
        let policy = file::parse(policy).unwrap_or_else(|why| panic!("{why:?}"));
        let body = json!({ "query": document }).to_string();
        let request = HttpRequest {
            method: "POST",
            target: "/api/graphql",
            headers: &[("content-type", "application/json")],
            body: body.as_bytes(),
            ..HttpRequest::default()
        };
        let settings = Settings { max_body_bytes: 1 << 20, ..Settings::default() };
        policy
            .backends()
            .get(Some("cloud"))
            .unwrap()
            .decide(&request, &settings)
            .decision
            .to_treatment()
    }

    /// `allowed`, the action, or the reason for the refusal.
    fn outcome(treatment: Treatment) -> String {
        match treatment {
            Treatment::Ungated => "allowed".to_owned(),
            Treatment::Gated(gated) => format!("held as {}", gated.action),
            Treatment::Refused(refusal) => format!("{refusal:?}"),
        }
    }

    #[test]
    fn draft_allows_queries_and_holds_mutations() {
        let backend = BackendName::parse("cloud").unwrap();
        let options =
            draft::Options { backend, workspace: None, self_approval: false, observe: false };
        let text = draft::for_graphql("/api/graphql", &options).unwrap().text;
        let delete = "mutation { volumeDelete(volumeId: \"a\") }";
        assert_eq!(outcome(post(&text, "{ volumes }")), "allowed");
        assert_eq!(outcome(post(&text, delete)), "held as cloud_mutation");
        let (_, example) = text.split_once("cases:\n").unwrap();
        let uncommented = text.replace(example, &example.replace("# ", ""));
        assert_eq!(outcome(post(&uncommented, delete)), "held as cloud_volume_delete");
        assert!(draft::for_graphql("graphql", &options).is_err());
    }
}
