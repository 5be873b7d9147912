//! Explains what happens to an HTTP request behind a proxy.

use std::{collections::HashMap, fmt::Write};

use anyhow::{Result, anyhow, bail};
use approval_api::{
    escape::Sentence,
    names::{Principal, Tag},
};
use approval_core::{
    approval::{Terms, workspace::Placement},
    error::Error,
};
use approval_policy::{Policy, Requirement, groups_in};
use approval_routes::{
    GatedRequest, HEADER_SEPARATOR, HttpRequest, Refusal, RefusalKind, Treatment, backend::Backend,
};
use aws_lc_rs::hmac;
use serde_json::Value;

use super::{Explanation, Outcome, budgets, operation};
use crate::policy::config::Config;

pub(in crate::policy) struct RequestInput {
    pub method: String,
    /// Includes the query.
    pub path: String,
    /// `None`: the policy's only backend.
    pub backend: Option<String>,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl RequestInput {
    /// Fails if the backend is unknown or ambiguous. The error advises to set `backend_option`.
    pub(in crate::policy) fn explain(
        &self,
        policy: &Policy,
        config: Option<&Config>,
        tags: &[Tag],
        backend_option: &str,
    ) -> Result<Explanation> {
        let Self { method, path, body, .. } = self;
        let headers = self.joined_headers();
        let headers: Vec<(&str, &str)> =
            headers.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let host = headers.iter().find(|(name, _)| *name == "host").map_or("", |(_, value)| value);
        let request = HttpRequest {
            method,
            host,
            target: path,
            headers: &headers,
            body,
            ..HttpRequest::default()
        };

        if policy.backends().is_empty() {
            let why = "the policy has no routes or tools, so proxy checks are disabled";
            return Ok(Explanation::unlisted(Outcome::Refuse, format!("refuse: {why}")));
        }
        let backend = self.choose_backend(policy, backend_option)?;

        // Only the server can read the key, and each hidden value looks the same without it.
        // A policy without a configuration is explained as if there were one.
        let has_key = config.is_none_or(|config| config.proxy.redaction_key_file.is_some());
        let redaction_key = has_key.then(|| hmac::Key::new(hmac::HMAC_SHA256, &[]));
        let defaults = Config::default();
        let config = config.unwrap_or(&defaults);
        let decision = backend.decide(&request, &config.proxy.settings(redaction_key)).decision;

        let mut explanation = describe(policy, &decision.to_treatment(), tags)?;
        if decision.is_waived() {
            explanation.outcome = Outcome::Pass;
            explanation
                .text
                .insert_str(0, "pass: the backend is only observed. If it were enforced:\n");
        }
        if request.header("upgrade").is_some() {
            let verb = if decision.may_upgrade() { "may" } else { "may not" };
            explanation.text += &format!("\nIt {verb} open a WebSocket.");
        }
        Ok(explanation)
    }

    /// The headers by lower-case name, with the values of a repeated header joined.
    fn joined_headers(&self) -> HashMap<String, String> {
        let mut headers: HashMap<String, String> = HashMap::new();
        for (name, value) in &self.headers {
            let name = name.to_ascii_lowercase();
            let joined =
                headers.remove(&name).map(|first| format!("{first}{HEADER_SEPARATOR}{value}"));
            headers.insert(name, joined.unwrap_or_else(|| value.clone()));
        }
        // Clients send it with each body.
        headers.entry("content-length".to_owned()).or_insert_with(|| self.body.len().to_string());
        headers
    }

    fn choose_backend<'a>(&self, policy: &'a Policy, backend_option: &str) -> Result<&'a Backend> {
        let names: Vec<&str> =
            policy.backends().iter().map(|backend| backend.name.as_str()).collect();
        let advice = format!("set {backend_option} to one of {}", names.join(", "));
        let name = match (self.backend.as_deref(), names.as_slice()) {
            (Some(name), _) | (None, &[name]) => name,
            (None, _) => bail!("the policy has several backends: {advice}"),
        };
        policy.backends().get(Some(name)).map_err(|why| anyhow!("{why}: {advice}"))
    }
}

fn describe(policy: &Policy, gating: &Treatment, tags: &[Tag]) -> Result<Explanation> {
    Ok(match gating {
        Treatment::Ungated => {
            Explanation::new(Outcome::Allow, "allow: the request needs no approval".to_owned())
        }
        Treatment::Gated(gated) => describe_gated(policy, gated, tags)?,
        Treatment::Refused(Refusal { cause, message: why }) => match cause.kind() {
            RefusalKind::Invalid => Explanation::new(Outcome::Invalid, refused(400, why)),
            RefusalKind::Incomplete => Explanation::new(Outcome::Invalid, refused(413, why)),
            RefusalKind::Unlisted => Explanation::unlisted(Outcome::Refuse, refused(403, why)),
            RefusalKind::ByPolicy => Explanation::new(Outcome::Refuse, refused(403, why)),
        },
    })
}

fn refused(status: u16, why: &str) -> String {
    format!("refuse: {status}, {}", Sentence(why))
}

fn describe_gated(policy: &Policy, gated: &GatedRequest, tags: &[Tag]) -> Result<Explanation> {
    let GatedRequest { namespace, workspace_id, action, context, idempotent, .. } = gated;
    let what = format!("{action} in {}", Sentence(workspace_id.as_str()));
    let nobody = Principal::parse("tokens:nobody").map_err(|error| anyhow!(error))?;
    let operation = gated.operation(nobody, operation::example_person(policy));
    let placement =
        Placement { path: vec![workspace_id.clone()], tags: tags.iter().cloned().collect() };
    let case_explanation = operation::amounts(policy, &operation)
        + &operation::case_explanation(policy, &operation, &placement, Some(gated));

    let mut explanation = match policy.requirement(
        &operation,
        Some(&gated.proxied()),
        &gated.reason,
        Some(&placement),
    ) {
        Ok(Requirement::Gated(Terms { refusal: Some(why), .. })) => {
            return Ok(Explanation::new(Outcome::Refuse, refused(403, &why)));
        }
        Ok(Requirement::Gated(terms)) if !terms.secret_fields.is_empty() => {
            let why = Error::Invalid(terms.secret_fields).to_string();
            return Ok(Explanation::new(Outcome::Invalid, refused(400, &why)));
        }
        Ok(Requirement::Gated(terms)) => {
            let terms =
                Terms { approvers_from: groups_in(&terms.approvers_from, namespace), ..terms };
            budgets::explain(policy, &operation, terms, &what, "until it is approved")
        }
        Ok(Requirement::Exempt | Requirement::Unlisted) => {
            let text = format!("allow: {what} needs no approval{case_explanation}");
            return Ok(Explanation::new(Outcome::Allow, text));
        }
        Err(error) => {
            return Ok(Explanation::new(Outcome::Invalid, refused(400, &error.to_string())));
        }
    };

    let context: Value = serde_json::from_str(context.as_str()).unwrap_or_default();
    let text = &mut explanation.text;
    // Writing to a string cannot fail.
    let _ = write!(text, "\nnamespace: {namespace}\ncontext: {}", Sentence(&context.to_string()));
    text.push_str(&case_explanation);
    let wait = gated.wait.within(None);
    if !wait.is_zero() {
        let _ = write!(text, "\nA held request waits up to {wait:?} for the decision.");
    }
    if *idempotent {
        text.push_str("\nA retry with the same Idempotency-Key is allowed again.");
    }
    Ok(explanation)
}
