//! Lets people decide routine requests in Slack.
//!
//! | module | content |
//! |---|---|
//! | `socket` | the connection on which Slack sends the presses of buttons |
//! | `press` | what somebody has pressed |
//! | `dialogs` | the steps for each press: identify the person, read the request, record the verdict |
//! | `review` | what a person may read and do in Slack |
//! | `modal` | the JSON of a dialog |
//!
//! Nothing is kept between two presses. Slack stores what a dialog has shown, so any server can
//! handle the next press, also after a restart.
//!
//! Sources such as `surfaces/modals` are paths under <https://docs.slack.dev>.

use std::{convert::Infallible, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail};
use approval_runtime::telemetry::outage::{Outage, failing};
use approval_service::{
    extension::{auth::SlackUsers, limits::Limit},
    rpc::ApprovalService,
    urls::PublicUrl,
};
use approval_slack_api::{ApiError, Team, WebApi};
use backon::{BackoffBuilder, ExponentialBuilder};
use serde_json::json;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

pub use self::config::Settings;
use self::{
    dialogs::Dialogs,
    press::Press,
    socket::{Envelope, Socket},
};

pub mod config;
mod dialogs;
mod modal;
mod press;
mod review;
mod socket;

/// The label of the connection in the metric `approval_authority_failing`.
const COMPONENT: &str = "slack_connection";

const MIN_RECONNECT_DELAY: Duration = Duration::from_millis(250);
const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(30);

/// The reasons for which Slack replaces a connection every few hours.
const ROUTINE_DISCONNECTS: [&str; 2] = ["warning", "refresh_requested"];

/// After any other reason, the outage lasts this long. Slack greets a new connection before it
/// closes that or another server's, so the alert would otherwise never fire.
const DISCONNECT_OUTAGE: Duration = Duration::from_mins(10);

/// Handles presses until the server shuts down. Then it closes the connection, so that Slack uses
/// another server's, and finishes the presses in progress.
pub async fn serve(
    settings: Settings,
    service: Arc<ApprovalService>,
    users: SlackUsers,
    public_url: Option<PublicUrl>,
) {
    let draining = service.draining();
    let mut listener = Listener {
        app: settings.app,
        dialogs: Arc::new(Dialogs { api: settings.bot, service, users, public_url }),
        presses: JoinSet::new(),
        outage: Outage::of(COMPONENT, "the connection to Slack".into()),
        outage_end: Instant::now(),
    };
    // The metric exists before the first failure.
    failing(COMPONENT).add(0);

    draining.run_until_cancelled(listener.stay_connected()).await;
    while listener.presses.join_next().await.is_some() {}
}

struct Listener {
    app: WebApi,
    dialogs: Arc<Dialogs>,
    /// They outlive the connection on which they arrived.
    presses: JoinSet<()>,
    outage: Outage,
    /// A working connection ends the outage only after this time.
    outage_end: Instant,
}

impl Listener {
    async fn stay_connected(&mut self) -> Infallible {
        let backoff = ExponentialBuilder::new()
            .with_min_delay(MIN_RECONNECT_DELAY)
            .with_max_delay(MAX_RECONNECT_DELAY)
            .with_jitter();
        let mut delays = backoff.without_max_times().build();

        loop {
            let start = Instant::now();
            let ended = self.listen().await;
            if start.elapsed() > MAX_RECONNECT_DELAY {
                delays = backoff.without_max_times().build();
            }

            let mut delay = delays.next().unwrap_or(MAX_RECONNECT_DELAY);
            if let Err(error) = ended {
                self.outage.record_failure(format_args!("{error:#}"));
                if let Some(ApiError::RateLimited(wanted)) = error.downcast_ref::<ApiError>() {
                    delay = delay.max(*wanted);
                }
            }
            sleep(delay).await;
        }
    }

    /// Serves one connection. Succeeds if Slack asks for a new one, as it does every few hours.
    async fn listen(&mut self) -> Result<()> {
        let team = self.dialogs.api.call::<Team>("auth.test", &json!({})).await;
        let team = team.context("auth.slack.token_file")?;
        let mut socket = Socket::open(&self.app).await?;

        let mut is_greeted = false;
        loop {
            let envelope = tokio::select! {
                biased;
                () = sleep_until(self.outage_end), if is_greeted && self.outage.is_ongoing() => {
                    self.outage.record_success();
                    continue;
                }
                envelope = socket.receive() => envelope?,
            };

            match envelope {
                Envelope::Hello => {
                    is_greeted = true;
                    tracing::info!("connected to Slack");
                }
                Envelope::Disconnect(reason) if ROUTINE_DISCONNECTS.contains(&reason.as_str()) => {
                    return Ok(());
                }
                Envelope::Disconnect(reason) => {
                    self.outage_end = Instant::now() + DISCONNECT_OUTAGE;
                    bail!("Slack has closed the connection with the reason {reason}");
                }
                Envelope::Interactive { envelope_id, payload } => {
                    while self.presses.try_join_next().is_some() {}
                    let presses = self.dialogs.service.limiter().total(Limit::SlackPresses);
                    let permit = match presses.try_acquire() {
                        Ok(permit) => permit,
                        // Without an acknowledgement, Slack tells the person to try again.
                        Err(refusal) => {
                            refusal.report(None);
                            continue;
                        }
                    };

                    let press = Press::parse(&payload);
                    let response = press.as_ref().and_then(|one| self.dialogs.first_response(one));
                    socket.acknowledge(&envelope_id, response).await?;
                    if let Some(press) = press {
                        let handling = self.dialogs.clone().handle(press, team.clone());
                        self.presses.spawn(async move {
                            handling.await;
                            drop(permit);
                        });
                    }
                }
                Envelope::Other { envelope_id } => socket.acknowledge(&envelope_id, None).await?,
            }
        }
    }
}
