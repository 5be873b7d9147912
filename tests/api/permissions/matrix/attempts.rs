//! How to make each call of the table.

use super::*;

/// Makes a call and returns its result.
pub(in crate::permissions) async fn attempt(
    call: &str,
    actor: &RoleHolder,
    anothers_consumed: &str,
) -> String {
    let Caller { approvals, workspaces, reports, tool_calls, authorization, .. } =
        &mut actor.caller.clone();
    let ok = "ok".to_owned();
    let answer: Result<String, Status> = match call {
        "RequireApproval" => actor.caller.ask(operation("here", "now")).await.map(|_| ok),
        "PrepareApproval" => {
            let RequireApprovalRequest { workspace_id, action, context, .. } =
                operation("here", "later");
            let request =
                PrepareApprovalRequest { workspace_id, action, context, ..Default::default() };
            approvals.prepare_approval(request).await.map(|_| ok)
        }
        "Decide" => actor.caller.decide(&actor.pending, proto::Decision::Approve).await.map(|_| ok),
        "GetApproval" => actor.caller.get(&actor.pending).await.map(|_| ok),
        "GetApproval of its own" => actor.caller.get(&actor.own_consumed).await.map(|_| ok),
        "WithdrawApproval" | "WithdrawApproval of its own" => {
            let own = call.ends_with("own");
            let approval_id = if own { &actor.own_pending } else { &actor.pending }.clone();
            let request = WithdrawApprovalRequest { approval_id, ..Default::default() };
            approvals.withdraw_approval(request).await.map(|_| ok)
        }
        "RevokeApproval" => {
            let approval_id = actor.approved.clone();
            let reason = "no longer".to_owned();
            let request = RevokeApprovalRequest { approval_id, reason, ..Default::default() };
            approvals.revoke_approval(request).await.map(|_| ok)
        }
        "LiftDenial" => {
            let approval_id = actor.denied.clone();
            let reason = "a mistake".to_owned();
            let request = LiftDenialRequest { approval_id, reason, ..Default::default() };
            approvals.lift_denial(request).await.map(|_| ok)
        }
        "ReportResult" | "ReportResult of its own" => {
            let own = call.ends_with("own");
            let approval_id = if own { &actor.own_consumed } else { anothers_consumed }.to_owned();
            let result = proto::OperationResult::Succeeded.into();
            let request = ReportResultRequest { approval_id, result, ..Default::default() };
            approvals.report_result(request).await.map(|_| ok)
        }
        "Stop" => {
            let requester = "nobody".to_owned();
            let reason = "a test".to_owned();
            let request = StopRequest {
                workspace_id: "here".to_owned(),
                requester,
                reason,
                ..Default::default()
            };
            approvals.stop(request).await.map(|_| ok)
        }
        "Resume" => {
            let stop_id = uuid::Uuid::nil().to_string();
            let reason = "a test".to_owned();
            let request = ResumeRequest { stop_id, reason, ..Default::default() };
            approvals.resume(request).await.map(|_| ok)
        }
        "ListStops" => approvals.list_stops(ListStopsRequest::default()).await.map(|_| ok),
        "GetStats" => reports.get_stats(v1alpha::GetStatsRequest::default()).await.map(|_| ok),
        "GetPolicy" => approvals.get_policy(GetPolicyRequest {}).await.map(|_| ok),
        "GetStatus" => approvals.get_status(proto::GetStatusRequest::default()).await.map(|_| ok),
        "ListObservedBackends" => {
            let request = v1alpha::ListObservedBackendsRequest::default();
            reports.list_observed_backends(request).await.map(|_| ok)
        }
        "GetTraffic" => {
            reports.get_traffic(v1alpha::GetTrafficRequest::default()).await.map(|_| ok)
        }
        "WatchApprovals" => watched(&actor.caller).await,
        "ListApprovals" => {
            let all = ListApprovalsRequest { page_size: 500, ..Default::default() };
            let listed = actor.caller.list(all).await;
            listed.map(|list| names(list.approvals.into_iter().map(|it| it.workspace_id)))
        }
        "PutWorkspace" => {
            let leaf = format!("leaf of {}", actor.subject);
            actor.caller.put_workspace(&leaf, "here").await.map(|()| ok)
        }
        "ListWorkspaces" => {
            let all = ListWorkspacesRequest { page_size: 500, ..Default::default() };
            let listed = workspaces.list_workspaces(all).await;
            listed.map(|list| names(list.into_inner().workspaces.into_iter().map(|it| it.id)))
        }
        "DeleteWorkspace" => {
            let workspace_id = format!("leaf of {}", actor.subject);
            let request = DeleteWorkspaceRequest { workspace_id, ..Default::default() };
            workspaces.delete_workspace(request).await.map(|_| ok)
        }
        "GetHttpRequestStatus" => {
            let request = proto::GetHttpRequestStatusRequest {
                approval_id: actor.own_held.clone(),
                backend: "api".to_owned(),
                on_behalf_of: "lee".to_owned(),
                ..Default::default()
            };
            actor.caller.http_status(request).await.map(|_| ok)
        }
        "CheckHttpRequest" => {
            actor.caller.check_http(deletion_by("kim")).await.map(|answer| match answer {
                Answer::Reject(held)
                    if String::from_utf8_lossy(&held.body).contains("pending_approval") =>
                {
                    ok
                }
                Answer::Reject(refused) if refused.status == 403 => "ROLE_MISSING".to_owned(),
                other => panic!("{other:?}"),
            })
        }
        "CheckToolCall" => {
            let message = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"a"}}"#;
            let request = v1alpha::CheckToolCallRequest {
                message: message.to_owned(),
                backend: "files".to_owned(),
                on_behalf_of: "sam".to_owned(),
                ..Default::default()
            };
            let answer = tool_calls.check_tool_call(request).await;
            answer.map(|answer| match answer.into_inner().outcome() {
                v1alpha::ToolCallOutcome::Pending => ok,
                v1alpha::ToolCallOutcome::Refused => "ROLE_MISSING".to_owned(),
                other => panic!("{other:?}"),
            })
        }
        "Check" => {
            let method = "DELETE".to_owned();
            let path = "/here".to_owned();
            let http = Some(HttpRequest { method, path, ..Default::default() });
            let request = Some(envoy::Request { http });
            let attributes = Some(AttributeContext {
                request,
                context_extensions: [("backend".into(), "api".into())].into(),
                ..Default::default()
            });
            let answer = authorization.check(CheckRequest { attributes }).await;
            answer.map(|answer| match answer.into_inner().http_response {
                Some(HttpResponse::DeniedResponse(held)) => match held.status.map(|it| it.code) {
                    Some(403) if held.body.contains("pending_approval") => ok,
                    Some(403) => "ROLE_MISSING".to_owned(),
                    other => panic!("{other:?}"),
                },
                other => panic!("{other:?}"),
            })
        }
        other => panic!("nobody tries {other}"),
    };
    answer.unwrap_or_else(|status| refusal(&status).1)
}

/// The workspaces of the pending approvals in a stream.
async fn watched(caller: &Caller) -> Result<String, Status> {
    let pending = WatchApprovalsRequest { start: WatchStart::Pending.into(), ..Default::default() };
    let mut stream = caller.watch(pending).await?;
    let mut seen = Vec::new();
    loop {
        match stream.message().await?.unwrap().message {
            Some(Message::PendingApproval(approval)) => seen.push(approval.workspace_id),
            Some(Message::Bookmark(mark)) if mark.pending_complete => return Ok(names(seen)),
            other => panic!("{other:?}"),
        }
    }
}

/// Each once, in order, without the leaves.
fn names(workspaces: impl IntoIterator<Item = String>) -> String {
    let all: BTreeSet<String> = workspaces.into_iter().collect();
    let named: Vec<String> = all.into_iter().filter(|name| !name.starts_with("leaf")).collect();
    named.join(" ")
}
