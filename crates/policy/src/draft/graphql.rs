//! Drafts the rules of a GraphQL endpoint. They need no schema.

use super::{
    Draft, DraftError, Options,
    output::{Writer, quote, workspace},
};
use crate::routes::Graphql;

const INTRODUCTION: &str = "\
# Queries pass with everything below their top-level fields, and mutations are held. If a query has
# side effects, hold it by name. The first matching rule wins.
";

/// Drafts a backend that allows queries and subscriptions at a path, and holds each mutation.
///
/// # Errors
///
/// Fails if the options or the path are invalid.
pub fn for_graphql(path: &str, options: &Options) -> Result<Draft, DraftError> {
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
