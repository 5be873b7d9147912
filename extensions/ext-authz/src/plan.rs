//! Matches a proxy's request against the policy: it passes, is refused, or needs the gate.

use std::{borrow::Cow, sync::Arc, time::Duration};

use approval_api::{
    digest::sha256_hex,
    ext_authz::{ErrorFormat, RejectionKind},
    names::IdempotencyKey,
};
use approval_core::{approval::gate::Consumes, error::Error, traffic::TrafficOutcome};
use approval_routes::{
    GatedRequest, HEADER_SEPARATOR, HttpRequest, Settings, Wait,
    backend::{Backend, extensions::Extensions},
    decision::{CallKind, Decision, Routed, Waived},
};
use approval_service::{
    extension::{StopsByNamespace, auth::Caller},
    rpc::require::ParsedRequire,
    transport::{auth_layer, http_checks::IDEMPOTENCY_KEY_HEADER},
};

use super::{
    AuthorizationService,
    ask::Ask,
    backend::named_backend,
    check::{Protocol, ProxyCheck, Subject},
    observe::Observed,
    response::{self, Outcome, Pass, Rejection, Reply, ResponseFormat, UPGRADE_HEADER},
    traffic::CheckedRequest,
    user::user,
    wait::Waiting,
};

/// The next step for a request that was matched against the policy.
pub(super) enum Step {
    Respond(Outcome),
    /// Let it pass although it is gated or refused, unless it is stopped.
    Observe(Box<Observed>),
    Ask(Box<Ask>),
}

/// The policy's decision about a request, before any query to the database.
pub(super) struct Plan {
    pub(super) step: Step,
    pub(super) reply: Reply,
    /// The entry to add to the traffic counts once the outcome is known. `None` if the proxy may
    /// not use the backend, or must check again with the body.
    pub(super) counted: Option<CheckedRequest>,
}

impl Plan {
    fn uncounted(outcome: Outcome, reply: Reply) -> Self {
        Self { step: Step::Respond(outcome), reply, counted: None }
    }
}

/// A request whose backend is known.
#[derive(Clone, Copy)]
struct BackendRequest<'a> {
    check: &'a ProxyCheck,
    caller: &'a Caller,
    backend: &'a Backend,
    request: &'a HttpRequest<'a>,
    settings: &'a Settings,
}

impl AuthorizationService {
    /// Reads the request, and matches it against the policy.
    pub(super) fn plan(
        &self,
        check: &ProxyCheck,
        caller: &Caller,
        stops: Result<Arc<StopsByNamespace>, Error>,
    ) -> Result<Plan, Error> {
        let ProxyCheck { protocol, subject, extensions, .. } = check;
        let headers = subject.headers();
        let mut headers: Vec<(&str, &str)> =
            headers.iter().map(|(name, value)| (&**name, &**value)).collect();
        let removed = response::removed(&headers);
        // Some clients send `Upgrade: h2c` with every request. If the proxy removes that header,
        // ignore it, because an unexpected header keeps the policy's `allow` cases from matching.
        headers
            .retain(|header| !(protocol.removes_headers() && *header == (UPGRADE_HEADER, "h2c")));
        let request = subject.request(&headers);
        let has_key = request.header(IDEMPOTENCY_KEY_HEADER).is_some();
        let reply = Reply { format: self.format(&request), removed, has_key };

        let backend = match named_backend(extensions, caller, &self.proxy.on_behalf_of) {
            Ok(backend) => backend,
            Err(rejection) => return Ok(Plan::uncounted(Outcome::Reject(rejection), reply)),
        };

        let settings = self.settings(check);
        let routed = match subject {
            Subject::HttpHead(_) => backend.decide_by_headers(&request, &settings),
            Subject::Http(_) | Subject::Stdio(_) => Some(backend.decide(&request, &settings)),
        };
        let Some(routed) = routed else {
            return Ok(Plan::uncounted(Outcome::NeedsBody, reply));
        };

        let incoming =
            BackendRequest { check, caller, backend, request: &request, settings: &settings };
        self.choose_step(incoming, routed, reply, stops)
    }

