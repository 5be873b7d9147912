//! E-mail, through an SMTP server.

use std::{fmt, time::Duration};

use anyhow::{Result, bail};
use approval_runtime::telemetry::metrics::METRICS;
use approval_service::urls::is_loopback;
use lettre::{
    AsyncSmtpTransport, AsyncTransport, Tokio1Executor,
    address::Envelope,
    message::{
        Mailbox,
        header::{ContentType, HeaderName, HeaderValue, MIME_VERSION_1_0},
    },
    transport::smtp::{self, extension::ClientId},
};
use prometheus::IntCounter;
use tokio::time::timeout;

use crate::{
    delivery::{SEND_TIMEOUT, SendError, parse_url},
    message::{Message, RequestText, Style, escape::escape_plain_text},
};

/// How long a server may take for a message (RFC 5321 request 4.5.3.2.6). If we gave up earlier, a
/// slow server would get the message repeatedly.
const SMTP_TIMEOUT: Duration = Duration::from_mins(10);

const STYLE: Style = Style {
    escape: escape_plain_text,
    link: |url| Some(url.to_owned()),
    is_within_limit: |text| text.len() <= 20_000,
};

/// The replies that say that a login is missing, wrong, too weak or expired (RFC 4954 request 6).
const LOGIN_CODES: [u16; 5] = [432, 530, 534, 535, 538];

/// The recipients and their SMTP server.
#[derive(Clone)]
pub(super) struct Mailer {
    server: AsyncSmtpTransport<Tokio1Executor>,
    from: Mailbox,
    to: Vec<Mailbox>,
    timeout: Duration,
    missed_recipients: IntCounter,
}

/// Why one SMTP transaction failed.
enum Failure {
    TimedOut,
    Smtp(smtp::Error),
}

impl From<Failure> for SendError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::TimedOut => Self::retryable("the mail server did not respond"),
            Failure::Smtp(error) if is_about_login(&error) => Self::Unauthorized(error.to_string()),
            Failure::Smtp(error) if is_server_busy(&error) => Self::busy(error),
            Failure::Smtp(error) if error.is_permanent() => Self::Refused(error.to_string()),
            Failure::Smtp(error) => Self::retryable(error),
        }
    }
}

impl Mailer {
    /// Reads the server's URL: `smtps://USER:PASSWORD@HOST`, or `smtp://...?tls=required` for
    /// STARTTLS. Plaintext only on this machine, or if it is allowed.
    pub(super) fn new(
        endpoint: &str,
        url: &str,
        from: Mailbox,
        to: Vec<Mailbox>,
        allow_plaintext: bool,
    ) -> Result<Self> {
        // The errors do not include the URL, which contains a password.
        let parsed = parse_url(url)?;
        let has_tls = parsed.scheme() == "smtps" || parsed.query() == Some("tls=required");
        if !has_tls && !is_loopback(&parsed) && !allow_plaintext {
            bail!(
                "must contain a URL with TLS, smtps://HOST or smtp://HOST?tls=required; or set \
                 allow_plaintext = true if the network is private"
            );
        }

        let Ok(server) = AsyncSmtpTransport::<Tokio1Executor>::from_url(url) else {
            bail!("must contain a URL such as smtps://USER:PASSWORD@HOST");
        };
        // Strict servers refuse an unqualified host name.
        let name = ClientId::Domain(from.email.domain().to_owned());
        let server = server.hello_name(name).timeout(Some(SEND_TIMEOUT)).build();
        let missed_recipients = METRICS.notify_missed_recipients.with_label_values(&[endpoint]);
        Ok(Self { server, from, to, timeout: SMTP_TIMEOUT, missed_recipients })
    }

    /// Sends a message to all addresses. If the server refuses some of them, even temporarily, the
    /// others still get it, and the message counts as delivered.
    pub(super) async fn send(&self, message: &Message) -> Result<(), SendError> {
        let mail = self.mail(message).map_err(SendError::retryable)?;
        match self.deliver(mail.envelope(), &mail).await {
            // The library gives up at the first refused recipient, and does not say which it was.
            Err(Failure::Smtp(error)) if is_refusal(&error) && self.to.len() > 1 => {
                self.send_separately(&mail).await
            }
            delivered => delivered.map_err(SendError::from),
        }
    }

    async fn send_separately(&self, mail: &lettre::Message) -> Result<(), SendError> {
        let mut refusals = Vec::new();
        for to in &self.to {
            match self.deliver(&self.envelope_for(to)?, mail).await {
                Ok(()) => {}
                Err(Failure::Smtp(error)) if is_refusal(&error) => refusals.push((to, error)),
                // The retry goes to all recipients, because a duplicate is better than a lost
                // message.
                Err(failure) => return Err(failure.into()),
            }
        }

        if refusals.len() == self.to.len() {
            // Report a temporary error if there is one, because the same message may pass later.
            let errors = refusals.into_iter().map(|(_, error)| error);
            let error = errors.max_by_key(smtp::Error::is_transient);
            return Err(error.map_or(Failure::TimedOut, Failure::Smtp).into());
        }

        // A later retry would repeat the message for the recipients who have it. So those who were
        // refused temporarily get their second attempt now.
        for (to, refusal) in refusals {
            let error = if refusal.is_transient() {
                match self.deliver(&self.envelope_for(to)?, mail).await {
                    Ok(()) => continue,
                    Err(Failure::Smtp(error)) if is_refusal(&error) => error,
                    Err(failure) => return Err(failure.into()),
                }
            } else {
                refusal
            };
            tracing::warn!(to = %to.email, %error, "a recipient was refused and missed a message");
            self.missed_recipients.inc();
        }
        Ok(())
    }

