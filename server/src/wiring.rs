//! Adds the extensions to the service. This is the only place that hands out their powers:
//!
//! | extension | gets |
//! |---|---|
//! | ext-authz | the service and the traffic counts |
//! | notify | the deliveries and the current policy |
//! | inbox | the service, the logins, and [`SignIn`] |
//! | slack | the service, and [`SlackUsers`] |

use std::{sync::Arc, time::Duration};

use approval_engine::auth::{CurrentPolicy, SignIn, SlackUsers};
use approval_ext_authz::{AuthorizationService, Proxy, ReportService, Traffic, forward_auth};
use approval_inbox as inbox;
use approval_notify::{Delays, EndpointGroup, Notifier};
use approval_service::{
    proto::{
        envoy::authorization_server::AuthorizationServer,
        http_check_service_server::HttpCheckServiceServer,
        v1alpha::{
            report_service_server::ReportServiceServer,
            tool_call_service_server::ToolCallServiceServer,
        },
    },
    server::{Server, Settings},
    transport::bodies::MAX_REQUEST_BYTES,
};
use approval_store::views::TrafficCounts;
use tokio_util::task::AbortOnDropHandle;

/// How long a draining server tries to store its final request counts.
const LAST_COUNTS_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings of the extensions.
#[derive(Default)]
pub struct Extensions {
    pub proxy: Proxy,
    /// The inbox page. `None` if there is none.
    pub inbox: Option<inbox::Settings>,
    pub notify: Vec<EndpointGroup>,
    pub notify_delays: Delays,
    /// `None` if people do not decide in Slack.
    pub slack: Option<approval_slack::Settings>,
}

/// Starts the service with all extensions. It accepts calls once it [runs](Server::run).
pub async fn start(settings: Settings, extensions: Extensions) -> Server {
    let Extensions { proxy, inbox, notify, notify_delays, slack } = extensions;
    let store = settings.store.clone();
    let access = settings.access.clone();
    let public_url = inbox.as_ref().map(|inbox| inbox.public_url.clone());
    let mut server = Server::start(settings, public_url.clone()).await;

    add_proxy_checks(&mut server, store.traffic_counts(), proxy);

    let notifier = Notifier::new(
        notify,
        notify_delays,
        store.deliveries(),
        CurrentPolicy::new(access.clone()),
        public_url.clone(),
        inbox.as_ref().is_some_and(inbox::Settings::has_passkeys),
        server.approvals().draining(),
    )
    .with_review_button(slack.is_some());
    let notifications = AbortOnDropHandle::new(tokio::spawn(notifier.run()));
    server.add_shutdown_task(async {
        if let Err(failure) = notifications.await {
            tracing::error!(%failure, "the notification task exited early");
        }
    });

    if let Some(slack) = slack {
        let users = SlackUsers::new(access.clone());
        let serving = approval_slack::serve(slack, server.approvals(), users, public_url);
        let decisions = AbortOnDropHandle::new(tokio::spawn(serving));
        server.add_shutdown_task(async {
            if let Err(failure) = decisions.await {
                tracing::error!(%failure, "the task for decisions in Slack exited early");
            }
        });
    }

    if let Some(inbox) = inbox {
        let sign_in = SignIn::new(access);
        server.add_listener(inbox::serve(inbox, server.approvals(), sign_in, store.logins()));
    }
    server
}

fn add_proxy_checks(server: &mut Server, counts: TrafficCounts, proxy: Proxy) {
    let traffic = Traffic::new(counts);
    let reports = ReportService::new(server.approvals(), traffic.clone());
    let checks = Arc::new(AuthorizationService::new(server.approvals(), traffic.clone(), proxy));

    server.add_service(
        ReportServiceServer::new(reports).max_decoding_message_size(MAX_REQUEST_BYTES),
    );
    server.add_service(
        ToolCallServiceServer::from_arc(checks.clone())
            .max_decoding_message_size(MAX_REQUEST_BYTES),
    );
    server.add_service(
        AuthorizationServer::from_arc(checks.clone()).max_decoding_message_size(MAX_REQUEST_BYTES),
    );
    server.add_service(
        HttpCheckServiceServer::from_arc(checks.clone())
            .max_decoding_message_size(MAX_REQUEST_BYTES),
    );
    server.set_check_handler(forward_auth::handler(checks));

    server.add_background_task("storing traffic counts", traffic.clone(), Traffic::run);
    server.add_shutdown_task(async move {
        // The counts are not worth a slow shutdown if the database is unavailable.
        let _ = tokio::time::timeout(LAST_COUNTS_TIMEOUT, traffic.store()).await;
    });
}