    fn settings(&self, ProxyCheck { subject, extensions, .. }: &ProxyCheck) -> Cow<'_, Settings> {
        let mut settings = Cow::Borrowed(&self.proxy.requests);
        // An MCP message from stdio is never truncated, however long it is.
        if let Subject::Stdio(_) = subject {
            settings.to_mut().max_body_bytes = usize::MAX;
        }
        // This proxy names the user in the check itself. It need not set the header in
        // `proxy.on_behalf_of`, which the client could then forge, so trust only the header that
        // the check names.
        if extensions.user.is_some() && settings.user_header != extensions.user_header {
            settings.to_mut().user_header.clone_from(&extensions.user_header);
        }
        settings
    }

    fn choose_step(
        &self,
        incoming: BackendRequest<'_>,
        Routed { decision, kind, group }: Routed,
        mut reply: Reply,
        stops: Result<Arc<StopsByNamespace>, Error>,
    ) -> Result<Plan, Error> {
        let BackendRequest { check, caller, backend, request, .. } = incoming;
        let mut counted = CheckedRequest::new(backend, group, request);
        let mut consumes = check.extensions.consumes;
        let is_tool_call = matches!(kind, CallKind::Tool(_));
        match kind {
            CallKind::Tool(client) => {
                consumes = Consumes::new(consumes.named().or(client.shown), consumes.may_consume());
                reply.format = ResponseFormat::JsonRpc(client);
            }
            CallKind::Graphql if !request.is_grpc() => reply.format = ResponseFormat::Graphql,
            CallKind::Graphql | CallKind::Plain => {}
        }

        let step = match decision {
            Decision::Allow(upgrade) => {
                caller.check_again()?;
                // An ungated request names no workspace.
                let active = stops?;
                let stopped = backend.namespaces().filter(|name| !active.of(name).is_empty());
                let sender = self.sender(stopped, request, check, caller);
                let stops = sender.stops(caller, &active);
                if let Some(stop) = stops.iter().find(|stop| stop.is_everywhere()) {
                    self.log_stopped(stop, caller, None);
                    counted.set_outcome(TrafficOutcome::Stopped, None);
                    Step::Respond(Outcome::Reject(Rejection::stopped()))
                } else {
                    Step::Respond(Outcome::Pass(Pass { upgrade, ..Pass::default() }))
                }
            }
            Decision::Refuse(refusal) => Step::Respond(Outcome::Reject(refusal.into())),
            Decision::Observe(Waived::Refuse(_), upgrade) => {
                stops?;
                let sender = self.sender(backend.namespaces(), request, check, caller);
                Step::Observe(Box::new(Observed::new(backend, None, sender, upgrade)))
            }
            Decision::Observe(Waived::Gate(gated), upgrade) if consumes.named().is_none() => {
                stops?;
                let sender = self.sender(backend.namespaces(), request, check, caller);
                let observed = Observed::new(backend, Some(&gated), sender, upgrade);
                let call = Some(self.gate_call(incoming, *gated));
                Step::Observe(Box::new(Observed { call, ..observed }))
            }
            // If an observed check names an approval, the gate must consume that approval, or it
            // could permit the same operation again later.
            Decision::Gate(gated) | Decision::Observe(Waived::Gate(gated), _) => {
                auth_layer::check_namespace(&check.metadata, gated.namespace.as_str())?;
                self.gated_step(incoming, *gated, consumes, is_tool_call, &mut counted)?
            }
        };

        Ok(Plan { step, reply, counted: Some(counted) })
    }

    /// Prepares the call to the gate, or refuses a request from which no call can be made.
    fn gated_step(
        &self,
        incoming: BackendRequest<'_>,
        gated: GatedRequest,
        consumes: Consumes,
        is_tool_call: bool,
        counted: &mut CheckedRequest,
    ) -> Result<Step, Error> {
        // An MCP client gives up without disconnecting, so its call could run unnoticed.
        let wait = if is_tool_call { Wait::default() } else { gated.wait };
        let waiting = match incoming.check.protocol {
            Protocol::CheckHttpRequest => Waiting::InSeparateChecks(wait),
            Protocol::Envoy | Protocol::ForwardAuth | Protocol::CheckToolCall => {
                Waiting::InOneCheck(wait)
            }
        };

        let idempotent = gated.idempotent;
        let undeclared = gated.undeclared.clone();
        let call = match self.gate_call(incoming, gated) {
            Ok(call) => call,
            Err(refused) => {
                counted.set_outcome(TrafficOutcome::Refused, Some(refused.rule()));
                return Ok(Step::Respond(Outcome::Reject(refused)));
            }
        };

        let ChosenKey { key, is_from_proxy: has_proxy_key } =
            choose_key(call.key, &incoming.check.extensions, consumes)?;
        let call = ParsedRequire { key, consumes, ..call };
        let ask = Ask { call, waiting, idempotent, has_proxy_key, undeclared };
        Ok(Step::Ask(Box::new(ask)))
    }

    /// The format of a response to anything but a tool call.
    fn format(&self, request: &HttpRequest<'_>) -> ResponseFormat {
        match request.header("content-type") {
            Some(types) if request.is_grpc() => {
                ResponseFormat::Grpc(types.replace(HEADER_SEPARATOR, ","))
            }
            Some(_) | None => ResponseFormat::Http(
                self.proxy.pending_status,
                ErrorFormat::of(|name| request.header(name)),
            ),
        }
    }

    /// The call to the gate for a request.
    fn gate_call(
        &self,
        incoming: BackendRequest<'_>,
        mut gated: GatedRequest,
    ) -> Result<ParsedRequire, Rejection> {
        let BackendRequest { check, caller, backend, request, settings } = incoming;
        let ProxyCheck { attributes, extensions, .. } = check;
        let on_behalf_of = match &extensions.user {
            Some(user) => Some(user.clone()),
            None => user(&self.proxy.on_behalf_of, request, attributes)
                .map_err(Rejection::unknown_user)?,
        };

        // Users choose their keys independently, and for each backend.
        let user = on_behalf_of.as_ref().map_or("", |user| user.as_str());
        let owner = format!("{}\0{user}", backend.name.as_str());
        let key = request.header(IDEMPOTENCY_KEY_HEADER).map(|key| idempotency_key(&owner, key));
        let key = key.transpose()?;

        let sender = format!("{}\0{user}", caller.principal());
        backend.routes.bind_to_sender(&mut gated, request, settings, &sender);

        let operation = gated.operation(caller.principal().clone(), on_behalf_of);
        let proxied = Some(gated.proxied());
        let GatedRequest { namespace, reason, .. } = gated;
        let (reason, wait) = match &check.subject {
            Subject::Stdio(stdio) => (stdio.reason(reason)?, stdio.wait),
            Subject::Http(_) | Subject::HttpHead(_) => (reason, Duration::ZERO),
        };
        Ok(ParsedRequire {
            namespace,
            operation,
            proxied,
            reason,
            key,
            consumes: Consumes::Any,
            wait,
        })
    }
}

