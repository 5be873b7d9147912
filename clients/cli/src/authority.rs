//! The connection of a command to the authority, and the calls that several commands make.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use approval_api::escape::{Sentence, Visible, quoted};
use approval_client::{
    ConfigError, Error, Gate, Token, is_loopback, is_misplaced_token,
    proto::{
        ActionPolicy, Approval, ApprovalState, GetApprovalRequest, GetPolicyRequest,
        GetPolicyResponse, GetStatusRequest, GetStatusResponse, ListApprovalsRequest,
        ListApprovalsResponse, NAMESPACE_KEY, Namespaced,
        approval_service_client::ApprovalServiceClient,
    },
};
use approval_core::approval::category::Category;
use approval_display::record::HistoryRecord;
use clap::{Args, builder::NonEmptyStringValueParser};
use http::Uri;
use tonic::{Request, Response, Status, transport::Channel};

use super::{
    environment,
    exit::{CommandFailure, Exit},
    github_token,
    login::stored,
    namespace_option::NamespaceParser,
    output::{Output, print_stderr},
};
use crate::v1alpha::report_service_client::ReportServiceClient;

pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The server works on a call for up to 10 s, and a page can then have megabytes to transfer.
const LARGE_READ_TIMEOUT: Duration = Duration::from_secs(15);

const AGENT_NEEDS_TOKEN: &str = "--token-file is required: the agent needs its own requester token";

/// The options of all commands that call the authority.
#[derive(Args)]
pub(super) struct CommonArgs {
    /// The output format.
    #[arg(long, short, value_enum, default_value_t)]
    pub(super) output: Output,
    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
}

/// The authority and the credential.
#[derive(Args)]
#[command(next_help_heading = "Connection")]
pub struct ConnectionArgs {
    /// The authority's URL, such as https://approvals.example.com:50051
    #[arg(
        long,
        value_name = "URL",
        env = "APPROVAL_AUTHORITY_SERVER",
        default_value = "127.0.0.1:50051"
    )]
    server: String,
    /// The namespace, if the authority serves several organisations
    #[arg(
        long,
        value_name = "NAME",
        env = "APPROVAL_AUTHORITY_NAMESPACE",
        value_parser = NamespaceParser,
        default_value = "",
        hide_default_value = true
    )]
    namespace: String,
    /// A file that contains your token. Or set APPROVAL_AUTHORITY_TOKEN to the token itself
    /// [default: the token from `login`]
    #[arg(
        long,
        value_name = "FILE",
        env = "APPROVAL_AUTHORITY_TOKEN_FILE",
        hide_env_values = true
    )]
    token_file: Option<PathBuf>,
    /// In GitHub Actions, use the job's own OIDC token for this audience instead of any other
    /// token, and keep renewing it. The job needs the permission `id-token: write`
    #[arg(
        long,
        value_name = "AUDIENCE",
        value_parser = NonEmptyStringValueParser::new(),
        conflicts_with = "cert"
    )]
    github_oidc: Option<String>,
    /// The CA certificates that verify the server, in PEM [default: the system's]
    #[arg(long, value_name = "FILE", env = "APPROVAL_AUTHORITY_CA")]
    ca: Option<PathBuf>,
    /// A client certificate in PEM, instead of a token.
    #[arg(long, value_name = "FILE", requires = "key")]
    cert: Option<PathBuf>,
    /// The client certificate's private key, in PEM.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// Allow an http:// URL to another machine, for a service mesh that encrypts the connection.
    #[arg(long)]
    allow_plaintext: bool,
}

/// The authority, for one caller in one namespace.
#[derive(Clone)]
pub struct Authority {
    pub gate: Gate,
    /// The authority's URL.
    pub server: String,
    /// Empty for the default namespace.
    pub namespace: String,
}

impl ConnectionArgs {
    /// Like [`open`](Self::open), but never with a person's login, which may be an approver's.
    pub async fn open_for_agent(self) -> Result<Authority, CommandFailure> {
        let has_option =
            self.token_file.is_some() || self.cert.is_some() || self.github_oidc.is_some();
        if !has_option && environment::token().is_none() {
            return Err(CommandFailure::new(Exit::Usage, AGENT_NEEDS_TOKEN));
        }
        self.open().await
    }

    /// Where [`open`](Self::open) takes the credential from.
    pub(super) fn credential_source(&self) -> String {
        if self.github_oidc.is_some() {
            return "the GitHub job's token".to_owned();
        }
        match (&self.cert, &self.token_file, environment::token()) {
            (Some(file), _, _) => format!("the certificate {}", file.display()),
            (None, Some(file), _) => format!("the token in {}", file.display()),
            (None, None, Some(_)) => "the token in APPROVAL_AUTHORITY_TOKEN".to_owned(),
            (None, None, None) => "your login".to_owned(),
        }
    }

