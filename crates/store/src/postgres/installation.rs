//! Finds the binaries of an installed PostgreSQL.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, bail};

/// The binaries of an installed PostgreSQL.
#[derive(Clone, Debug)]
pub struct Installation {
    bin: PathBuf,
}

impl Installation {
    /// Finds PostgreSQL: in `PG_BIN`, from `pg_config`, in the usual directories, or on the PATH.
    ///
    /// # Errors
    ///
    /// If no suitable installation exists. The message says what to install.
    pub fn find(pg_bin: Option<PathBuf>, path: &[PathBuf]) -> Result<Self> {
        Self::all(pg_bin, path)?.into_iter().next().context(
            "no PostgreSQL server was found; install one (apt-get install postgresql) or set \
             PG_BIN to the directory that contains initdb and postgres",
        )
    }

    /// Finds the PostgreSQL whose major version wrote the data in a server's directory, or any if
    /// there is no data yet. A system upgrade may have installed a newer one beside it.
    ///
    /// # Errors
    ///
    /// If no suitable installation exists. The message says what to install.
    pub fn find_for(dir: &Path, pg_bin: Option<PathBuf>, path: &[PathBuf]) -> Result<Self> {
        let preferred = Self::find(pg_bin.clone(), path)?;
        let Ok(wanted) = fs::read_to_string(dir.join("data/PG_VERSION")) else {
            return Ok(preferred);
        };
        let wanted = wanted.trim();
        let mut installed = Self::all(pg_bin, path)?.into_iter();
        match installed.find(|one| one.major_version().is_ok_and(|version| version == wanted)) {
            Some(installation) => Ok(installation),
            None => bail!(
                "{} contains data from PostgreSQL {wanted}, but {} is version {}; install \
                 version {wanted}, or set PG_BIN to its directory. To upgrade, back up with the \
                 old version, move {} away, and restore with the new one",
                dir.display(),
                preferred.bin.display(),
                preferred.major_version()?,
                dir.display(),
            ),
        }
    }

    /// The directory of the binaries.
    pub fn bin(&self) -> &Path {
        &self.bin
    }

    /// All installations, the preferred one first. `PG_BIN` excludes the others.
    fn all(pg_bin: Option<PathBuf>, path: &[PathBuf]) -> Result<Vec<Self>> {
        if let Some(bin) = pg_bin {
            if !has_binaries(&bin) {
                bail!("PG_BIN is {}, which does not contain initdb and postgres", bin.display());
            }
            return Ok(vec![Self { bin: std::path::absolute(bin)? }]);
        }
        let mut candidates: Vec<PathBuf> = pg_config().into_iter().collect();
        for usual in ["/usr/lib/postgresql", "/usr/local/lib/postgresql", "/opt/homebrew/opt"] {
            let mut versions: Vec<PathBuf> = fs::read_dir(usual)
                .map(|entries| entries.flatten().map(|e| e.path().join("bin")).collect())
                .unwrap_or_default();
            versions.sort();
            candidates.extend(versions.into_iter().rev());
        }
        candidates.extend(["/usr/local/pgsql/bin", "/usr/pgsql/bin"].map(PathBuf::from));
        candidates.extend(path.iter().cloned());
        Ok(candidates.into_iter().filter(|bin| has_binaries(bin)).map(|bin| Self { bin }).collect())
    }

    /// "15" for `postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)`.
    fn major_version(&self) -> Result<String> {
        let postgres = self.bin.join("postgres");
        let output = Command::new(&postgres).arg("--version").output();
        let output = output.with_context(|| format!("cannot run {}", postgres.display()))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let version = text.split(|c: char| !c.is_ascii_digit()).find(|digits| !digits.is_empty());
        version
            .map(str::to_owned)
            .with_context(|| format!("cannot determine the version of {}", postgres.display()))
    }
}

fn has_binaries(bin: &Path) -> bool {
    ["initdb", "postgres", "pg_ctl"].iter().all(|program| bin.join(program).exists())
}

fn pg_config() -> Option<PathBuf> {
    let output = Command::new("pg_config").arg("--bindir").output().ok()?;
    let bin = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| PathBuf::from(bin.trim()))
}
