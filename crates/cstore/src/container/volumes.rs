//! The image's two volumes, and which of them a container uses.
//!
//! The engine mounts an anonymous volume at each path that the user leaves alone, so a mount by
//! itself says nothing. A volume counts as chosen if it holds data or is not anonymous.

use std::io::ErrorKind;
use std::path::Path;

/// The volume of the `mongo` image, which is also its data directory.
pub(super) const MONGOD: &str = "/data/db";
/// The volume of `cstore serve`, and the data directory in it.
pub(super) const SERVE: &str = "/var/lib/cstore";
pub(super) const SERVE_DATA: &str = "/var/lib/cstore/data";

/// The evidence that a volume is meant to be used, weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Usage {
    None,
    /// An empty named volume or bind mount.
    Mounted,
    HasData,
}

/// The state of both volumes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Volumes {
    pub mongod: Usage,
    pub serve: Usage,
}

impl Volumes {
    pub fn inspect() -> Volumes {
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let usage = |volume, data_dir| {
            if has_data(Path::new(data_dir)) {
                Usage::HasData
            } else if is_mounted_by_name(&mounts, volume) || is_mounted_by_name(&mounts, data_dir) {
                Usage::Mounted
            } else {
                Usage::None
            }
        };
        Volumes {
            mongod: usage(MONGOD, MONGOD),
            serve: usage(SERVE, SERVE_DATA),
        }
    }

    /// Whether a server in `/data/db` would ignore the volume that the user has chosen.
    pub fn prefer_serve(self) -> bool {
        self.serve > self.mongod
    }
}

/// A directory that this user may not read can hold anything.
fn has_data(directory: &Path) -> bool {
    match std::fs::read_dir(directory) {
        Ok(mut entries) => {
            entries.any(|entry| !entry.is_ok_and(|it| it.file_name() == "lost+found"))
        }
        Err(error) => error.kind() != ErrorKind::NotFound,
    }
}

/// Docker, Podman and containerd name an anonymous volume with 64 hexadecimal digits. The fourth
/// and fifth fields of `mountinfo` are the source directory and the mount point (proc(5)).
fn is_mounted_by_name(mountinfo: &str, path: &str) -> bool {
    let mut sources = mountinfo.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(3);
        let source = fields.next()?;
        (fields.next()? == path).then_some(source)
    });
    sources.next_back().is_some_and(|source| {
        let name = source.trim_end_matches("/_data").rsplit('/').next();
        !name.is_some_and(|name| name.len() == 64 && name.bytes().all(|it| it.is_ascii_hexdigit()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anonymous_volumes_are_not_chosen() {
        let id = "0123456789abcdef".repeat(4);
        for (source, is_named) in [
            (format!("/var/lib/docker/volumes/{id}/_data"), false),
            (format!("/containerd/containers/{id}/volumes/{id}"), false),
            ("/var/lib/docker/volumes/cstore/_data".to_owned(), true),
            ("/home/me/my\\040data".to_owned(), true),
            ("/".to_owned(), true),
        ] {
            let mounts = format!("1 0 0:5 / / rw - overlay\n9 1 8:1 {source} {SERVE} rw - ext4\n");
            assert_eq!(is_mounted_by_name(&mounts, SERVE), is_named, "{source}");
            assert!(!is_mounted_by_name(&mounts, MONGOD));
        }
    }
}
