//! `backup` and `restore`, and a private database that has gone missing.

use std::{fs, os::unix::fs::PermissionsExt};

use approval_client::proto::ApprovalState;
use tempfile::TempDir;
use test_support::{
    database::installation,
    edit::Edit,
    envoy::etcd_descriptors,
    poll::eventually,
    program::{CommandOutput, run},
};

use super::{Installation, mode, private_database::terminate};

pub(super) const ARCHIVE: &str = "../backup.tar.gz";

const SIGN_IN: &str = "INSERT INTO approval_authority.sessions
    (key_hash, principal, groups, may_approve, use_time)
    VALUES (sha256('a cookie'), 'corp:alice', '[]', true, approval_authority.clock())";

#[track_caller]
pub(super) fn assert_refused(output: &CommandOutput, why: &str) {
    assert!(output.code == Some(1) && output.err.contains(why), "{why}: {output:?}");
}

impl Installation {
    /// An installation with a session of the inbox, a pending request, whose id is returned, and a
    /// backup. The server is stopped.
    async fn backed_up() -> (Self, String) {
        let site = Self::new(&[]).await;
        let (server, address) = site.serve().await;
        let held = site.caller(address, "backend").await.require_pending_id("w1", "deploy").await;
        site.connect_as_owner().await.batch_execute(SIGN_IN).await.unwrap();
        eventually("a checkpoint is written", async || {
            !site.read("evidence.checkpoints").is_empty()
        })
        .await;
        terminate(server).await;
        site.succeeds(&["backup", ARCHIVE]).await;
        (site, held)
    }

    pub(super) async fn succeeds(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments).await;
        assert_eq!(output.code, Some(0), "{output:?}");
        output.out
    }

    pub(super) fn archive(&self) -> Vec<u8> {
        fs::read(self.dir.join(ARCHIVE)).unwrap()
    }

    /// Runs a command with a PostgreSQL in which a script replaces one program. The script has the
    /// real one in `$real`.
    async fn run_with_stub(
        &self,
        program: &str,
        script: &str,
        arguments: &[&str],
    ) -> CommandOutput {
        let real = installation().bin().to_owned();
        let bin = TempDir::new().unwrap();
        fs::set_permissions(bin.path(), PermissionsExt::from_mode(0o755)).unwrap();
        for name in ["initdb", "postgres", "pg_ctl", "pg_dump", "pg_restore", "psql"] {
            let file = bin.path().join(name);
            let real = real.join(name);
            let script = if name == program { script } else { r#"exec "$real" "$@""# };
            let script = format!("#!/bin/sh\nreal='{}'\n{script}\n", real.display());
            fs::write(&file, script).unwrap();
            fs::set_permissions(file, PermissionsExt::from_mode(0o755)).unwrap();
        }
        let mut command = self.command(arguments);
        command.env("PG_BIN", bin.path());
        run(command).await
    }
}

#[tokio::test]
async fn backup_of_a_stopped_server_moves_the_installation() {
    let (old, held) = Installation::backed_up().await;
    assert_eq!(mode(&old.dir.join(ARCHIVE)), 0o600);
    let new = Installation::empty();
    fs::write(new.dir.join(ARCHIVE), old.archive()).unwrap();
    let printed = new.succeeds(&["restore", ARCHIVE]).await;
    assert!(printed.contains("open approvals cancelled: 1"), "{printed}");
    assert!(printed.contains("Send the current tree before you resume"), "{printed}");
    assert!(printed.contains("Each budget counts as used up"), "{printed}");
    assert!(printed.contains("removals.jsonl is missing"), "{printed}");
    fs::remove_file(old.dir.join("removals.jsonl")).unwrap();
    assert_eq!(new.files(), old.files());
    for file in old.files().iter().filter(|file| *file != "postgres") {
        assert_eq!(new.read(file), old.read(file), "{file}");
        assert_eq!(mode(&new.dir.join(file)), mode(&old.dir.join(file)) & 0o644, "{file}");
    }

    let (_server, address) = new.serve().await;
    let backend = new.caller(address, "backend").await;
    assert_eq!(backend.state(&held).await, ApprovalState::Cancelled);
    let stops = "SELECT count(*) FROM approval_authority.stops WHERE resume_time IS NULL";
    let stops = new.connect_as_owner().await.query_one(stops, &[]).await.unwrap();
    assert_eq!(stops.get::<_, i64>(0), 1);
    let sessions = "SELECT count(*) FROM approval_authority.sessions";
    let sessions = new.connect_as_owner().await.query_one(sessions, &[]).await.unwrap();
    assert_eq!(sessions.get::<_, i64>(0), 0, "they may have ended since the backup");
    new.succeeds(&["backup", ARCHIVE]).await;
    assert_refused(&new.run(&["restore", ARCHIVE]).await, "stop the server first");
}