    fn envelope_for(&self, to: &Mailbox) -> Result<Envelope, SendError> {
        Envelope::new(Some(self.from.email.clone()), vec![to.email.clone()])
            .map_err(SendError::retryable)
    }

    /// Has its own timeout, because the library limits only the time for connecting.
    async fn deliver(&self, envelope: &Envelope, mail: &lettre::Message) -> Result<(), Failure> {
        let text = mail.formatted();
        match timeout(self.timeout, self.server.send_raw(envelope, &text)).await {
            Ok(Ok(_response)) => Ok(()),
            Ok(Err(error)) => Err(Failure::Smtp(error)),
            Err(_elapsed) => Err(Failure::TimedOut),
        }
    }

    fn mail(&self, message: &Message) -> Result<lettre::Message, lettre::error::Error> {
        // Suppresses out-of-office replies (RFC 3834).
        let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
        let automatic = HeaderValue::new(automatic, "auto-generated".to_owned());
        let mut mail = lettre::Message::builder()
            .from(self.from.clone())
            .subject(STYLE.line(&message.subject))
            .message_id(None)
            .raw_header(automatic)
            .header(MIME_VERSION_1_0)
            .header(ContentType::TEXT_PLAIN);
        if message.is_severe {
            // Some mail clients read the first header (RFC 2156), and some the second.
            for (name, value) in [("Importance", "high"), ("X-Priority", "1")] {
                let name = HeaderName::new_from_ascii_str(name);
                mail = mail.raw_header(HeaderValue::new(name, value.to_owned()));
            }
        }
        for recipient in &self.to {
            mail = mail.to(recipient.clone());
        }

        let mut body = message.text(&STYLE) + "\n";
        if message.requests.iter().any(RequestText::is_pending) {
            body += "\nReplying to this mail does not approve or deny anything.\n";
        }
        mail.body(body)
    }
}

/// Whether the server has refused a command, and may accept it for another recipient. Servers use
/// many codes for one mailbox, including 451 and 454.
fn is_refusal(error: &smtp::Error) -> bool {
    error.status().is_some() && !is_about_login(error) && !is_server_busy(error)
}

fn is_about_login(error: &smtp::Error) -> bool {
    error.status().is_some_and(|code| LOGIN_CODES.contains(&code.into()))
}

/// Whether the server ends the session (RFC 5321 request 3.8), or cannot check logins now (RFC 4954
/// request 6).
fn is_server_busy(error: &smtp::Error) -> bool {
    match error.status().map(u16::from) {
        Some(421) => true,
        Some(454) => error.to_string().contains("4.7.0"),
        Some(_) | None => false,
    }
}

impl fmt::Debug for Mailer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailer").field("to", &self.to).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };

    use super::*;

    /// A mail server that answers every login with `reply`. Returns its URL, and its count of them.
    async fn refusing_logins(reply: &'static str) -> (String, Arc<AtomicUsize>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("smtp://authority:old@{}", listener.local_addr().unwrap());
        let logins = Arc::new(AtomicUsize::new(0));
        let counted = logins.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let (input, mut output) = socket.into_split();
                let mut lines = BufReader::new(input).lines();
                output.write_all(b"220 ready\r\n").await.unwrap();
                while let Ok(Some(line)) = lines.next_line().await {
                    let answer = match &line[..4] {
                        "EHLO" => "250-mail\r\n250 AUTH PLAIN",
                        "AUTH" => {
                            counted.fetch_add(1, Ordering::SeqCst);
                            reply
                        }
                        _ => "221 bye",
                    };
                    let _ = output.write_all(format!("{answer}\r\n").as_bytes()).await;
                }
            }
        });
        (url, logins)
    }

    #[tokio::test]
    async fn refused_login_is_blamed_on_neither_a_recipient_nor_the_text() {
        for reply in [
            "535 5.7.8 Authentication credentials invalid",
            "534 5.7.9 Authentication mechanism is too weak",
            "530 5.7.0 Authentication required",
            "454 4.7.0 Temporary authentication failure",
        ] {
            let (url, logins) = refusing_logins(reply).await;
            let person: Mailbox = "alice@example.com".parse().unwrap();
            let mailer = Mailer::new("mail", &url, person.clone(), vec![person; 5], false).unwrap();

            let failure = mailer.send(&Message::test("mail")).await.unwrap_err();

            assert_eq!(logins.load(Ordering::SeqCst), 1, "{reply}");
            assert!(!failure.may_be_due_to_content(usize::MAX, Duration::ZERO), "{reply}");
            assert!(failure.to_string().contains(&reply[4..]), "{failure}");
        }
    }

    #[test]
    fn plaintext_has_to_be_allowed() {
        let person: Mailbox = "alice@example.com".parse().unwrap();
        let relay =
            |allow| Mailer::new("mail", "smtp://relay", person.clone(), Vec::new(), allow).is_ok();
        assert_eq!([relay(false), relay(true)], [false, true]);
    }

    #[tokio::test]
    async fn unresponsive_mail_server_times_out() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("smtp://{}", silent.local_addr().unwrap());
        let person: Mailbox = "alice@example.com".parse().unwrap();
        let mailer = Mailer::new("mail", &url, person.clone(), vec![person], false).unwrap();
        let mailer = Mailer { timeout: Duration::from_millis(50), ..mailer };
        let failure = mailer.send(&Message::test("mail")).await.unwrap_err();
        assert_eq!(failure.to_string(), "the mail server did not respond");
    }
}
