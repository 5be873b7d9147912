//! Makes a restored database safe to use, for `restore` and `migrate --new-history`.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow, bail};
use approval_api::{escape::quoted, names::Namespace, selector::Selector};
use approval_command::files;
use approval_engine::{
    auth::{
        PASSKEYS,
        tokens::{AUTHENTICATOR, Tokens},
    },
    background::checkpoint_file,
    executor::Executor,
};
use approval_store::{
    Store, client::pooler::SessionMode, passkeys::PasskeyState, schema::forgeries::ChangedRow,
};
use jiff::Timestamp;

use self::repeat_removals::repeat_removals;
use super::{
    files::read_policy,
    owner_stops,
    removals::{self, RemovalRecord},
};
use crate::config::Config;

mod repeat_removals;

const TIME_FORMAT: &str = "%F %T UTC";

/// A new history takes a session-level lock.
pub(super) async fn refuse_pooler(store: &Store) -> Result<()> {
    if store.session_mode().await? != SessionMode::Dedicated {
        bail!("this command needs a database.url that bypasses the pooler");
    }
    Ok(())
}

/// Makes a restored database safe to use, and prints who has access. `backup_time` is `None`
/// after a restore with PostgreSQL's own tools.
pub(super) async fn begin_histories(
    config: &Config,
    store: &Store,
    backup_time: Option<Timestamp>,
) -> Result<()> {
    refuse_pooler(store).await?;
    let signed = signed_namespaces(config)?;
    let removals = removals::read(&config.database.removals_file)?;
    let to_stop = &known_namespaces(config, store).await? | &signed;

    let begun = store.begin_new_history().await?;
    for stop in begun.replace_unreadable_stops().await? {
        warn_of(&stop, "was an unreadable stop, and was replaced by a stop of everything");
    }
    for stop in begun.redate_stops().await? {
        warn_of(&stop, "was a stop in the future, and is now dated today");
    }

    // A server refuses to start if a log that it has signed is missing, and the backup may be
    // older than the namespace. A forged log may lack its lock.
    begun.store.create_logs(&to_stop).await?;
    let executor = Executor::new(begun.store.clone());
    let cancelled = executor.begin_histories(&store.namespaces().await?).await?;
    print_line!("Started a new history in every namespace; open approvals cancelled: {cancelled}");

    // Do this while servers still refuse to start, so that no call runs before the stops are
    // active.
    owner_stops::stop_after_restore(&begun.store, to_stop).await?;
    for approval in begun.cancel_remaining().await? {
        warn_of(&approval, "could not be cancelled normally, and was cancelled without an event");
    }
    for used in begun.end_postdated_keys().await? {
        warn_of(&used, "is dated in the future, so its idempotency key was ended");
    }

    let backup_time = backup_time.or(store.last_restored_event_time().await?);
    let mut warnings = repeat_removals(config, &begun.store, &removals, backup_time).await?;
    warnings.extend(missing_checkpoint_file(config));
    begun.store.end_restored_logins().await?;
    begun.end().await?;

    print_backup_time(config, backup_time, &removals);
    if let Err(error) = print_access(config, store).await {
        eprintln!("warning: cannot list who has access: {error:#}");
    }

    print_line!("{}", owner_stops::list(&store.active_stops().await?));
    print_next_steps();
    for warning in warnings {
        eprintln!("warning: {warning}");
    }
    Ok(())
}

fn print_next_steps() {
    print_line!("A namespace that was first used after the backup may not be stopped.");
    print_line!(
        "The tree of workspaces is as old as the backup, so former approvers may decide again. \
         Send the current tree before you resume or let backends ask."
    );
    print_line!(
        "Each budget counts as used up for one window, or until `migrate --release-budgets`."
    );
    print_line!(
        "Start the servers, and repeat the lost stops before you send the tree, so that they \
         follow moved workspaces. Then end the restore's stops with:"
    );
    print_line!("  approval-authority force-resume --restore --reason \"the restore is complete\"");
}

/// Prints at once, because another attempt would not find the row again.
fn warn_of(ChangedRow { namespace, id }: &ChangedRow, what: &str) {
    eprintln!("warning: {id} in the namespace {} {what}; it may be forged", quoted(namespace));
}

