//! Recognises a full disk. PostgreSQL cannot always report one, because its log is on that disk.

use std::fs::File;

use nix::sys::statvfs::fstatvfs;

/// The size of a WAL segment. PostgreSQL deletes a segment that it could not complete, so a disk
/// that is too full for PostgreSQL can have almost this much space left.
const MIN_FREE_BYTES: u128 = 16 * 1024 * 1024;

/// Whether the file system of an open file or directory has run out of space or inodes, for users
/// other than root. `false` if that is unknown. Use it only to explain a failure.
pub fn is_disk_full(file: &File) -> bool {
    let Ok(disk) = fstatvfs(file) else { return false };
    let free_bytes = u128::from(disk.blocks_available()) * u128::from(disk.fragment_size());

    // A file system without a fixed size, or a fixed number of inodes, reports a total of zero.
    let lacks_space = disk.blocks() > 0 && free_bytes < MIN_FREE_BYTES;
    let lacks_inodes = disk.files() > 0 && disk.files_available() == 0;
    lacks_space || lacks_inodes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_with_free_space_is_not_full() {
        assert!(!is_disk_full(&tempfile::tempfile().unwrap()));
    }

    #[test]
    fn file_system_without_a_size_is_not_full() {
        assert!(!is_disk_full(&File::open("/proc").unwrap()));
    }
}