struct ChosenKey {
    key: Option<IdempotencyKey>,
    /// Whether the proxy's request id stands in for a key of the client.
    is_from_proxy: bool,
}

/// An approval stores only one key. The client's wins, because it also protects the client's
/// retries.
fn choose_key(
    client_key: Option<IdempotencyKey>,
    extensions: &Extensions,
    consumes: Consumes,
) -> Result<ChosenKey, Error> {
    let mut chosen = match (client_key, &extensions.request_id) {
        (None, Some(id)) => {
            // A client's key never contains a space, so the two cannot collide.
            ChosenKey { key: Some(gate_key("", &format!("request {id}"))?), is_from_proxy: true }
        }
        (key, _) => ChosenKey { key, is_from_proxy: false },
    };
    // A check that consumes nothing must not let the request pass. With a key, the gate could
    // replay an earlier permission.
    if !consumes.may_consume() {
        chosen.key = None;
    }
    Ok(chosen)
}

/// The key for the gate. The backend must see the same key, so one that it may read differently is
/// refused: Envoy joins two headers with a comma, and replaces bytes that are not UTF-8 with `!`.
fn idempotency_key(owner: &str, key: &str) -> Result<IdempotencyKey, Rejection> {
    // The quotes are those of a structured header (RFC 9651).
    let text = key.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(key);
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.:-".contains(&byte));
    if !(1..=128).contains(&text.len()) || !is_plain {
        let why = "the Idempotency-Key must have 1 to 128 letters, digits, _, ., : and -";
        return Err(Rejection::plain(RejectionKind::Invalid, why));
    }
    Ok(gate_key(owner, key)?)
}

fn gate_key(owner: &str, key: &str) -> Result<IdempotencyKey, Error> {
    IdempotencyKey::parse(sha256_hex(format!("{owner}\0{key}"))).map_err(Error::internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idempotency_key_that_a_backend_may_read_differently_is_refused() {
        for key in ["a", "A-1_b.c:d", &"x".repeat(128), "\"a\""] {
            assert!(idempotency_key("sam", key).is_ok(), "{key}");
        }
        for key in ["", "a,b", "a b", "a!", "\"a", "\"\"", "é", &"x".repeat(129)] {
            assert!(idempotency_key("sam", key).is_err(), "{key}");
        }
    }
}