fn print_backup_time(config: &Config, backup_time: Option<Timestamp>, records: &[RemovalRecord]) {
    match backup_time.map(|time| time.strftime(TIME_FORMAT)) {
        Some(time) => {
            print_line!("The backup ends at {time}. Later stops, denials and runs are lost.")
        }
        None => print_line!("The backup has no events. All stops, denials and runs are lost."),
    }

    let file = config.database.removals_file.display();
    let gap = match records.first().zip(records.last()) {
        None => "is missing".to_owned(),
        Some((first, _)) if is_after_backup(first.time, backup_time) => {
            format!("begins only at {}", first.time.strftime(TIME_FORMAT))
        }
        Some((_, last)) => {
            let end = last.time.strftime(TIME_FORMAT);
            return print_line!(
                "Applied the removals and erasures in {file}, which ends at {end}. Repeat any later ones."
            );
        }
    };
    print_line!(
        "{file} {gap}, so removals and erasures after the backup may be undone. If you have a \
         complete copy, put it there and run `migrate --new-history`."
    );
}

fn is_after_backup(start: Timestamp, backup_time: Option<Timestamp>) -> bool {
    // An archive has its time in whole seconds.
    backup_time.is_none_or(|time| time.as_second() < start.as_second())
}

/// Lists the principals that have a role and a credential, and the groups that have a role.
async fn print_access(config: &Config, store: &Store) -> Result<()> {
    let policy = read_policy(&config.policy.file)?;
    // The Helm chart's migration has an empty policy and no tokens file.
    if policy.bindings().is_empty() {
        return Ok(());
    }

    let tokens = match &config.auth.tokens {
        Some(tokens) => files::read(&tokens.file, Tokens::parse)?,
        None => Tokens::default(),
    };
    let mut keys = store.logins().passkeys(None).await?;
    keys.retain(|key| key.state == PasskeyState::Registered);
    let mut principals = policy.named_roles();
    for holder in tokens.holders() {
        principals.entry(holder).or_default();
    }

    print_line!("Who has access now:");
    for (principal, roles) in principals {
        let own_keys: Vec<_> = keys.iter().filter(|key| key.principal == *principal).collect();
        let has_credential = match principal.authenticator() {
            PASSKEYS => !own_keys.is_empty(),
            AUTHENTICATOR => tokens.has(principal),
            _ => true,
        };
        if !has_credential {
            continue;
        }

        match roles.iter().map(|role| role.as_str()).collect::<Vec<_>>().join(", ").as_str() {
            "" => print_line!("  {principal}: only the roles of its groups"),
            roles => print_line!("  {principal}: {roles}"),
        }
        for key in own_keys {
            print_line!("    passkey {} {}", key.id, quoted(&key.name));
        }
    }

    for binding in policy.bindings() {
        for group in binding.group_names() {
            print_line!("  members of {group}: {}", binding.role.as_str());
        }
    }
    Ok(())
}

fn signed_namespaces(config: &Config) -> Result<BTreeSet<Namespace>> {
    let Some(evidence) = &config.evidence else { return Ok(BTreeSet::new()) };
    let file = evidence.checkpoint_file();
    checkpoint_file::namespaces_in(&file).map_err(|why| anyhow!("{} {why}", file.display()))
}

/// The warning for a command that cannot know which namespaces the servers have signed.
fn missing_checkpoint_file(config: &Config) -> Option<String> {
    let file = config.evidence.as_ref()?.checkpoint_file();
    if file.exists() {
        return None;
    }
    Some(format!(
        "{} is missing, so servers may refuse to start if a namespace is newer than the backup; \
         set evidence.checkpoint_file to the servers' file, and run `migrate --new-history`",
        file.display()
    ))
}

/// The namespaces in the database, those that the policy names, and the default one. The database
/// alone is not enough: a namespace may have had no events at the time of the backup.
async fn known_namespaces(config: &Config, store: &Store) -> Result<BTreeSet<Namespace>> {
    let mut namespaces = BTreeSet::from([Namespace::default_namespace()]);
    namespaces.extend(store.namespaces().await?);
    for binding in read_policy(&config.policy.file)?.bindings() {
        if let Selector::Some(named) = &binding.namespaces {
            namespaces.extend(named.iter().cloned());
        }
    }
    Ok(namespaces)
}
