//! Memory figures from Linux's `/proc` and from cgroups of both versions, at their usual mount points.

use std::fs::read_to_string;
use std::path::Path;

use super::ProcessMemory;

pub(super) fn process_memory() -> Option<ProcessMemory> {
    let status = read_to_string("/proc/self/status").ok()?;
    Some(ProcessMemory {
        resident_bytes: bytes_of("VmRSS:", &status)?,
        virtual_bytes: bytes_of("VmSize:", &status)?,
    })
}

pub(super) fn ram_bytes(root: &Path) -> Option<u64> {
    bytes_of(
        "MemTotal:",
        &read_to_string(root.join("proc/meminfo")).ok()?,
    )
}

pub(super) fn memory_limit_bytes(root: &Path) -> Option<u64> {
    let cgroups = read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let limits = cgroups.lines().filter_map(|line| cgroup_limit(root, line));
    limits.chain(ram_bytes(root)).min()
}

/// The lowest limit of the cgroup in this line of `/proc/self/cgroup` and of its ancestors. A
/// container may see the host's path for its cgroup but have that cgroup mounted as the root, so
/// missing directories are skipped.
fn cgroup_limit(root: &Path, line: &str) -> Option<u64> {
    let (controllers, cgroup) = line.split_once(':')?.1.split_once(":/")?;
    let (mount, files): (_, &[_]) = if controllers.is_empty() {
        ("sys/fs/cgroup", &["memory.max", "memory.high"])
    } else if controllers.split(',').any(|name| name == "memory") {
        ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
    } else {
        return None;
    };
    let mount = &root.join(mount);
    Path::new(cgroup)
        .ancestors()
        .flat_map(|group| files.iter().map(move |file| mount.join(group).join(file)))
        // Without a limit, cgroup v2 reports "max", which does not parse and is skipped. Cgroup v1
        // reports a number above any RAM size.
        .filter_map(|file| read_to_string(file).ok()?.trim().parse().ok())
        .min()
}

fn bytes_of(field: &str, text: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(field))?;
    let kib = line.trim().strip_suffix(" kB")?;
    kib.trim().parse::<u64>().ok().map(|kib| kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RAM: (&str, &str) = ("proc/meminfo", "MemTotal:  2048 kB\nMemFree:  1 kB\n");

    fn limit_with(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        memory_limit_bytes(root.path())
    }

    #[test]
    fn resident_memory_is_read_from_the_status() {
        let status = "Name:\tcstore\nVmPeak:\t  200 kB\nVmRSS:\t    1024 kB\nThreads:\t9\n";
        assert_eq!(bytes_of("VmRSS:", status), Some(1 << 20));
        assert_eq!(bytes_of("VmRSS:", "Name:\tcstore\n"), None);
    }

    #[test]
    fn without_a_cgroup_limit_the_ram_is_the_limit() {
        assert_eq!(limit_with(&[]), None);
        let unlimited = [
            RAM,
            ("proc/self/cgroup", "4:memory:/\n0::/\n"),
            ("sys/fs/cgroup/memory.max", "max\n"),
            (
                "sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712\n",
            ),
        ];
        assert_eq!(limit_with(&unlimited), Some(2 << 20));
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_counts() {
        let mut files = vec![
            RAM,
            ("proc/self/cgroup", "0::/pod/container\n"),
            ("sys/fs/cgroup/other/memory.max", "10\n"),
            ("sys/fs/cgroup/pod/memory.max", "5000\n"),
            ("sys/fs/cgroup/pod/container/memory.max", "max\n"),
        ];
        assert_eq!(limit_with(&files), Some(5000));
        files.push(("sys/fs/cgroup/pod/container/memory.high", "4000\n"));
        assert_eq!(limit_with(&files), Some(4000));
    }

    #[test]
    fn a_container_has_its_cgroup_mounted_as_the_root() {
        let version_2 = [
            RAM,
            ("proc/self/cgroup", "0::/\n"),
            ("sys/fs/cgroup/memory.max", "7000\n"),
        ];
        assert_eq!(limit_with(&version_2), Some(7000));
        let version_1 = [
            RAM,
            (
                "proc/self/cgroup",
                "5:cpu:/docker/1f\n4:memory:/docker/1f\n",
            ),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "6000\n"),
        ];
        assert_eq!(limit_with(&version_1), Some(6000));
    }
}
