//! Local files from which a killed command resumes. They are in a private subdirectory of the
//! temporary directory. Losing them only repeats work.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::PathBuf;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use md5::{Digest, Md5};

use crate::{Error, Store};

/// The size of one request of a download.
const RANGE_BYTES: u64 = 16 << 20;

/// A file that outlives its process until [`ResumeFile::finish`].
pub struct ResumeFile {
    /// Locked, and open for reading and appending.
    pub file: File,
    path: Option<PathBuf>,
}

impl ResumeFile {
    /// A later command removes the files that have not been written for this long.
    pub const LIFETIME: Duration = Duration::from_secs(24 * 3_600);

    /// Opens the file for the work that `task` identifies. Without a task, or if that file is
    /// unavailable or in use, opens an anonymous one.
    pub fn open(task: Option<&str>) -> io::Result<ResumeFile> {
        let file = tempfile::tempfile()?;
        let user = file.metadata()?.uid();
        let named = task.and_then(|task| Self::named(user, task).ok());
        Ok(named.unwrap_or(ResumeFile { file, path: None }))
    }

    /// Removes the file's name, so that the next command starts afresh.
    pub fn finish(self) -> File {
        if let Some(path) = &self.path {
            fs::remove_file(path).ok();
        }
        self.file
    }

    fn named(user: u32, task: &str) -> io::Result<ResumeFile> {
        let directory = std::env::temp_dir().join(format!("cstore-resume-{user}"));
        DirBuilder::new()
            .mode(0o700)
            .recursive(true)
            .create(&directory)?;
        // Another user may have created the directory first.
        let found = directory.symlink_metadata()?;
        if !found.is_dir() || found.uid() != user || found.mode() & 0o077 != 0 {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        for entry in fs::read_dir(&directory)?.flatten() {
            let modified = entry.metadata().and_then(|it| it.modified());
            if modified.is_ok_and(|it| it.elapsed().is_ok_and(|age| age > Self::LIFETIME)) {
                fs::remove_file(entry.path()).ok();
            }
        }
        let path = directory.join(BASE64_URL_SAFE_NO_PAD.encode(Md5::digest(task)));
        let file = File::options()
            .create(true)
            .read(true)
            .append(true)
            .open(&path)?;
        file.try_lock()?;
        Ok(ResumeFile {
            file,
            path: Some(path),
        })
    }
}

/// Copies an object to an anonymous temporary file, and returns that and its size. Continues an
/// interrupted download of the same version. `progress` receives the bytes so far and the total.
///
/// # Errors
/// The outer error is the store's, and the inner one that of the temporary directory.
pub fn download(
    store: &dyn Store,
    key: &str,
    progress: impl Fn(u64, u64),
) -> Result<io::Result<(File, u64)>, Error> {
    let version = store.version(key)?;
    let size = version.bytes;
    let task = store.remote_id().zip(version.tag.as_ref());
    let task = task.map(|(store, tag)| format!("{store} {key} {tag} {size}"));
    let mut partial = match PartialDownload::open(task.as_deref()) {
        Ok(partial) => partial,
        Err(error) => return Ok(Err(error)),
    };
    for start in (partial.bytes..size).step_by(RANGE_BYTES as usize) {
        progress(start, size);
        let range = store.get_range(key, start..size.min(start + RANGE_BYTES))?;
        if let Err(error) = partial.append(&range) {
            partial.finish();
            return Ok(Err(error));
        }
    }
    let is_unchanged = partial.bytes == size && store.version(key)? == version;
    let mut file = partial.finish();
    if !is_unchanged {
        let cause = "the object was replaced during the download";
        return Err(Error::failed("read", store.url(key), cause));
    }
    Ok(file.rewind().map(|()| (file, size)))
}

/// The start of an object. Nothing is synced, so each range has a checksum.
struct PartialDownload {
    content: ResumeFile,
    checksums: ResumeFile,
    bytes: u64,
}

impl PartialDownload {
    /// Keeps the leading ranges that are intact.
    fn open(task: Option<&str>) -> io::Result<Self> {
        let open = |part| ResumeFile::open(task.map(|it| format!("{part} {it}")).as_deref());
        let (content, mut checksums) = (open("content")?, open("checksums")?);
        let (mut bytes, mut checksum_bytes, mut expected) = (0, 0, [0; 4]);
        while checksums.file.read_exact(&mut expected).is_ok() {
            let mut range = Vec::new();
            (&content.file).take(RANGE_BYTES).read_to_end(&mut range)?;
            if crc32c::crc32c(&range).to_le_bytes() != expected {
                break;
            }
            bytes += range.len() as u64;
            checksum_bytes += expected.len() as u64;
        }
        content.file.set_len(bytes)?;
        checksums.file.set_len(checksum_bytes)?;
        Ok(PartialDownload {
            content,
            checksums,
            bytes,
        })
    }

    fn append(&mut self, range: &[u8]) -> io::Result<()> {
        self.content.file.write_all(range)?;
        self.bytes += range.len() as u64;
        self.checksums
            .file
            .write_all(&crc32c::crc32c(range).to_le_bytes())
    }

    fn finish(self) -> File {
        self.checksums.finish();
        self.content.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_download_keeps_its_intact_ranges_and_is_not_shared() {
        let unique = tempfile::tempdir().expect("a directory");
        let open = || PartialDownload::open(unique.path().to_str()).expect("opened");
        let mut first = open();
        first
            .append(&vec![1; RANGE_BYTES as usize])
            .expect("written");
        first.append(b"torn").expect("written");
        first
            .content
            .file
            .set_len(RANGE_BYTES + 2)
            .expect("truncated");
        assert_eq!(open().bytes, 0);
        drop(first);
        let mut second = open();
        assert_eq!(second.bytes, RANGE_BYTES);
        second.append(b"end").expect("written");
        drop(second);
        let length = |file: File| file.metadata().expect("a file").len();
        assert_eq!(length(open().finish()), RANGE_BYTES + 3);
        assert_eq!(length(open().finish()), 0);
    }
}
