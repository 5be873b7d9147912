//! The file of a backup: a `.tar.gz` with the dump and the installation's files.

use std::{
    fs::{self, File},
    io::{self, Read, Seek, Write},
    os::unix::fs::PermissionsExt,
    path::{Component, Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use jiff::Timestamp;
use tempfile::NamedTempFile;

/// The output of `pg_dump --format=custom`.
const DUMP_ENTRY: &str = "approvals.dump";
/// Holds the files below the configuration's directory, by their relative paths.
const INSIDE_DIR: &str = "files";
/// Holds all other files, by their absolute paths.
const OUTSIDE_DIR: &str = "outside";

/// A file of the installation. It may hold a secret, so it has no `Debug`.
pub(super) struct SavedFile {
    /// Relative to the configuration's directory, or absolute if the file is outside it. It has no
    /// `..`.
    pub(super) path: PathBuf,
    mode: u32,
    pub(super) content: Vec<u8>,
}

impl SavedFile {
    /// Reads a file. `dir` is the absolute path of the configuration's directory.
    pub(super) fn read(file: &Path, dir: &Path) -> io::Result<Self> {
        let absolute = std::path::absolute(file)?;
        let path = match absolute.strip_prefix(dir) {
            Ok(relative) if is_plain(relative) => relative.to_owned(),
            Ok(_) | Err(_) => fs::canonicalize(file)?,
        };
        Ok(Self { path, mode: fs::metadata(file)?.permissions().mode(), content: fs::read(file)? })
    }

    /// A file that only the archive has. It holds no secret.
    pub(super) fn generated(name: String, content: String) -> Self {
        Self { path: name.into(), mode: 0o644, content: content.into_bytes() }
    }

    /// The file's path in the archive.
    pub(super) fn entry_name(&self) -> PathBuf {
        match self.path.strip_prefix("/") {
            Ok(relative) => Path::new(OUTSIDE_DIR).join(relative),
            Err(_) => Path::new(INSIDE_DIR).join(&self.path),
        }
    }

    /// Creates the file atomically. It fails if the file exists.
    pub(super) fn create(&self, path: &Path) -> io::Result<()> {
        let dir = path.parent().unwrap_or(path);
        fs::create_dir_all(dir)?;
        let mut file = NamedTempFile::new_in(dir)?;
        file.write_all(&self.content)?;
        file.as_file().set_permissions(PermissionsExt::from_mode(self.mode & 0o644))?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        File::open(dir)?.sync_all()
    }
}

pub(super) struct Archive {
    /// A temporary file without a name.
    dump: File,
    /// When the dump began. The file has it in whole seconds.
    pub(super) time: Timestamp,
    pub(super) files: Vec<SavedFile>,
}

impl Archive {
    pub(super) fn new(dump: File, time: Timestamp, files: Vec<SavedFile>) -> Self {
        Self { dump, time, files }
    }

    /// Reads an entire archive and verifies its checksum. The dump is unpacked in `temp_dir`.
    pub(super) fn read(file: &Path, temp_dir: &Path) -> Result<Self> {
        let mut tar = tar::Archive::new(GzDecoder::new(File::open(file)?));
        let mut dump = None;
        let mut files = Vec::new();
        for entry in tar.entries()? {
            let mut entry = entry?;
            let name = entry.path()?.into_owned();
            if !is_plain(&name) || !entry.header().entry_type().is_file() {
                bail!("it has the unexpected entry {name:?}");
            }

            let path = if name == Path::new(DUMP_ENTRY) {
                let mut unpacked = tempfile::tempfile_in(temp_dir)
                    .with_context(|| format!("cannot write in {}", temp_dir.display()))?;
                io::copy(&mut entry, &mut unpacked)?;
                dump =
                    Some((unpacked, Timestamp::from_second(entry.header().mtime()?.try_into()?)?));
                continue;
            } else if let Ok(relative) = name.strip_prefix(INSIDE_DIR) {
                relative.to_owned()
            } else if let Ok(relative) = name.strip_prefix(OUTSIDE_DIR) {
                Path::new("/").join(relative)
            } else {
                bail!("it has the unexpected entry {name:?}");
            };

            let mut content = Vec::new();
            entry.read_to_end(&mut content)?;
            files.push(SavedFile { path, mode: entry.header().mode()?, content });
        }

        // The checksum follows the last entry.
        io::copy(&mut tar.into_inner(), &mut io::sink())?;
        let (dump, time) = dump.with_context(|| format!("it has no {DUMP_ENTRY}"))?;
        Ok(Self { dump, time, files })
    }

    pub(super) fn write(self, to: &File) -> Result<()> {
        // The dump is compressed already.
        let mut tar = tar::Builder::new(GzEncoder::new(to, Compression::fast()));
        for file in &self.files {
            let mut header = self.header(file.content.len() as u64, file.mode & 0o777);
            tar.append_data(&mut header, file.entry_name(), &file.content[..])?;
        }

        let dump = self.dump()?;
        tar.append_data(&mut self.header(dump.metadata()?.len(), 0o600), DUMP_ENTRY, dump)?;
        tar.into_inner()?.finish()?;
        Ok(to.sync_all()?)
    }

    fn header(&self, size: u64, mode: u32) -> tar::Header {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(mode);
        header.set_mtime(self.time.as_second().cast_unsigned());
        header
    }

    /// The dump, from its start.
    pub(super) fn dump(&self) -> io::Result<File> {
        let mut dump = self.dump.try_clone()?;
        dump.rewind()?;
        Ok(dump)
    }
}

/// Whether a path stays below the directory that it is joined to.
fn is_plain(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_)))
}
