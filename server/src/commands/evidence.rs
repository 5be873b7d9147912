//! `receipt`, `audit` and `key`: proofs of events.

use std::{
    fs,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, Error, Result, anyhow, bail};
use approval_api::{
    escape::Sentence,
    names::{Action, Namespace},
    text_file,
};
use approval_command::files::{self, write_private};
use approval_display::record::parse_time;
use approval_evidence::{
    VerifyError,
    checkpoint::Checkpoint,
    note::{PrivateKey, PublicKey},
    origin,
    passkey::{PasskeyList, Requirements},
    receipt::Receipt,
};
use approval_inbox::auth::passkeys::public_keys;
use approval_store::{
    Store,
    evidence::{proofs::Auditor, trees::Tree},
};
use jiff::Timestamp;
use uuid::Uuid;

use crate::{
    commands::{
        files::read_policy,
        open_store::{open_store, start_existing},
        output,
    },
    config::Config,
};

/// Arguments of `receipt`.
#[derive(clap::Args)]
pub(super) struct ReceiptArgs {
    /// The full id of the approval or budget use, as in `approvalctl list --output csv`.
    id: Uuid,
    /// The namespace of the approval.
    #[arg(long, default_value = "default", value_parser = |name: &str| Namespace::parse(name))]
    namespace: Namespace,
    /// The file to write [default: receipt-ID.json]
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// Arguments of `audit`.
#[derive(clap::Args)]
pub(super) struct AuditArgs {
    /// Check only this namespace.
    #[arg(long, value_parser = |name: &str| Namespace::parse(name))]
    namespace: Option<Namespace>,
    /// A trusted public key; can be repeated [default: the server's key]
    #[arg(long = "key", value_name = "KEY", value_parser = PublicKey::parse)]
    keys: Vec<PublicKey>,
    /// An older receipt or checkpoint, which the log must extend; can be repeated.
    #[arg(long, value_name = "FILE")]
    seen: Vec<PathBuf>,
    /// The passkeys to trust, from `passkeys list --export` [default: those in the database]
    #[arg(long, value_name = "FILE")]
    passkeys: Option<PathBuf>,
    /// Require signatures and known budgets only from this date on, for an action whose `confirm`
    /// or budgets changed then, or for all; can be repeated.
    #[arg(long, value_name = "[ACTION=]DATE", value_parser = parse_since)]
    signed_since: Vec<(Option<Action>, Timestamp)>,
}

fn parse_since(text: &str) -> Result<(Option<Action>, Timestamp), String> {
    match text.split_once('=') {
        Some((action, date)) => Ok((
            Some(Action::parse(action).map_err(|error| error.to_string())?),
            parse_time(date).map_err(|error| error.to_string())?,
        )),
        None => Ok((None, parse_time(text).map_err(|error| error.to_string())?)),
    }
}

/// Exit codes. If the logs of an audit have different outcomes, the first in this order wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AuditOutcome {
    Altered = 1,
    CannotVerify = 2,
    VerifiedWithLimits = 3,
    Verified = 4,
}

impl From<AuditOutcome> for ExitCode {
    fn from(outcome: AuditOutcome) -> Self {
        match outcome {
            AuditOutcome::Verified => Self::SUCCESS,
            other => Self::from(other as u8),
        }
    }
}

impl From<&VerifyError> for AuditOutcome {
    fn from(error: &VerifyError) -> Self {
        match error {
            VerifyError::Altered(_) | VerifyError::Unconfirmed(_) => Self::Altered,
            VerifyError::CannotVerify(_) => Self::CannotVerify,
        }
    }
}

/// Prints an error that kept something from being verified.
pub(super) fn cannot_verify(error: &anyhow::Error) -> ExitCode {
    eprintln!("cannot verify: {}", Sentence(&format!("{error:#}")));
    AuditOutcome::CannotVerify.into()
}

pub(super) async fn receipt(arguments: ReceiptArgs, config: &Path) -> Result<()> {
    let ReceiptArgs { id, namespace, output } = arguments;
    let config = Config::load(config).map_err(|why| anyhow!(why))?;
    let _database = start_existing(&config).await?;
    let store = open_store(&config)?;
    store.check_row_security().await?;

    let trees = store.trees(Some(&namespace)).await?;
    let tree = trees
        .first()
        .with_context(|| format!("the namespace {namespace} has no events; check --namespace"))?;
    let Some(receipt) = store.receipt(tree, id, None).await? else {
        let deleted_until = store.log(&namespace).await?.floor_time;
        if let Some(approval) = store.approval(&namespace, id).await?
            && deleted_until.is_some_and(|time| approval.request.create_time <= time)
        {
            bail!(
                "retention has deleted the first events of {id}, and a receipt needs all of them"
            );
        }
        bail!(
            "{id} has no signed events in the namespace {namespace}: it is unknown, less than two \
             seconds old, older than `retention.events`, or from a time without `[evidence]`"
        );
    };

    let file = output.unwrap_or_else(|| PathBuf::from(format!("receipt-{id}.json")));
    fs::write(&file, receipt.text()?)
        .with_context(|| format!("cannot write {}", file.display()))?;
    print_line!("wrote {}", file.display());
    Ok(())
}