    /// The same options as command-line arguments, for a process with another directory and
    /// environment. Fails without a credential file, because the default is a person's login.
    pub(super) fn to_arguments(&self) -> Result<Vec<String>, CommandFailure> {
        if self.token_file.is_none() && self.cert.is_none() && self.github_oidc.is_none() {
            return Err(CommandFailure::new(Exit::Usage, AGENT_NEEDS_TOKEN));
        }
        if let Some(file) = &self.token_file {
            refuse_token_as_path(file)?;
        }
        if is_misplaced_token(Path::new(&self.server)) {
            let why = "the value of --server looks like a token: pass the server's URL";
            return Err(CommandFailure::new(Exit::Usage, why));
        }

        let mut arguments = vec![format!("--server={}", url(&self.server))];
        if !self.namespace.is_empty() {
            arguments.push(format!("--namespace={}", self.namespace));
        }
        arguments.extend(self.github_oidc.iter().map(|name| format!("--github-oidc={name}")));
        let token_file = if self.cert.is_none() { self.token_file.as_ref() } else { None };
        for (name, file) in [
            ("--token-file", token_file),
            ("--ca", self.ca.as_ref()),
            ("--cert", self.cert.as_ref()),
            ("--key", self.key.as_ref()),
        ] {
            if let Some(file) = file {
                arguments.push(format!("{name}={}", std::path::absolute(file)?.display()));
            }
        }
        arguments.extend(self.allow_plaintext.then(|| "--allow-plaintext".to_owned()));
        Ok(arguments)
    }

    /// Prepares the connection. Nothing is sent yet.
    pub async fn open(self) -> Result<Authority, CommandFailure> {
        let server = url(&self.server);
        let mut gate = Gate::builder(&server).deadline(CALL_TIMEOUT);
        if self.allow_plaintext {
            gate = gate.allow_plaintext();
        }
        if let Some(ca) = self.ca {
            gate = gate.ca_file(ca);
        }

        let token = match (self.github_oidc, self.token_file, environment::token()) {
            // A token from the environment may belong to another deployment.
            _ if self.cert.is_some() => None,
            (Some(audience), _, _) => Some(github_token::open(&audience).await?),
            (None, Some(file), _) => Some(open(file).await?),
            (None, None, Some(token)) => Some(
                Token::fixed(&token)
                    .map_err(|problem| credential(format!("APPROVAL_AUTHORITY_TOKEN {problem}")))?,
            ),
            (None, None, None) => Some(open(stored::token_file()?).await?),
        };
        if let Some(token) = token {
            gate = gate.token(token);
        }
        if let (Some(certificate), Some(key)) = (self.cert, self.key) {
            gate = gate.identity_files(certificate, key);
        }

        let gate = gate.connect().await.map_err(|error| match error {
            // The gate's message names a method of its builder, not the option.
            ConfigError::Plaintext { url } => CommandFailure::new(
                Exit::Usage,
                format!(
                    "{url}: is a remote address without TLS; use https, or set --allow-plaintext"
                ),
            ),
            error => CommandFailure::new(Exit::Usage, error),
        })?;
        Ok(Authority { gate, server, namespace: self.namespace })
    }
}

/// Parses a URL, whose scheme can be omitted.
fn url(server: &str) -> String {
    if server.contains("://") {
        return server.to_owned();
    }
    let https = format!("https://{server}");
    let uri = https.parse::<Uri>().ok();
    match uri.as_ref().and_then(Uri::host) {
        Some(host) if is_loopback(host) => format!("http://{server}"),
        _ => https,
    }
}

fn credential(why: impl std::fmt::Display) -> CommandFailure {
    CommandFailure::new(Exit::Credential, why)
}

fn refuse_token_as_path(file: &Path) -> Result<(), CommandFailure> {
    if is_misplaced_token(file) {
        return Err(credential(
            "the value of --token-file looks like a token: pass a file's path, or set \
             APPROVAL_AUTHORITY_TOKEN to the token",
        ));
    }
    Ok(())
}

async fn open(file: PathBuf) -> Result<Token, CommandFailure> {
    refuse_token_as_path(&file)?;
    if fs::metadata(&file).is_ok_and(|about| is_open_to_others(about.mode())) {
        let file = Visible(&file.display().to_string()).to_string();
        print_stderr(&format!(
            "approvalctl: warning: other users can read or change your token: chmod 600 {file}"
        ));
    }
    Token::open(file).await.map_err(credential)
}

