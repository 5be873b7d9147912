//! An operation, and the request for its approval.

use approval_api::{
    digest::{Context, RequestHash},
    names::{Action, Namespace, OnBehalfOf, Text, WorkspaceId},
};
use serde::Serialize;
use serde_json::{Map, Value};

use super::Error;
use crate::proto::{RequireApprovalRequest, Struct, context};

/// An operation that may need an approval. Its approval covers exactly these values, except the
/// reason.
///
/// [`crate::Gate::require`] checks the operation, and holds it if it is invalid.
#[derive(Clone, Debug)]
pub struct Operation {
    namespace: Option<String>,
    workspace_id: String,
    action: String,
    context: Result<Context, String>,
    /// Whether the caller has set the context, even to an empty one.
    pub(crate) has_context: bool,
    user: User,
    reason: String,
}

/// The user that a backend acts for. Each user needs their own approval, and cannot approve it
/// themselves.
#[derive(Clone, Debug)]
pub struct User(Option<String>);

impl User {
    /// A person or an agent, under the name that they would approve with.
    pub fn named(name: impl Into<String>) -> Self {
        Self(Some(name.into()))
    }

    /// No user: the backend acts for itself.
    pub fn nobody() -> Self {
        Self(None)
    }
}

/// An operation that [`Operation::validate`] has accepted, for [`crate::Gate::require_with_key`].
#[derive(Clone, Debug)]
pub struct ValidOperation {
    /// The request, without an idempotency key and a wait.
    pub(super) message: RequireApprovalRequest,
    pub(super) namespace: Namespace,
    pub(super) hash: RequestHash,
}

impl Operation {
    /// An operation of a user in a workspace, in the default namespace and without parameters.
    pub fn new(workspace_id: impl Into<String>, action: impl Into<String>, user: User) -> Self {
        Self {
            namespace: None,
            workspace_id: workspace_id.into(),
            action: action.into(),
            context: Context::new(Map::new()).map_err(|error| error.to_string()),
            has_context: false,
            user,
            reason: String::new(),
        }
    }

    /// Sets the namespace, if the authority serves several.
    pub fn namespace(mut self, namespace: impl Into<String>) -> Self {
        self.namespace = Some(namespace.into());
        self
    }

    /// Sets the parameters that decide what the operation does. They must serialize to a JSON
    /// object.
    pub fn context(mut self, parameters: impl Serialize) -> Self {
        self.has_context = true;
        self.context = match serde_json::to_value(parameters) {
            Ok(Value::Object(fields)) => Context::new(fields).map_err(|error| error.to_string()),
            Ok(_) => Err("is not a JSON object".to_owned()),
            Err(error) => Err(format!("cannot be serialized as JSON: {error}")),
        };
        self
    }

    /// Sets the parameters from protobuf, for example from a `prost_types::Struct`.
    pub fn context_struct(mut self, parameters: impl Into<Struct>) -> Self {
        self.has_context = true;
        self.context = context::context(&parameters.into()).map_err(|error| error.to_string());
        self
    }

    /// Sets the reason that approvers read.
    pub fn reason(mut self, reason: impl Into<String>) -> Self {
        self.reason = reason.into();
        self
    }

    /// The workspace id as passed to [`Operation::new`], not yet validated.
    pub fn workspace_id(&self) -> &str {
        &self.workspace_id
    }

    /// The action as passed to [`Operation::new`], not yet validated.
    pub fn action(&self) -> &str {
        &self.action
    }

    /// The parameters in RFC 8785 form, as they are hashed and shown. Empty if they are invalid.
    pub fn canonical_context(&self) -> &str {
        self.context.as_ref().map_or("", Context::as_str)
    }

    /// Builds the request for this operation, or fails with all its validation errors.
    ///
    /// # Errors
    ///
    /// One error that names every invalid field.
    #[doc(hidden)]
    pub fn validate(&self) -> Result<ValidOperation, Error> {
        let namespace = self
            .namespace
            .as_deref()
            .map_or_else(|| Ok(Namespace::default_namespace()), Namespace::parse);
        let workspace = WorkspaceId::parse(&self.workspace_id);
        let action = Action::parse(&self.action);
        // An empty name is an error: it means that the backend lost its user, not that it acts for
        // itself.
        let on_behalf_of = self.user.0.as_ref().map(OnBehalfOf::parse).transpose();
        let reason = Text::parse(&self.reason);

        let errors: Vec<String> = [
            ("namespace", namespace.as_ref().err().map(ToString::to_string)),
            ("workspace_id", workspace.as_ref().err().map(ToString::to_string)),
            ("action", action.as_ref().err().map(ToString::to_string)),
            ("context", self.context.as_ref().err().map(ToString::to_string)),
            ("on_behalf_of", on_behalf_of.as_ref().err().map(ToString::to_string)),
            ("reason", reason.as_ref().err().map(ToString::to_string)),
        ]
        .into_iter()
        .filter_map(|(field, why)| why.map(|why| format!("{field} {why}")))
        .collect();
        let (Ok(namespace), Ok(workspace), Ok(action), Ok(context), Ok(on_behalf_of), Ok(_)) =
            (namespace, workspace, action, &self.context, on_behalf_of, reason)
        else {
            return Err(Error::InvalidOperation(errors.join("; ")));
        };

        let parameters =
            context::object(context).map_err(|e| Error::InvalidOperation(e.to_string()))?;
        let message = RequireApprovalRequest {
            namespace: namespace.to_string(),
            workspace_id: workspace.to_string(),
            action: action.to_string(),
            reason: self.reason.clone(),
            context: Some(parameters),
            on_behalf_of: on_behalf_of.map(String::from).unwrap_or_default(),
            ..Default::default()
        };
        let hash = RequestHash::of(&workspace, &action, context);
        Ok(ValidOperation { message, namespace, hash })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn all_validation_errors_are_reported_together() {
        let wrong = Operation::new("", "Delete Workspace", User::named(""))
            .namespace("Acme!")
            .context(json!(["no object"]))
            .reason("x".repeat(2_001));
        let error = wrong.validate().unwrap_err().to_string();
        for field in ["namespace", "workspace_id", "action", "context", "on_behalf_of", "reason"] {
            assert!(error.contains(&format!("{field} ")), "{field}: {error}");
        }
        let operation = || Operation::new("w", "a", User::nobody());
        let large = operation().context(json!({"n": 9_007_199_254_740_993_u64}));
        assert!(large.validate().unwrap_err().to_string().contains("as a string"));
    }

    #[test]
    fn context_is_the_same_in_json_and_protobuf() {
        let parameters = json!({"b": [1, 2.5, null, {"c": "é"}], "a": true});
        let operation = || Operation::new("w", "a", User::nobody());
        let one = operation().context(parameters).validate().unwrap();
        let again = operation().context_struct(one.message.context.clone().unwrap());
        let again = again.validate().unwrap();
        assert_eq!((again.hash, &again.message), (one.hash, &one.message));
        let other = operation().context(json!({})).validate().unwrap();
        assert_ne!(other.hash, one.hash);
        assert_eq!(other.hash, operation().validate().unwrap().hash);
    }
}
