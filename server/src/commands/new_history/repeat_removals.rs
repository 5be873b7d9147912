//! Applies the record of removals to a restored database and to the restored files.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use approval_api::{escape::quoted, names::Principal};
use approval_command::files::named_by;
use approval_store::{Store, StoreError, erase::NotErased, passkeys::PasskeyState};
use jiff::Timestamp;
use toml_edit::Table;

use crate::{
    commands::{
        edit::{Edit, apply, toml_text},
        erase::stop_and_erase,
        init::names::random_topic,
        person::policy,
        removals::{Removal, RemovalRecord},
    },
    config::Config,
};

/// Removes the recorded credentials and data again, wherever the backup has brought them back.
///
/// Returns a warning for each erasure that damaged data has prevented. Failing instead would let
/// one tenant keep all others down.
pub(super) async fn repeat_removals(
    config: &Config,
    store: &Store,
    records: &[RemovalRecord],
    backup_time: Option<Timestamp>,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for RemovalRecord { removal, time } in records {
        match removal {
            Removal::Passkey { id } => {
                if let Some(key) = store.logins().passkey(*id).await?
                    && key.state != PasskeyState::Removed
                {
                    store.remove_passkeys(&[*id]).await?;
                    print_line!("Removed the passkey {id} of {} again.", key.principal.subject());
                }
            }
            Removal::Erasure { namespace, id } => match store.erase(namespace, *id).await {
                Ok(Ok(())) => print_line!("Erased {id} again."),
                Ok(Err(NotErased::InForce | NotErased::RecentlyLifted)) => print_line!(
                    "{id} is not erased, because its denial is active again. After its cooldown, \
                     run `erase {id} --namespace {namespace}`."
                ),
                Ok(Err(NotErased::StopInForce)) => print_line!(
                    "The stop {id} is not erased, because it is in force again. Ten minutes after \
                     it is resumed, run `erase {id} --namespace {namespace}`."
                ),
                Ok(Err(NotErased::Missing | NotErased::Already)) => {}
                Err(failure) => {
                    let Some(why) = damage(&failure) else { return Err(failure.into()) };
                    warnings.push(format!(
                        "the names, reasons and context of {id} remain readable: {why}. Repair \
                         the data, and then run \
                         `approval-authority erase {id} --namespace {namespace}`."
                    ));
                }
            },
            Removal::Namespace { namespace } => match stop_and_erase(store, namespace).await {
                Ok(()) => print_line!("Erased the namespace {namespace} again."),
                Err(error) => {
                    let Some(why) = error.downcast_ref().and_then(damage) else {
                        return Err(error);
                    };
                    warnings.push(format!(
                        "the namespace {namespace} is stopped permanently, but some or all of its \
                         names, reasons and contexts remain readable: {why}. Repair the data, and \
                         then run `approval-authority erase --namespace {namespace} --all`."
                    ));
                }
            },
            // Unlike a credential, a login can have been given its roles back before the backup.
            Removal::Login { principal } if Some(*time) >= backup_time => {
                remove_login(config, principal)?
            }
            Removal::Start
            | Removal::LostTopic { .. }
            | Removal::Token { .. }
            | Removal::Topic { .. }
            | Removal::Login { .. } => {}
        }
    }

    remove_tokens_and_topics(config, records)?;
    Ok(warnings)
}

fn remove_tokens_and_topics(config: &Config, records: &[RemovalRecord]) -> Result<()> {
    // A job that only migrates need not have the server's files.
    if let Some(tokens) = config.auth.tokens.as_ref().filter(|tokens| tokens.file.is_file()) {
        remove_entries(&tokens.file, "tokens", "subject", Removal::of_token, records)?;
    }
    let topics_files = config.notify.iter().filter_map(|endpoint| endpoint.topics_file.as_ref());
    for file in topics_files.filter(|file| file.exists()) {
        remove_entries(file, "topics", "person", Removal::of_topic, records)?;
        replace_lost_topics(file, records)?;
    }
    Ok(())
}

/// Describes a failure that stored data has caused, and that would recur on every attempt.
fn damage(failure: &StoreError) -> Option<String> {
    match failure {
        StoreError::Corrupt(why) => Some(why.clone()),
        StoreError::NeedsNewerVersion { .. } => Some(failure.to_string()),
        _ => None,
    }
}

/// Removes the recorded `[[key]]` tables from a file. `owner_key` names the owner of each.
fn remove_entries(
    file: &Path,
    key: &str,
    owner_key: &str,
    identify: fn(&Table) -> Removal,
    records: &[RemovalRecord],
) -> Result<()> {
    let edit = Edit::new(file, |text| {
        toml_text::remove_tables(text, key, |entry| {
            let removal = identify(entry);
            let is_removed = records.iter().any(|record| record.removal == removal);
            if is_removed {
                let owner = quoted(toml_text::string(entry, owner_key));
                print_line!("Removing the old entry of {owner} from the {key} again.");
            }
            is_removed
        })
    });
    apply(vec![edit?])
}

/// Gives each person whose phone was lost another topic. The record does not know their latest one.
fn replace_lost_topics(file: &Path, records: &[RemovalRecord]) -> Result<()> {
    let edit = Edit::new(file, |text| {
        let mut edited = text.to_owned();
        for entry in
            toml_text::tables(toml_text::parse(text)?.as_table(), "topics").into_iter().rev()
        {
            let lost = Removal::of_lost_topic(entry);
            if records.iter().any(|record| record.removal == lost) {
                let span = entry["topic"].span().context("a topic has no position")?;
                edited.replace_range(span, &format!("\"{}\"", random_topic()));
                let person = quoted(toml_text::string(entry, "person"));
                print_line!("Send {person} their new topic, which is in {}.", file.display());
            }
        }
        Ok(edited)
    });
    apply(vec![edit?])
}

/// Takes the roles of a login away, and distrusts it.
fn remove_login(config: &Config, login: &Principal) -> Result<()> {
    let file = &config.policy.file;
    let read = named_by(file);
    let edit = Edit::new(file, |text| {
        let mut text = policy::without_bindings(text, &[login.as_str()])?;
        if !policy::parse(&text, &read)?.people().is_distrusted(login) {
            text = toml_text::distrust(&text, login.as_str())?;
        }
        let has_roles = policy::parse(&text, &read)?.named_roles().contains_key(login);
        ensure!(!has_roles, "its bindings must be written as [[bindings]] tables");
        Ok(text)
    });
    apply(vec![edit.with_context(|| {
        format!(
            "{login} was removed after the backup; remove it from the policy, or delete its line \
             from {}",
            config.database.removals_file.display()
        )
    })?])
}
