//! Runs `pg_dump`, `pg_restore` and `psql`. They print their own errors.

use std::{
    fs::File,
    io::Write,
    os::fd::AsFd,
    path::PathBuf,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail};
use approval_store::{
    client::libpq::LibpqSettings,
    postgres::{Installation, is_disk_full, libpq_variables, postgres_search_paths},
    schema::{CREATE_SCHEMA, new_history::MARK_LOADED_DUMP},
};

use crate::config::DatabaseConfig;

/// PostgreSQL's client programs, with the login of the schema's owner.
pub(super) struct Programs {
    /// Empty: they are on the PATH.
    bin: PathBuf,
    connection: LibpqSettings,
}

impl Programs {
    /// Finds the programs of the private PostgreSQL. For an external database, it looks in `PG_BIN`
    /// or on the PATH.
    pub(super) fn find(database: &DatabaseConfig) -> Result<Self> {
        let (pg_bin, path) = postgres_search_paths();
        let bin = match &database.data_dir {
            Some(dir) => Installation::find_for(dir, pg_bin, &path)?.bin().to_owned(),
            None => pg_bin.unwrap_or_default(),
        };
        let url = database.owner_url().map_err(anyhow::Error::msg)?;
        Ok(Self { bin, connection: LibpqSettings::new(&url, database.ca.clone())? })
    }

    pub(super) fn dump(&self, to: &File) -> Result<()> {
        let mut command = self.command("pg_dump");
        self.connection.apply(&mut command);
        command.args(["--format=custom", "--schema=approval_authority"]).stdout(to.try_clone()?);

        let dumped = run(&mut command);
        if dumped.is_err() && is_disk_full(to) {
            bail!("the disk is full; free some space, or choose a file on another disk");
        }
        dumped
    }

    /// Reads all of a dump.
    pub(super) fn check(&self, dump: File) -> Result<()> {
        self.write_script(dump, Stdio::null())
    }

    /// Loads a dump and marks its history as unfinished, in one transaction. So no server ever
    /// finds the backup's open approvals without the marker, wherever this is interrupted.
    pub(super) fn load(&self, dump: File) -> Result<()> {
        let mut command = self.command("psql");
        self.connection.apply(&mut command);
        // The details of an error would quote rows.
        command.args(["--no-psqlrc", "--set=ON_ERROR_STOP=1", "--set=VERBOSITY=terse"]);
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
        let mut psql = spawned.with_context(|| cannot_run(&command))?;
        // If the input ends before COMMIT, the transaction is rolled back.
        let sent = psql.stdin.take().context("psql has no stdin").and_then(|mut input| {
            writeln!(input, "BEGIN;\n{CREATE_SCHEMA};")?;
            self.write_script(dump, input.as_fd().try_clone_to_owned()?.into())?;
            Ok(writeln!(input, "{MARK_LOADED_DUMP};\nCOMMIT;")?)
        });
        let status = psql.wait()?;
        if !status.success() {
            bail!("psql failed with {status}");
        }
        sent
    }

    fn write_script(&self, dump: File, to: Stdio) -> Result<()> {
        // The dump may come from other logins. Migrating grants the privileges again. With
        // `--schema`, the script has the contents of the schema, but does not create it.
        let arguments = ["--no-owner", "--no-acl", "--schema=approval_authority", "--file=-"];
        run(self.command("pg_restore").args(arguments).stdin(dump).stdout(to))
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.bin.join(program));
        for name in libpq_variables() {
            command.env_remove(name);
        }
        command
    }
}

fn run(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| cannot_run(command))?;
    if !status.success() {
        bail!(
            "{} failed with {status}; if it is older than the database, set PG_BIN to the \
             directory of a matching version",
            command.get_program().display()
        );
    }
    Ok(())
}

fn cannot_run(command: &Command) -> String {
    format!(
        "cannot run {}; install PostgreSQL's client programs, or set PG_BIN to their directory",
        command.get_program().display()
    )
}
