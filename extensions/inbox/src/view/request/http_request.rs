//! A proxied request as engineers read it: the request line, the headers and the body.

use approval_api::{escape::exact, proto};
use approval_core::approval::Operation;
use approval_layout::parameters::{Parameters, Row};
use approval_routes::GIVEN_REASON_LABEL;
use serde_json::Value;

/// The rows that the request line replaces.
const LINE_ROWS: [&str; 3] = ["request.method", "request.path", "request.query"];

const HEADERS: &str = "Headers";
const BODY: &str = "Body";

/// A proxied request's line and backend, both escaped.
pub(crate) struct HttpRequest {
    /// `DELETE /jobs/web?purge=true`, never shortened.
    pub(crate) line: String,
    pub(super) backend: String,
}

/// Rows under one heading. The first section has none.
pub(crate) struct RowSection {
    pub(crate) heading: Option<&'static str>,
    pub(crate) rows: Vec<Row>,
}

impl HttpRequest {
    /// Moves the request line out of the rows. `None` unless a proxy built the context, and for
    /// tools and GraphQL, whose request line says nothing about the operation.
    pub(super) fn take(operation: &Operation, parameters: &mut Parameters) -> Option<Self> {
        operation.own_denial_hash()?;
        let context: Value = serde_json::from_str(operation.context.as_str()).ok()?;
        let request = &context["request"];
        if request["tool"].is_string() || request["field"].is_string() {
            return None;
        }

        let method = request["method"].as_str()?;
        let path = request["path"].as_str()?;
        let query = request["query"].as_str().map(|query| format!("?{query}")).unwrap_or_default();
        let line = exact(&format!("{method} {path}{query}"));
        let backend = exact(request["backend"].as_str()?);

        parameters.rows.retain(|row| row.line.is_highlighted || !LINE_ROWS.contains(&&*row.name));
        Some(Self { line, backend })
    }
}

/// Divides the rows into sections. Each row is in exactly one, and no section is empty.
pub(super) fn sections(rows: &[Row], is_http: bool) -> Vec<RowSection> {
    let mut sections = Vec::new();
    for heading in [None, Some(HEADERS), Some(BODY)] {
        let mut section = RowSection { heading, rows: Vec::new() };
        for row in rows {
            let (own_heading, name) = if is_http { place(&row.name) } else { (None, &*row.name) };
            if own_heading == heading {
                section.rows.push(Row { name: name.to_owned(), ..row.clone() });
            }
        }

        if !section.rows.is_empty() {
            sections.push(section);
        }
    }
    sections
}

/// A row's heading, and its name there. A field's name with parentheses would be in quotes, so it
/// cannot pass for one of these labels.
fn place(path: &str) -> (Option<&'static str>, &str) {
    let Some(name) = path.strip_prefix("request.") else { return (None, path) };
    match (name, name.split_once('.')) {
        ("host" | "content-type", _) => (Some(HEADERS), name),
        (_, Some(("headers", header))) => (Some(HEADERS), header),
        ("body", _) => (Some(BODY), "(text)"),
        ("body_sha256", _) => (Some(BODY), "(SHA-256)"),
        (_, Some(("body", field))) => (Some(BODY), field),
        _ => (None, name),
    }
}

/// The reasons without the request line, which the gate prepends for a proxied request.
pub(in crate::view) fn given_reasons(approval: &proto::Approval) -> Vec<&str> {
    let reasons = approval_display::reasons(approval);
    if !approval.display_hints.as_ref().is_some_and(|hints| hints.proxied) {
        return reasons.collect();
    }

    let separator = format!(". {GIVEN_REASON_LABEL}");
    let line = approval.reason.split(separator.as_str()).next().unwrap_or_default();
    let prefix = format!("{line}. ");
    let given = reasons.filter(|reason| *reason != line);
    given.map(|reason| reason.strip_prefix(prefix.as_str()).unwrap_or(reason)).collect()
}
