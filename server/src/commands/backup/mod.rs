//! `backup` and `restore`: the database, the configuration and the keys in one file.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, bail};
use approval_api::{digest::sha256_hex, text_file};
use approval_command::files::path_beside;
use approval_policy::file::named_files;
use approval_store::{postgres::PrivateDatabase, schema::MigrationState};

use self::{
    archive::{Archive, SavedFile},
    dump::Programs,
};
use super::{
    init::templates::{CADDYFILE, TOKEN_EXTENSION},
    migrate::explain_denied,
    open_store::{OwnerStore, start_existing},
    removals::{self, Removal},
};
use crate::config::Config;

mod archive;
mod dump;
mod existing_files;
pub(super) mod restore;

/// Receipts from before a rotation need the old public keys, so a backup saves all such files.
const PUBLIC_KEY_EXTENSION: &str = "pub";

/// Arguments of `backup`.
#[derive(clap::Args)]
pub(super) struct BackupArgs {
    /// The archive to write, a .tar.gz. An existing one is replaced only by a complete backup.
    file: PathBuf,
}

pub(super) async fn run(arguments: BackupArgs, config: &Path) -> Result<()> {
    let BackupArgs { file } = arguments;
    let saved = back_up(&file, config).await.map_err(explain_denied);
    let saved = saved.with_context(|| format!("the backup to {} failed", file.display()))?;
    print_line!("Wrote {} with the database and {}.", file.display(), list(&saved));
    Ok(())
}

/// Returns the paths of the files that it has saved.
async fn back_up(file: &Path, config_file: &Path) -> Result<Vec<PathBuf>> {
    let config = Config::load(config_file).map_err(|why| anyhow!(why))?;
    let dir = directory_of(config_file)?;
    let files = installation_files(&config, config_file, &dir)?;
    let paths: Vec<PathBuf> = files.iter().map(|saved| saved.path.clone()).collect();

    // A symbolic link stays, and its target is replaced.
    let target = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    let target_dir = directory_of(&target)?;
    let real_dir = fs::canonicalize(&target_dir).with_context(|| cannot_write(&target_dir))?;
    // There it could replace a file of PostgreSQL, and would be lost with the database.
    let is_in_database = config.database.data_dir.as_ref().is_some_and(|data_dir| {
        fs::canonicalize(data_dir).is_ok_and(|data_dir| real_dir.starts_with(data_dir))
    });
    let is_own_file = paths.iter().any(|path| resolves_to(&dir.join(path), &target))
        || resolves_to(&std::path::absolute(&config.database.removals_file)?, &target);
    if target.exists() && !target.is_file() || is_own_file || is_in_database {
        bail!("it is not a regular file, or belongs to the installation; choose another name");
    }

    let owner = OwnerStore::new(&config, start_existing(&config).await?)?;
    if owner.store.migrations().await?.iter().all(|it| it.state == MigrationState::Missing) {
        bail!("the database has no schema");
    }
    if owner.store.has_unfinished_history().await? {
        bail!("a restore is unfinished; run `migrate --new-history` first");
    }

    let programs = Programs::find(&config.database)?;
    let dump = tempfile::tempfile_in(&target_dir).with_context(|| cannot_write(&target_dir))?;
    if !config.database.removals_file.exists() {
        removals::record(&config, vec![Removal::Start]);
    }
    let time = jiff::Timestamp::now();
    programs.dump(&dump)?;
    drop(owner);

    // Only its owner can read it, and it is removed after an error.
    let new = tempfile::Builder::new().prefix(".backup-").tempfile_in(&target_dir)?;
    Archive::new(dump, time, files)
        .write(new.as_file())
        .with_context(|| cannot_write(&target_dir))?;
    let written = Archive::read(new.path(), &target_dir).context("cannot read the new archive")?;
    programs.check(written.dump()?).context("cannot read the new dump")?;
    new.persist(&target)?;
    File::open(&target_dir)?.sync_all()?;
    Ok(paths)
}

fn cannot_write(dir: &Path) -> String {
    format!("cannot write in {}", dir.display())
}

fn resolves_to(path: &Path, target: &Path) -> bool {
    fs::canonicalize(path).is_ok_and(|real_path| real_path == target)
}

/// The configuration, the files that it names, and the others that `init` writes. The configuration
/// is last, so that a restore creates it only after the files that it needs.
fn installation_files(config: &Config, config_file: &Path, dir: &Path) -> Result<Vec<SavedFile>> {
    let mut paths = config.files();
    // The owner's URL in the environment hides the file with the service's URL.
    paths.extend(Config::load_without_environment(config_file).iter().flat_map(Config::files));

    let policy = &config.policy.file;
    // If the policy cannot be read, saving it fails below.
    let text = text_file::read(policy).unwrap_or_default();
    paths.extend(named_files(&text).iter().map(|name| path_beside(policy, name)));

    let checkpoint_file = config.evidence.as_ref().map(|evidence| evidence.checkpoint_file());
    let used_marker = config.database.data_dir.as_deref().map(PrivateDatabase::used_marker);
    let mut optional = BTreeSet::from([dir.join(CADDYFILE)]);
    optional.extend(checkpoint_file.into_iter().chain(used_marker));
    for entry in fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))? {
        let path = entry?.path();
        let extension = path.extension().unwrap_or_default();
        if extension == TOKEN_EXTENSION || extension == PUBLIC_KEY_EXTENSION {
            optional.insert(path);
        }
    }
    paths.extend(optional.into_iter().filter(|path| path.is_file()));
    paths.push(config_file.to_owned());

    let mut files: Vec<SavedFile> = Vec::new();
    for path in paths {
        let file = SavedFile::read(&path, dir)
            .with_context(|| format!("cannot read {}", path.display()))?;
        if files.iter().all(|known| known.path != file.path) {
            files.push(file);
        }
    }
    if let Some(public_key) = missing_public_key(config, &files) {
        files.insert(0, public_key);
    }
    Ok(files)
}

/// The current public key, unless a file has it. After a rotation, they may all be outdated.
fn missing_public_key(config: &Config, files: &[SavedFile]) -> Option<SavedFile> {
    let key = config.evidence.as_ref()?.private_key().ok()?.public().to_string();
    if files.iter().any(|file| file.content.trim_ascii() == key.as_bytes()) {
        return None;
    }
    let name = format!("evidence-{}.{PUBLIC_KEY_EXTENSION}", &sha256_hex(&key)[..8]);
    Some(SavedFile::generated(name, key))
}

/// The absolute path of the directory that holds a file.
fn directory_of(file: &Path) -> Result<PathBuf> {
    let absolute = std::path::absolute(file)?;
    Ok(absolute.parent().with_context(|| format!("{} is not a file", file.display()))?.to_owned())
}

fn list(paths: &[PathBuf]) -> String {
    paths.iter().map(|path| path.display().to_string()).collect::<Vec<String>>().join(", ")
}