/// Checks logs against their checkpoints.
pub(super) async fn audit(arguments: AuditArgs, config: &Path) -> ExitCode {
    audit_all(arguments, config).await.map_or_else(|error| cannot_verify(&error), ExitCode::from)
}

async fn audit_all(arguments: AuditArgs, config: &Path) -> Result<AuditOutcome> {
    let AuditArgs { namespace, mut keys, seen, passkeys, signed_since } = arguments;
    let config = Config::load(config).map_err(|why| anyhow!(why))?;
    if keys.is_empty() {
        let evidence = config.evidence.as_ref().context("pass a public key with --key")?;
        keys.push(evidence.private_key().map_err(Error::msg)?.public().clone());
    }
    let seen = seen
        .iter()
        .map(|file| read_checkpoint(file, &keys))
        .collect::<Result<Vec<Checkpoint>>>()?;
    let passkeys = passkeys.as_deref().map(read_passkeys).transpose()?;
    let requirements = requirements(&config, signed_since)?;

    let _database = start_existing(&config).await?;
    let store = open_store(&config)?;
    store.check_row_security().await?;
    let trees = store.trees(namespace.as_ref()).await?;
    let auditor = Auditor::new(&store);

    let mut worst = None;
    let mut of_other_histories = seen.clone();
    // A log whose events are all gone still has its checkpoint.
    for tree in trees.iter().filter(|tree| tree.newest > 0 || tree.signed.is_some()) {
        of_other_histories.retain(|checkpoint| !belongs_to(checkpoint, tree, &keys));
        let checkpoints: Vec<Checkpoint> =
            seen.iter().filter(|checkpoint| belongs_to(checkpoint, tree, &keys)).cloned().collect();

        // Read for each log, because somebody may have registered a key during the last one.
        let passkeys = match &passkeys {
            Some(passkeys) => passkeys.clone(),
            None => public_keys(&store.logins()).await?,
        };
        let required = Requirements { passkeys, ..requirements.clone() };
        let audited = audit_log(&store, &auditor, tree, &keys, checkpoints, required).await;
        let outcome = print_outcome(&tree.namespace, audited);
        worst = worst.min(Some(outcome)).or(Some(outcome));
    }

    for checkpoint in &of_other_histories {
        let checked = check_other_history(&store, &auditor, namespace.as_ref(), checkpoint).await;
        let checked = checked.unwrap_or_else(|why| Err(VerifyError::CannotVerify(why.to_string())));
        if let Err(error) = checked {
            print_line!("{}", Sentence(&error.to_string()));
            let outcome = AuditOutcome::from(&error);
            worst = worst.min(Some(outcome)).or(Some(outcome));
        }
    }
    worst.context("there are no events")
}

fn print_outcome(
    namespace: &Namespace,
    audited: Result<Result<(String, AuditOutcome), VerifyError>>,
) -> AuditOutcome {
    match audited {
        // Continue, because another log may have been altered, which is more serious.
        Err(error) => {
            print_line!("{namespace}: cannot verify: {}", Sentence(&format!("{error:#}")));
            AuditOutcome::CannotVerify
        }
        Ok(Ok((counts, outcome))) => {
            print_line!("{namespace}: {counts}");
            outcome
        }
        Ok(Err(error)) => {
            print_line!("{namespace}: {}", Sentence(&error.to_string()));
            AuditOutcome::from(&error)
        }
    }
}

/// Whether the checkpoint names this log, in its current history.
fn belongs_to(checkpoint: &Checkpoint, tree: &Tree, keys: &[PublicKey]) -> bool {
    let mut names = keys.iter().map(|key| origin(key.name(), tree.namespace.as_str(), tree.epoch));
    names.any(|name| name == checkpoint.origin)
}

/// Which verdicts need a signature, according to the files and not the database.
fn requirements(config: &Config, since: Vec<(Option<Action>, Timestamp)>) -> Result<Requirements> {
    let policy = read_policy(&config.policy.file)?;
    let has_passkeys = config.inbox.as_ref().is_some_and(|inbox| inbox.has_passkeys());
    Ok(Requirements {
        passkeys: PasskeyList::default(),
        confirms: policy.confirmations(),
        budgets: policy.budget_names(),
        since: since.into_iter().collect(),
        other_logins: has_passkeys.then(|| config.auth.jwt.keys().cloned().collect()),
    })
}

