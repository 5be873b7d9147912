//! Compares an archive with the files that are already in the directory. No file is overwritten,
//! and no version of one is lost.

use std::{
    collections::BTreeSet,
    fs::{self, File, Permissions},
    io::ErrorKind,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use approval_api::text_file;
use approval_engine::background::checkpoint_file::epochs_in;
use approval_evidence::note::{PrivateKey, PublicKey};

use super::{
    archive::{Archive, SavedFile},
    list,
};
use crate::config::{Config, EvidenceConfig};

/// Refuses another evidence key than the archive's, as after an `init`, because nobody who verifies
/// this log's receipts would know it. A directory that has served the log may have rotated its key.
pub(super) fn check_evidence_key(
    archive: &Archive,
    config: Option<&Config>,
    dir: &Path,
) -> Result<()> {
    let saved =
        archive.files.iter().find_map(|file| Some((&file.path, public_key(&file.content)?)));
    let Some((path, saved_key)) = saved else { return Ok(()) };

    let (key_file, checkpoint_file) = match config.and_then(|config| config.evidence.as_ref()) {
        Some(evidence) => (evidence.key_file.clone(), evidence.checkpoint_file()),
        None => {
            (dir.join(path), dir.join(path).with_file_name(EvidenceConfig::DEFAULT_CHECKPOINT_FILE))
        }
    };
    let own_key = fs::read(&key_file).ok().and_then(|content| public_key(&content));
    if own_key.is_none_or(|own_key| own_key == saved_key) {
        return Ok(());
    }

    let served = epochs_in(&fs::read_to_string(checkpoint_file).unwrap_or_default());
    let texts = archive.files.iter().filter_map(|file| str::from_utf8(&file.content).ok());
    let saved: BTreeSet<_> = texts.flat_map(epochs_in).collect();
    ensure!(
        !served.is_disjoint(&saved),
        "nothing was changed: {} is not the backup's evidence key, and this directory has never \
         served the backup's log. Restore into an empty directory, without `init`, or pass \
         --change-evidence-key",
        key_file.display()
    );
    Ok(())
}

fn public_key(private_key: &[u8]) -> Option<PublicKey> {
    Some(PrivateKey::parse(&text_file::decode(private_key).ok()?).ok()?.public().clone())
}

/// Creates the files that are missing in the configuration's directory, and reports the others. An
/// existing file may be newer, such as a policy from which somebody was removed.
pub(super) fn create_missing(archive: &Archive, dir: &Path) -> Result<()> {
    let mut created = Vec::new();
    let mut differing = Vec::new();
    let mut outside = Vec::new();
    for file in &archive.files {
        let path = dir.join(&file.path);
        match fs::read(&path) {
            Ok(content) if content == file.content => {}
            Ok(_) => differing.push(file),
            Err(error) if error.kind() != ErrorKind::NotFound => {
                bail!("cannot read {}: {error}", path.display());
            }
            // An archive must not choose where on this machine we write.
            Err(_) if file.path.is_absolute() => outside.push(path),
            Err(_) => {
                file.create(&path).with_context(|| format!("cannot write {}", path.display()))?;
                created.push(file.path.clone());
            }
        }
    }

    let kept = differing.iter().map(|file| file.path.clone()).collect();
    for (heading, paths) in [
        ("Created", created),
        ("Kept these files, which differ from the archive", kept),
        ("Missing outside this directory; unpack them from the archive with tar", outside),
    ] {
        if !paths.is_empty() {
            print_line!("{heading}: {}", list(&paths));
        }
    }

    if !differing.is_empty() {
        match set_aside(&differing, archive, dir) {
            Ok(aside) => print_line!("Saved the archive's versions in {}.", aside.display()),
            // A read-only directory must not prevent a restore.
            Err(error) => eprintln!(
                "warning: cannot save the archive's versions in {}: {error}. Keep this archive.",
                dir.display()
            ),
        }
    }
    Ok(())
}

/// Writes files to a new private directory, because the next backup may replace their only copy.
fn set_aside(files: &[&SavedFile], archive: &Archive, dir: &Path) -> Result<PathBuf> {
    let aside = tempfile::Builder::new()
        .prefix(&format!("from-backup-{}-", archive.time.strftime("%F")))
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(dir)?;
    for file in files {
        file.create(&aside.path().join(file.entry_name()))?;
    }
    for parent in [aside.path(), dir] {
        File::open(parent)?.sync_all()?;
    }
    Ok(aside.keep())
}
