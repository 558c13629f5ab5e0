//! A description of the operating system and the processors, for diagnostics.

use std::collections::BTreeSet;
use std::fs::{read_dir, read_to_string};
use std::path::Path;

/// A description of the host. The optional fields come from Linux's `/etc`, `/proc` and `/sys`, and
/// are `None` if the information is not there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Host {
    /// The kernel's name: `Linux` or `Darwin`.
    pub kernel: String,
    /// The kernel's release number.
    pub kernel_release: String,
    /// The kernel's description of its build.
    pub kernel_build: String,
    /// The size of a memory page.
    pub page_bytes: u64,
    /// The name of the distribution.
    pub distribution: Option<String>,
    /// The version of the distribution.
    pub distribution_version: Option<String>,
    /// The model of the first processor.
    pub cpu_model: Option<String>,
    /// The current frequency of the first processor, in MHz.
    pub cpu_mhz: Option<String>,
    /// The instruction set extensions of the first processor.
    pub cpu_features: Option<String>,
    /// The number of processor packages.
    pub sockets: Option<usize>,
    /// The number of cores, without hardware threads.
    pub physical_cores: Option<usize>,
    /// The CPUs of the machine, including those that this process may not use.
    pub logical_cores: Option<usize>,
    /// The number of NUMA nodes.
    pub numa_nodes: Option<usize>,
}

impl Host {
    /// Describes this host. Reads a few small files.
    pub fn describe() -> Host {
        let system = rustix::system::uname();
        Host {
            kernel: system.sysname().to_string_lossy().into_owned(),
            kernel_release: system.release().to_string_lossy().into_owned(),
            kernel_build: system.version().to_string_lossy().into_owned(),
            page_bytes: rustix::param::page_size() as u64,
            ..Host::from_files(Path::new("/"))
        }
    }

    fn from_files(root: &Path) -> Host {
        let read = |path| read_to_string(root.join(path)).unwrap_or_default();
        let (release, cpus) = (read("etc/os-release"), read("proc/cpuinfo"));
        let of_release = |name| Some(value(&release, name, '=')?.trim_matches('"').to_owned());
        let of_cpu = |name| value(&cpus, name, ':').map(str::to_owned);
        let cores: BTreeSet<(&str, &str)> = cpus
            .split("\n\n")
            .filter_map(|cpu| value(cpu, "physical id", ':').zip(value(cpu, "core id", ':')))
            .collect();
        let sockets: BTreeSet<&str> = cores.iter().map(|(socket, _)| *socket).collect();
        let nodes = read_dir(root.join("sys/devices/system/node")).into_iter();
        let nodes = nodes.flatten().flatten();
        let nodes = nodes.filter(|it| it.file_name().to_string_lossy().starts_with("node"));
        let known = |count: usize| (count > 0).then_some(count);
        Host {
            distribution: of_release("NAME"),
            distribution_version: of_release("VERSION_ID"),
            cpu_model: of_cpu("model name"),
            cpu_mhz: of_cpu("cpu MHz"),
            cpu_features: of_cpu("flags").or_else(|| of_cpu("Features")),
            logical_cores: known(
                cpus.lines()
                    .filter(|it| it.starts_with("processor"))
                    .count(),
            ),
            sockets: known(sockets.len()),
            physical_cores: known(cores.len()),
            numa_nodes: known(nodes.count()),
            ..Host::default()
        }
    }
}

/// The value in the first line of the form `name`, `separator`, value.
fn value<'a>(text: &'a str, name: &str, separator: char) -> Option<&'a str> {
    let mut pairs = text.lines().filter_map(|line| line.split_once(separator));
    let (_, value) = pairs.find(|(key, _)| key.trim() == name)?;
    Some(value.trim())
}

#[cfg(test)]
mod tests {
    use std::fs::{create_dir_all, write};

    use super::*;

    #[test]
    fn files_describe_the_distribution_and_the_processors() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        assert_eq!(Host::from_files(root), Host::default());

        for directory in ["etc", "proc", "sys/devices/system/node/node0"] {
            create_dir_all(root.join(directory)).unwrap();
        }
        write(root.join("sys/devices/system/node/online"), "0").unwrap();
        let release = "PRETTY_NAME=\"Ubuntu 24.04\"\nNAME=\"Ubuntu\"\nVERSION_ID=24.04\n";
        write(root.join("etc/os-release"), release).unwrap();
        let cpus = [(0, 0), (0, 0), (0, 1), (1, 0)].map(|(socket, core)| {
            format!("processor\t: 0\nmodel\t: 1\nmodel name\t: X\nphysical id\t: {socket}\ncore id\t: {core}\n\n")
        });
        write(root.join("proc/cpuinfo"), cpus.concat()).unwrap();
        let expected = Host {
            distribution: Some("Ubuntu".to_owned()),
            distribution_version: Some("24.04".to_owned()),
            cpu_model: Some("X".to_owned()),
            sockets: Some(2),
            physical_cores: Some(3),
            logical_cores: Some(4),
            numa_nodes: Some(1),
            ..Host::default()
        };
        assert_eq!(Host::from_files(root), expected);
    }
}