fn read_passkeys(file: &Path) -> Result<PasskeyList> {
    Ok(files::read(file, |text| PasskeyList::parse(text).map_err(|why| vec![why]))?)
}

/// Checks a checkpoint that belongs to no current history. A restore or a move starts a new history
/// with the same events, so the namespace's tree must still have that root at that size.
async fn check_other_history(
    store: &Store,
    auditor: &Auditor,
    audited: Option<&Namespace>,
    checkpoint: &Checkpoint,
) -> Result<std::result::Result<(), VerifyError>> {
    let Checkpoint { origin, size, .. } = checkpoint;
    let (name, epoch) = checkpoint.history().with_context(|| format!("{origin} names no log"))?;
    let namespace = Namespace::parse(name).map_err(|why| anyhow!("{origin}: {why}"))?;
    if audited.is_some_and(|audited| *audited != namespace) {
        bail!("--seen has a checkpoint of the namespace {name}, which --namespace excludes");
    }
    let trees = store.trees(Some(&namespace)).await?;
    if let Some(tree) = trees.first().filter(|tree| tree.newest.cast_unsigned() >= *size) {
        if tree.signed_size().cast_unsigned() < *size {
            bail!("no server has signed revision {size} of {name} yet");
        }
        if auditor.extends_earlier_history(tree, epoch, checkpoint).await? {
            return Ok(Ok(()));
        }
    }
    let mut why =
        format!("the database's history differs from the log {origin} up to revision {size}");
    for revision in store.restored_revisions(name).await? {
        why += &format!("; the database records a restore at revision {revision}");
    }
    Ok(Err(VerifyError::Altered(why)))
}

/// Audits one log. It must be consistent with the checkpoints that were seen earlier.
async fn audit_log(
    store: &Store,
    auditor: &Auditor,
    tree: &Tree,
    keys: &[PublicKey],
    mut checkpoints: Vec<Checkpoint>,
    requirements: Requirements,
) -> Result<std::result::Result<(String, AuditOutcome), VerifyError>> {
    // Auditing the previous logs can take a long time, and servers sign new checkpoints meanwhile.
    let trees = store.trees(Some(&tree.namespace)).await?;
    let latest = trees.first().unwrap_or(tree);
    let Some((_, note)) = &latest.signed else {
        return Ok(Err(VerifyError::CannotVerify("the log has no checkpoint".to_owned())));
    };
    match Checkpoint::verify(note, keys) {
        Ok(checkpoint) if belongs_to(&checkpoint, tree, keys) => checkpoints.insert(0, checkpoint),
        Ok(_) => {
            return Ok(Err(VerifyError::Altered(
                "the checkpoint belongs to another log".to_owned(),
            )));
        }
        Err(error) => return Ok(Err(error)),
    }

    let counts = auditor.audit(latest, &checkpoints, requirements).await?;
    Ok(counts.map(|counts| {
        let outcome = if counts.is_complete() {
            AuditOutcome::Verified
        } else {
            AuditOutcome::VerifiedWithLimits
        };
        (counts.to_string(), outcome)
    }))
}

/// Reads the checkpoint from a file that contains a receipt or a bare checkpoint.
fn read_checkpoint(file: &Path, keys: &[PublicKey]) -> Result<Checkpoint> {
    let text = text_file::read(file).with_context(|| file.display().to_string())?;
    let checkpoint = if text.starts_with('{') {
        Receipt::check(&text, keys, None).map(|checked| checked.checkpoint)
    } else {
        Checkpoint::verify(&text, keys)
    };
    checkpoint.with_context(|| file.display().to_string())
}

/// Generates a key pair. Writes the private key to a file and prints the public key.
pub(super) fn new_key(name: &str, file: &Path) -> Result<()> {
    if file.exists() {
        bail!("{} already exists; refusing to overwrite a key", file.display());
    }
    let (key, text) = random_key(name)?;
    write_private(file, &text).with_context(|| format!("cannot write {}", file.display()))?;
    // Some verifiers refuse a file with a final newline.
    let end = if io::stdout().is_terminal() { "\n" } else { "" };
    output::print(format_args!("{}{end}", key.public()));
    Ok(())
}

/// A new key, and the content of its file.
pub(super) fn random_key(name: &str) -> Result<(PrivateKey, String)> {
    let mut seed = [0; 32];
    aws_lc_rs::rand::fill(&mut seed).context("cannot generate random numbers")?;
    PrivateKey::new(name, &seed).map_err(|why| anyhow!(why))
}
