use super::*;

#[test]
fn a_request_that_passes_loses_the_headers_that_could_change_it() {
    let headers = ["x-team", "x-envoy-retry-on", "x-approval-id"];
    let headers = headers.map(|name| (name, "x"));
    for (approval, forged) in [(None, &["x-approval-id"][..]), (Some(Box::default()), &[])] {
        let reply =
            Reply { format: ResponseFormat::Graphql, removed: removed(&headers), has_key: false };
        let forward = reply.forward(Pass { approval, ..Pass::default() });
        let expected = ["x-envoy-retry-on"].iter().chain(forged);
        assert_eq!(forward.remove_headers, expected.copied().collect::<Vec<_>>());
    }
}

#[test]
fn a_pending_request_gets_the_configured_status_or_the_clients_own_type() {
    let denied = |format| {
        let response = Rejection::plain(RejectionKind::Pending, "x").response(&format);
        let types = response.headers.iter().filter(|header| header.name == "content-type");
        let types: Vec<_> = types.map(|header| str::from_utf8(&header.value).unwrap()).collect();
        (response.status, types.join(","))
    };
    let http = denied(ResponseFormat::Http(PendingStatus(202), ErrorFormat::Plain));
    assert_eq!(http, (202, "application/json".to_owned()));
    assert_eq!(denied(ResponseFormat::Graphql), (200, "application/json".to_owned()));
    let web = "application/grpc-web+proto".to_owned();
    assert_eq!(denied(ResponseFormat::Grpc(web.clone())), (200, web));
}

#[test]
fn internal_errors_are_not_revealed_to_senders() {
    let answer = Rejection::from(Error::internal("password=hunter2 at 10.0.0.7"));
    assert!(!answer.reason.contains("hunter2"), "{answer:?}");
}

#[test]
fn only_the_cause_asks_a_client_for_the_text_of_its_persisted_query() {
    let message = "PersistedQueryNotFound";
    for (cause, asks) in [(Cause::PersistedQuery, true), (Cause::AmbiguousGraphql, false)] {
        let refusal = approval_routes::Refusal { cause, message: message.to_owned() };
        let response = Rejection::from(refusal).response(&ResponseFormat::Graphql);
        let body: Value = serde_json::from_slice(&response.body).unwrap();
        assert_eq!(body["errors"][0]["message"] == message, asks);
        assert_eq!(body["errors"][0]["extensions"]["code"] == "PERSISTED_QUERY_NOT_FOUND", asks);
    }
}

#[test]
fn sender_reads_the_question_and_is_not_told_to_repeat_its_request() {
    let repeated = proto::Approval {
        id: "a1".to_owned(),
        previous_denial_reason: "Dump it first".to_owned(),
        previous_change_requested: true,
        ..Default::default()
    };
    let verdict = proto::Verdict {
        decision: proto::Decision::Deny.into(),
        reason: "Dump it first".to_owned(),
        ..Default::default()
    };
    let sent_back =
        proto::Approval { change_requested: true, verdicts: vec![verdict], ..Default::default() };
    let pending = Rejection::pending(&repeated, "https://page/a1".to_owned(), None);
    let denied = Rejection::denied(&sent_back, SignedDuration::ZERO);

    let question = "An approver asked for a change: \"Dump it first\". Change the call, or do what \
        they asked before you repeat it.";
    assert_eq!(denied.http_message(), format!("This attempt was not executed. {question}"));
    let for_model = pending.tool_message();
    let start = "Approval a1 is pending. This attempt was not executed. An approver asked for a \
        change: \"Dump it first\". If you have not done that yet,";
    assert!(for_model.starts_with(start) && for_model.ends_with("https://page/a1"), "{for_model}");
    let ending = format!("{question} A person can approve it at https://page/a1");
    assert!(pending.http_message().ends_with(&ending), "{}", pending.http_message());
    for rejection in [pending, denied] {
        assert_eq!(rejection.http_body(403, ErrorFormat::Plain)["change_requested"], true);
    }
}

#[test]
fn only_programs_read_the_cooldown_of_a_denial() {
    let decide_time = Some(prost_types::Timestamp::default());
    let binding = proto::Approval { decide_time, ..Default::default() };
    let denied = Rejection::denied(&binding, SignedDuration::from_mins(15));
    assert!(denied.http_message().ends_with("Do not call again within 900 seconds."));
    assert!(!denied.tool_message().contains("900"));

    let without_cooldown = proto::Approval { cooldown_end_time: decide_time, ..binding };
    let denied = Rejection::denied(&without_cooldown, SignedDuration::ZERO);
    assert!(denied.tool_message().contains("You may ask again"), "{}", denied.tool_message());
}