/// Whether a file's mode lets other users read or write it.
fn is_open_to_others(mode: u32) -> bool {
    mode & 0o006 != 0
}

/// Returns the approval of a response, which must have one.
pub(super) fn expect_approval(approval: Option<Approval>) -> Result<Approval, CommandFailure> {
    approval.ok_or_else(|| CommandFailure::new(Exit::Failure, "the response has no approval"))
}

impl Authority {
    /// `in the namespace default`, for answers that would mislead somebody who meant another one.
    pub(super) fn in_namespace(&self) -> String {
        format!("in the namespace {}", quoted(self.namespace_name()))
    }

    pub(super) fn namespace_name(&self) -> &str {
        if self.namespace.is_empty() { "default" } else { &self.namespace }
    }

    /// A command for the reader to paste, which acts in this namespace.
    pub(super) fn suggest(&self, arguments: &str) -> String {
        approval_display::suggested_command(&self.namespace, arguments)
    }

    /// The failure of a call, with the advice that depends on this authority's address or
    /// namespace.
    pub(super) fn failure(&self, error: impl Into<CommandFailure>) -> CommandFailure {
        error.into().at(&self.server, &self.namespace)
    }

    /// Makes a call without a wait.
    pub(super) async fn call<Req: Clone + Namespaced, Resp, Fut>(
        &self,
        request: Req,
        call: impl Fn(ApprovalServiceClient<Channel>, Request<Req>) -> Fut,
    ) -> Result<Resp, CommandFailure>
    where
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let response = self.gate.call_service(
            Duration::ZERO,
            |_| request.clone(),
            |channel, request| call(ApprovalServiceClient::new(channel), request),
        );
        response.await.map_err(|error| self.failure(error))
    }

    /// Reads a page of a list, or a report. Its first attempt gets [`LARGE_READ_TIMEOUT`], because
    /// several short attempts would each start the work again. A server that is down still fails
    /// the command after the usual retries.
    pub(super) async fn read_large<Req: Clone + Namespaced, Resp, Fut>(
        &self,
        request: Req,
        call: impl Fn(Channel, Request<Req>) -> Fut,
    ) -> Result<Resp, CommandFailure>
    where
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let first = self.gate.call_service_once(LARGE_READ_TIMEOUT, || request.clone(), &call);
        let response = match first.await {
            Err(Error::Unavailable(_)) => {
                self.gate.call_service(Duration::ZERO, |_| request.clone(), &call).await
            }
            response => response,
        };
        response.map_err(|error| self.failure(error))
    }

    /// Like [`Self::read_large`], for the experimental reports.
    pub(super) async fn report<Req: Clone + Namespaced, Resp, Fut>(
        &self,
        request: Req,
        call: impl Fn(ReportServiceClient<Channel>, Request<Req>) -> Fut,
    ) -> Result<Resp, CommandFailure>
    where
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        self.read_large(request, |channel, it| call(ReportServiceClient::new(channel), it)).await
    }

    pub(super) async fn status(&self) -> Result<GetStatusResponse, CommandFailure> {
        let request = GetStatusRequest { namespace: self.namespace.clone() };
        let status = self.gate.call(request, async |channel, it| {
            ApprovalServiceClient::new(channel).get_status(it).await
        });
        status.await.map_err(|error| match error {
            // Any role in any namespace permits this call, so `--namespace` cannot be the cause.
            Error::Refused(status) if approval_client::reason(&status) == "ROLE_MISSING" => {
                CommandFailure::new(Exit::Refused, Sentence(status.message()))
                    .with_advice("ask the policy's maintainer")
            }
            error => self.failure(error),
        })
    }

    /// The failure of a request for approval. If a role is missing, it names the workspaces in
    /// which the credential may ask.
    pub(super) async fn request_failure(&self, error: Error) -> CommandFailure {
        if error.reason() == "ROLE_MISSING"
            && let Ok(status) = self.status().await
        {
            let roles = status.roles.iter().filter(|binding| binding.role == "requester");
            let workspaces: Vec<String> =
                roles.flat_map(|binding| &binding.workspace_ids).map(|id| quoted(id)).collect();
            if !workspaces.is_empty() && workspaces.iter().all(|id| *id != quoted("*")) {
                let advice = format!("this credential can request in {}", workspaces.join(", "));
                return CommandFailure::from(error).with_advice(&advice);
            }
        }
        self.failure(error)
    }

    /// Returns the policy's settings for an action. Empty if the policy does not list it.
    pub(super) async fn rule_of(&self, action: &str) -> Result<ActionPolicy, CommandFailure> {
        let mut actions = self.policy().await?.actions.into_iter();
        Ok(actions.find(|rule| rule.action == action).unwrap_or_default())
    }

    pub(super) async fn policy(&self) -> Result<GetPolicyResponse, CommandFailure> {
        // The request has no namespace, but a proxy may need one to route it.
        let namespace = self.namespace_name();
        let policy = self.call(GetPolicyRequest {}, async |mut approvals, mut request| {
            if let Ok(namespace) = namespace.parse() {
                request.metadata_mut().insert(NAMESPACE_KEY, namespace);
            }
            approvals.get_policy(request).await
        });
        policy.await
    }

    pub(super) async fn get(&self, id: &str) -> Result<Approval, CommandFailure> {
        let request =
            GetApprovalRequest { namespace: self.namespace.clone(), approval_id: id.to_owned() };
        let got = self
            .call(request, async |mut approvals, request| approvals.get_approval(request).await);
        expect_approval(got.await?.approval)
    }

    /// Returns one page of a list, with at most `size` rows.
    pub async fn page(
        &self,
        request: &ListApprovalsRequest,
        size: usize,
    ) -> Result<ListApprovalsResponse, CommandFailure> {
        let request = ListApprovalsRequest {
            namespace: self.namespace.clone(),
            page_size: size.try_into().unwrap_or(i32::MAX),
            ..request.clone()
        };
        let page = self.read_large(request, async |channel, it| {
            ApprovalServiceClient::new(channel).list_approvals(it).await
        });
        page.await
    }

    /// Like [`Self::page`]. With a category, it keeps only the rows that statistics count in it.
    pub async fn page_of(
        &self,
        request: &ListApprovalsRequest,
        category: Option<Category>,
        limit: usize,
    ) -> Result<ListApprovalsResponse, CommandFailure> {
        let Some(category) = category else { return self.page(request, limit).await };
        let is_counted =
            |record: HistoryRecord<'_>| record.is_counted(category, request.start_time);

        // A page with too many rows is read again, so that its token skips none.
        let mut size = usize::MAX;
        loop {
            let mut page = self.page(request, size).await?;
            let records = HistoryRecord::all(&page);
            match (0..records.len()).filter(|at| is_counted(records[*at])).nth(limit) {
                Some(first_surplus) => size = first_surplus,
                None => {
                    page.approvals.retain(|one| is_counted(HistoryRecord::Approval(one)));
                    page.budget_uses.retain(|one| is_counted(HistoryRecord::BudgetUse(one)));
                    return Ok(page);
                }
            }
        }
    }

    /// Collects the pages of a list, up to a row limit. After `timeout`, it returns the rows found
    /// so far, with the next page's token.
    pub async fn list(
        &self,
        mut request: ListApprovalsRequest,
        category: Option<Category>,
        limit: usize,
        timeout: Duration,
    ) -> Result<ListApprovalsResponse, CommandFailure> {
        let started = Instant::now();
        let mut all = ListApprovalsResponse::default();
        let mut left = limit;
        loop {
            let next = self.page_of(&request, category, left).await?;
            left = left.saturating_sub(next.approvals.len() + next.budget_uses.len());
            all.approvals.extend(next.approvals);
            all.budget_uses.extend(next.budget_uses);
            all.deleted_until_time = next.deleted_until_time;
            if request.page_token.is_empty() {
                all.watch_cursor = next.watch_cursor;
            }
            all.next_page_token.clone_from(&next.next_page_token);
            if next.next_page_token.is_empty() || left == 0 || started.elapsed() >= timeout {
                return Ok(all);
            }
            request.page_token = next.next_page_token;
        }
    }

    /// For a pending request, the approval that the last run of its series consumed. Outside a
    /// series, the request for the same workspace and action that was last approved or used.
    ///
    /// `None` also if the caller may not see it, or retention has deleted it.
    pub(super) async fn to_compare_with(&self, approval: &Approval) -> Option<Approval> {
        let id = approval.reader_view.as_ref().map_or("", |view| &view.compared_approval_id);
        if id.is_empty() || approval.state() != ApprovalState::Pending {
            return None;
        }
        // The server has sent the warnings, so a failure here must not prevent a decision.
        self.get(id).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheme_defaults_to_http_only_for_loopback() {
        for (server, expected) in [
            ("127.0.0.1:50051", "http://127.0.0.1:50051"),
            ("[::1]:50051", "http://[::1]:50051"),
            ("localhost:50051", "http://localhost:50051"),
            ("approvals:50051", "https://approvals:50051"),
            ("10.0.0.1:50051", "https://10.0.0.1:50051"),
            ("http://approvals:50051", "http://approvals:50051"),
            ("https://127.0.0.1:50051", "https://127.0.0.1:50051"),
        ] {
            assert_eq!(url(server), expected);
        }
    }
}
