//! `serve` and `backup` on a full disk: a small tmpfs in the command's own mount namespace.

use std::fs;

use test_support::program::{CommandOutput, run, server_path};
use tokio::process::Command;

use super::{Installation, backups::assert_refused, private_database::terminate};

/// Replaces `postgres` with a copy on a full disk. The log is emptied first, or a start would free
/// its blocks.
const FILL_DATABASE_DISK: &str = "
    mount -t tmpfs -o size=200m tmpfs disk
    cp -a postgres/. disk
    : >disk/postgres.log
    ! cat /dev/zero >disk/filler 2>/dev/null
    mount --bind disk postgres";

/// Too small for any dump.
const SMALL_DISK: &str = "mount -t tmpfs -o size=4k tmpfs disk";

impl Installation {
    /// Runs a command after a script, whose mounts only that command sees.
    async fn run_with_mounts(&self, script: &str, arguments: &[&str]) -> CommandOutput {
        let mut command = Command::new("unshare");
        command.args([
            "--mount",
            "sh",
            "-ec",
            &format!("{script}\nexec \"$@\""),
            "sh",
            &server_path(),
        ]);
        command.args(arguments).current_dir(&self.dir).kill_on_drop(true);
        run(command).await
    }
}

#[tokio::test]
#[ignore = "needs root, to mount a file system"]
async fn serve_and_backup_name_a_full_disk() {
    let site = Installation::new(&[]).await;
    let (server, _) = site.serve().await;
    terminate(server).await;
    fs::create_dir(site.dir.join("disk")).unwrap();

    let backup = site.run_with_mounts(SMALL_DISK, &["backup", "disk/backup.tar.gz"]).await;
    assert_refused(&backup, "the disk is full");
    assert!(!backup.err.contains("PG_BIN"), "{backup:?}");

    for command in [&["serve"][..], &["backup", "../backup.tar.gz"]] {
        let failed = site.run_with_mounts(FILL_DATABASE_DISK, command).await;
        assert_refused(&failed, "postgres is full, so free some space");
    }
}
