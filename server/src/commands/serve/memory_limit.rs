//! Finds out how much memory this process may use.

use std::{
    fs,
    path::{Path, PathBuf},
};

use nix::sys::resource::{Resource, getrlimit};

/// The files with a control group's memory limit, in cgroup v2 and v1.
const CGROUP_LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// The lowest limit, in bytes: that of the process (`ulimit -d`), those of its control group and
/// the groups above it, and the machine's memory.
pub(super) fn allowed() -> usize {
    let own = getrlimit(Resource::RLIMIT_DATA).ok().and_then(|(own, _)| usize::try_from(own).ok());
    own.into_iter().chain(allowed_below(Path::new("/"))).min().unwrap_or(usize::MAX)
}

/// `None` if the system does not report one, for example outside Linux.
fn allowed_below(root: &Path) -> Option<usize> {
    let groups = read(root.join("proc/self/cgroup")).unwrap_or_default();
    let limits = groups.lines().flat_map(|group| cgroup_dirs(group, &root.join("sys/fs/cgroup")));
    let limits = limits.flat_map(|dir| CGROUP_LIMIT_FILES.map(|file| read(dir.join(file))));
    // An unlimited group has the value "max", or a huge number.
    let limits = limits.filter_map(|limit| limit?.trim().parse().ok());
    limits.chain(machine(&read(root.join("proc/meminfo"))?)).min()
}

fn read(file: PathBuf) -> Option<String> {
    fs::read_to_string(file).ok()
}

/// The directories of a control group and of those above it. `group` is a line of
/// `/proc/self/cgroup`: `0::/system.slice/a.service` in cgroup v2,
/// `7:cpu,memory:/system.slice/a.service` in v1.
fn cgroup_dirs(group: &str, mounted: &Path) -> Vec<PathBuf> {
    let mut parts = group.splitn(3, ':').skip(1);
    let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { return Vec::new() };
    let mounted = match controllers {
        "" => mounted.to_owned(),
        some if some.split(',').any(|one| one == "memory") => mounted.join("memory"),
        _ => return Vec::new(),
    };
    // In a container, the path can be that on the host. The mounted directory is then the
    // container's own group.
    let groups = Path::new(path.trim_start_matches('/')).ancestors();
    groups.map(|group| mounted.join(group)).collect()
}

/// The machine's memory, from `/proc/meminfo`.
fn machine(information: &str) -> Option<usize> {
    let total = information.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: usize = total.trim().strip_suffix(" kB")?.parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1024 * 1024;

    /// The limit of a process that sees these files.
    fn allowed(files: &[(&str, &str)]) -> Option<usize> {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let file = root.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        allowed_below(root.path())
    }

    #[test]
    fn lowest_memory_limit_applies() {
        let machine = ("proc/meminfo", "MemTotal:        2097152 kB\nMemFree: 1 kB\n");
        assert_eq!(allowed(&[machine]), Some(2048 * MIB));
        let unlimited = ("sys/fs/cgroup/system.slice/memory.max", "max\n");
        let group = ("proc/self/cgroup", "0::/system.slice/authority.service\n");
        let own = ("sys/fs/cgroup/system.slice/authority.service/memory.max", "536870912\n");
        assert_eq!(allowed(&[machine, group, unlimited, own]), Some(512 * MIB));
        let above = ("sys/fs/cgroup/system.slice/memory.high", "268435456\n");
        assert_eq!(allowed(&[machine, group, above, own]), Some(256 * MIB));
    }

    #[test]
    fn cgroup_v1_limits_apply() {
        let machine = ("proc/meminfo", "MemTotal:        2097152 kB\n");
        let groups = ("proc/self/cgroup", "3:cpu,cpuacct:/a\n2:memory:/docker/0123\n0::/\n");
        let unlimited =
            ("sys/fs/cgroup/memory/docker/memory.limit_in_bytes", "9223372036854771712");
        let own = ("sys/fs/cgroup/memory/docker/0123/memory.limit_in_bytes", "268435456\n");
        assert_eq!(allowed(&[machine, groups, unlimited, own]), Some(256 * MIB));
        // In a container, the group's own files are at the root of the cgroup mount.
        let mounted = ("sys/fs/cgroup/memory/memory.limit_in_bytes", "134217728\n");
        assert_eq!(allowed(&[machine, groups, mounted]), Some(128 * MIB));
    }

    #[test]
    fn no_limit_without_proc_files() {
        assert_eq!(allowed(&[]), None);
    }
}