#[tokio::test]
#[ignore = "slow"]
async fn restore_notices_a_server_whose_database_was_set_aside() {
    let site = Installation::new(&[]).await;
    let (server, _) = site.serve().await;
    site.succeeds(&["backup", ARCHIVE]).await;
    let aside = site.dir.join("postgres.old");
    let postgres = site.dir.join("postgres");
    fs::rename(&postgres, &aside).unwrap();
    assert_refused(&site.run(&["restore", ARCHIVE]).await, "stop the server first");
    assert!(!postgres.exists());
    fs::rename(&aside, &postgres).unwrap();
    terminate(server).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn failed_backup_keeps_the_last_archive() {
    let (site, _) = Installation::backed_up().await;
    let archive = site.archive();
    let backup = ["backup", ARCHIVE];
    let truncated = r#""$real" "$@" | head -c -100"#;
    for (script, why) in [("exit 1", "pg_dump failed"), (truncated, "cannot read the new dump")] {
        assert_refused(&site.run_with_stub("pg_dump", script, &backup).await, why);
    }
    for file in ["evidence.key", "postgres/data/PG_VERSION", "postgres/backup.tar.gz"] {
        assert_refused(&site.run(&["backup", file]).await, "belongs to the installation");
    }
    fs::rename(site.dir.join("redaction-key"), site.dir.join("aside")).unwrap();
    assert_refused(&site.run(&backup).await, "redaction-key");
    fs::rename(site.dir.join("aside"), site.dir.join("redaction-key")).unwrap();

    let (server, _) = site.serve().await;
    let owner = site.connect_as_owner().await;
    for (change, why) in [
        ("INSERT INTO approval_authority.new_history DEFAULT VALUES", "a restore is unfinished"),
        ("DROP SCHEMA approval_authority CASCADE", "has no schema"),
    ] {
        owner.batch_execute(change).await.expect(change);
        assert_refused(&site.run(&backup).await, why);
    }
    terminate(server).await;
    assert_refused(&site.run(&backup).await, "is missing or empty");
    assert_eq!(site.archive(), archive);
    let beside = fs::read_dir(site.dir.join("..")).unwrap();
    assert_eq!(beside.count(), 2, "no temporary file is left");

    let unused = Installation::new(&[]).await;
    assert_refused(&unused.run(&backup).await, "is missing or empty");
    assert!(!unused.dir.join("postgres").exists() && !unused.dir.join(ARCHIVE).exists());
}

#[tokio::test]
#[ignore = "slow"]
async fn missing_database_is_not_replaced_and_restore_keeps_newer_files() {
    let (site, _) = Installation::backed_up().await;
    let policy = site.read("policy.toml") + "# newer\n";
    fs::write(site.dir.join("policy.toml"), &policy).unwrap();
    fs::remove_file(site.dir.join("viewer.token")).unwrap();
    assert_refused(&site.run(&["restore", ARCHIVE]).await, "not empty");
    assert!(!site.dir.join("viewer.token").exists());

    fs::remove_dir_all(site.dir.join("postgres")).unwrap();
    for command in
        [&["serve"][..], &["passkeys", "invite", "alice"], &["migrate"], &["backup", ARCHIVE]]
    {
        assert_refused(&site.run(command).await, "is missing or empty");
        assert!(!site.dir.join("postgres").exists(), "{command:?}");
    }
    let archive = site.archive();
    fs::write(site.dir.join("cut"), &archive[..archive.len() - 4]).unwrap();
    assert_refused(&site.run(&["restore", "cut"]).await, "cannot read cut as an archive");

    let printed = site.succeeds(&["restore", ARCHIVE]).await;
    assert!(printed.contains("Created: viewer.token\n"), "{printed}");
    assert!(printed.contains("differ from the archive: policy.toml\n"), "{printed}");
    assert_eq!(site.read("policy.toml"), policy);
    site.serve().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn no_server_starts_before_a_restore_has_finished() {
    let (old, held) = Installation::backed_up().await;
    let site = Installation::empty();
    fs::write(site.dir.join(ARCHIVE), old.archive()).unwrap();
    let restore = ["restore", ARCHIVE];
    let failed = site.run_with_stub("pg_restore", r#""$real" "$@"; exit 1"#, &restore).await;
    assert_refused(&failed, "cannot load the database");
    assert_refused(&site.run(&["serve"]).await, "is missing or empty");

    // The command reads this file after it has loaded the dump.
    let heads = site.dir.join("evidence.checkpoints");
    fs::write(&heads, "damaged\n").unwrap();
    assert_refused(&site.run(&restore).await, "the restore is unfinished");
    fs::remove_file(&heads).unwrap();
    for command in [&["serve"][..], &restore, &["backup", ARCHIVE]] {
        assert_refused(&site.run(command).await, "migrate --new-history`");
    }
    site.succeeds(&["migrate", "--new-history"]).await;
    let (_server, address) = site.serve().await;
    let restored = site.caller(address, "backend").await.get(&held).await;
    assert_eq!(restored.unwrap().state(), ApprovalState::Cancelled);
}

#[tokio::test]
#[ignore = "slow"]
async fn file_outside_the_directory_is_saved_but_not_written_back() {
    let site = Installation::new(&[]).await;
    let config =
        site.read("approval-authority.toml").set("proxy.redaction_key_file", "../redaction-key");
    fs::write(site.dir.join("approval-authority.toml"), config).unwrap();
    let key = site.dir.join("../redaction-key");
    fs::rename(site.dir.join("redaction-key"), &key).unwrap();
    site.succeeds(&["migrate"]).await;

    site.succeeds(&["backup", ARCHIVE]).await;
    fs::remove_file(&key).unwrap();
    fs::remove_dir_all(site.dir.join("postgres")).unwrap();

    let printed = site.succeeds(&["restore", ARCHIVE]).await;
    assert!(printed.contains("with tar: /") && !key.exists(), "{printed}");

    let mut tar = tokio::process::Command::new("tar");
    let listed = tar.arg("-tf").arg(site.dir.join(ARCHIVE)).output().await.unwrap().stdout;
    let listed = String::from_utf8(listed).unwrap();
    let is_key = |name: &str| name.starts_with("outside/") && name.ends_with("/redaction-key");
    assert!(listed.lines().any(is_key), "{listed}");
}

#[tokio::test]
#[ignore = "slow"]
async fn descriptors_of_the_policy_are_audited_saved_and_restored() {
    let site = Installation::new(&[]).await;
    let backend = "
        [backends.etcd]
        mode = 'observe'
        descriptors = 'etcd.binpb'
";
    fs::write(site.dir.join("policy.toml"), site.read("policy.toml") + backend).unwrap();
    let file = site.dir.join("etcd.binpb");
    let descriptors = etcd_descriptors();
    fs::write(&file, &descriptors).unwrap();

    let (server, _) = site.serve().await;
    let audit = site.run(&["audit"]).await;
    assert!(audit.err.contains("there are no events"), "it must read the policy: {audit:?}");
    terminate(server).await;

    site.succeeds(&["backup", ARCHIVE]).await;
    fs::remove_file(&file).unwrap();
    fs::remove_dir_all(site.dir.join("postgres")).unwrap();

    site.succeeds(&["restore", ARCHIVE]).await;
    assert_eq!(fs::read(file).unwrap(), descriptors);
}

#[tokio::test]
#[ignore = "slow"]
async fn restore_after_init_loses_no_key() {
    let (old, _) = Installation::backed_up().await;
    let new = Installation::new(&[]).await;
    fs::write(new.dir.join(ARCHIVE), old.archive()).unwrap();
    let files = new.files();
    assert_refused(&new.run(&["restore", ARCHIVE]).await, "not the backup's evidence key");
    assert_eq!(new.files(), files);

    let own_key = new.read("evidence.key");
    new.succeeds(&["restore", ARCHIVE, "--change-evidence-key"]).await;
    new.succeeds(&["backup", ARCHIVE]).await;
    let aside = new.files().into_iter().find(|name| name.starts_with("from-backup-")).unwrap();
    assert_eq!(mode(&new.dir.join(&aside)), 0o700);
    for key in ["evidence.key", "redaction-key"] {
        assert_eq!(new.read(&format!("{aside}/files/{key}")), old.read(key));
    }
    assert_eq!(new.read("evidence.key"), own_key);

    // The directory that has served the log may rotate its key.
    fs::write(old.dir.join("evidence.key"), own_key).unwrap();
    fs::remove_dir_all(old.dir.join("postgres")).unwrap();
    old.succeeds(&["restore", ARCHIVE]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn evidence_is_checked_with_the_files_of_init_while_the_server_is_stopped() {
    let (site, held) = Installation::backed_up().await;
    site.succeeds(&["audit"]).await;
    site.succeeds(&["receipt", &held, "--output", "receipt.json"]).await;
    let checked = site.ctl(&["verify", "receipt.json", "--key", &site.read("evidence.pub")]).await;
    assert_eq!(checked.code, Some(0), "{checked:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn restore_explains_older_data_and_tokens_that_were_deleted_by_hand() {
    let (site, _) = Installation::backed_up().await;
    let postgres = site.dir.join("postgres");
    fs::write(postgres.join("data/PG_VERSION"), "12\n").unwrap();
    assert_refused(&site.run(&["restore", ARCHIVE]).await, "postgres away, and restore");
    fs::rename(&postgres, site.dir.join("postgres.old")).unwrap();
    let output = site.succeeds(&["restore", ARCHIVE]).await;
    assert!(output.contains("deleted by hand are valid again"), "{output}");
}

#[tokio::test]
#[ignore = "slow"]
async fn backup_after_a_rotation_can_be_checked_without_a_server() {
    let (old, held) = Installation::backed_up().await;
    let key = old.succeeds(&["key", "new", "approvals.example.com", "second.key"]).await;
    let config = old.read("approval-authority.toml").set("evidence.key_file", "second.key");
    fs::write(old.dir.join("approval-authority.toml"), config).unwrap();
    old.succeeds(&["backup", ARCHIVE]).await;

    let new = Installation::empty();
    fs::write(new.dir.join(ARCHIVE), old.archive()).unwrap();
    new.succeeds(&["restore", ARCHIVE]).await;
    let public_keys = new.files().into_iter().filter(|name| name.ends_with(".pub"));
    let public_keys: Vec<String> = public_keys.map(|name| new.read(&name)).collect();
    assert_eq!(public_keys, [key.clone(), old.read("evidence.pub")]);
    assert_eq!(new.read("evidence.checkpoints"), old.read("evidence.checkpoints"));

    new.succeeds(&["audit"]).await;
    new.succeeds(&["receipt", &held, "--output", "receipt.json"]).await;
    let checked = new.ctl(&["verify", "receipt.json", "--key", key.trim()]).await;
    assert_eq!(checked.code, Some(0), "{checked:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn restore_finds_the_checkpoints_of_a_key_with_another_name() {
    let (site, _) = Installation::backed_up().await;
    fs::rename(site.dir.join("evidence.key"), site.dir.join("second.key")).unwrap();
    let config = site.read("approval-authority.toml").set("evidence.key_file", "second.key");
    fs::write(site.dir.join("approval-authority.toml"), config).unwrap();
    site.succeeds(&["backup", ARCHIVE]).await;

    // Only the checkpoints show that this directory has served the backup's log.
    fs::remove_dir_all(site.dir.join("postgres")).unwrap();
    for file in ["second.key", "approval-authority.toml"] {
        fs::remove_file(site.dir.join(file)).unwrap();
    }
    site.succeeds(&["key", "new", "approvals.example.com", "second.key"]).await;
    site.succeeds(&["restore", ARCHIVE]).await;
}
