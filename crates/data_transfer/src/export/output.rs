//! The output file or object, which appears only when it is complete. Until then, a file has a
//! temporary name in the same directory. A file that cannot be renamed over, such as a bind mount,
//! is overwritten from the complete temporary file.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Stdout, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use object_storage::Upload;
use tempfile::NamedTempFile;

use crate::{TransferError, partial};

/// The destination of an export.
pub(crate) enum Output {
    Standard(BufWriter<Stdout>),
    /// A pipe or a device, which is written directly instead of being replaced by a rename.
    Special(BufWriter<File>),
    File(BufWriter<NamedTempFile>, PathBuf),
    Object(BufWriter<Box<dyn Upload>>),
}

impl Output {
    /// Opens the output at `path`. `None` or `-` selects standard output. A file that is replaced
    /// keeps its mode and, where permitted, its owner and group.
    pub fn create(path: Option<&Path>) -> Result<Output, TransferError> {
        Output::with_mode_limit(path, 0o777)
    }

    /// Like [`Output::create`], but grants no permission outside `limit`.
    pub fn with_mode_limit(path: Option<&Path>, limit: u32) -> Result<Output, TransferError> {
        let Some(path) = path.filter(|path| *path != Path::new("-")) else {
            return Ok(Output::Standard(BufWriter::new(io::stdout())));
        };
        let failed = |error: io::Error| TransferError::file(path, error);
        // Replace the target of a symbolic link, not the link.
        let target = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let existing = fs::metadata(&target).ok();
        if existing.as_ref().is_some_and(|it| !it.is_file()) {
            let file = File::options().write(true).open(&target).map_err(failed)?;
            return Ok(Output::Special(BufWriter::new(file)));
        }
        // A replacement starts private, because a later `chmod` does not affect a reader that has
        // already opened it. A new file gets the default mode, subject to the umask.
        let mode = if existing.is_some() { 0o600 } else { 0o666 };
        let file = match partial::claim(partial::parent(&target), mode & limit) {
            Err(error)
                if forbids_rename(&error) && File::options().write(true).open(&target).is_ok() =>
            {
                let file = partial::claim(&std::env::temp_dir(), 0o600).map_err(failed)?;
                return Ok(Output::File(BufWriter::new(file), target));
            }
            claimed => claimed.map_err(failed)?,
        };
        if let Some(existing) = existing {
            copy_access(&existing, file.as_file(), limit);
        }
        Ok(Output::File(BufWriter::new(file), target))
    }

    pub fn is_standard(&self) -> bool {
        matches!(self, Output::Standard(_))
    }

    /// Whether what is written cannot be taken back.
    pub fn is_stream(&self) -> bool {
        matches!(self, Output::Standard(_) | Output::Special(_))
    }

    /// Flushes the output. A file is synced and renamed to its final name.
    pub fn finish(self) -> Result<(), TransferError> {
        let (file, path) = match self {
            Output::Standard(mut out) => return out.flush().map_err(TransferError::Output),
            Output::Special(mut out) => return out.flush().map_err(TransferError::Output),
            Output::Object(out) => {
                let upload = out.into_inner().map_err(io::IntoInnerError::into_error);
                return Ok(upload.map_err(TransferError::Output)?.finish()?);
            }
            Output::File(out, path) => (out, path),
        };
        let file = file
            .into_inner()
            .map_err(|error| TransferError::file(&path, error.error()))?;
        file.as_file()
            .sync_all()
            .map_err(|error| TransferError::file(&path, error))?;
        match file.persist(&path) {
            Ok(_) => sync_name(&path).map_err(|error| TransferError::file(&path, error)),
            Err(failure) if forbids_rename(&failure.error) => File::options()
                .write(true)
                .open(&path)
                .and_then(|target| overwrite(target, failure.file.path()))
                .map_err(|error| TransferError::file(&path, error)),
            Err(failure) => Err(TransferError::file(&path, failure.error)),
        }
    }
}

fn forbids_rename(error: &io::Error) -> bool {
    use io::ErrorKind::{CrossesDevices, PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
    [
        CrossesDevices,
        PermissionDenied,
        ReadOnlyFilesystem,
        ResourceBusy,
    ]
    .contains(&error.kind())
}

/// Moves the contents of `complete` into `target`. Meanwhile it is the only whole copy, so it first
/// gets a name that a restore accepts and that no later run removes.
fn overwrite(mut target: File, complete: &Path) -> io::Result<()> {
    let name = complete.file_stem().unwrap_or_default().to_string_lossy();
    let kept = complete.with_file_name(name.replace(partial::PREFIX, "cstore-complete-"));
    let mut source = File::open(complete)?;
    fs::rename(complete, &kept)?;
    let copied = sync_name(&kept)
        .and_then(|()| check_room(&mut target, source.metadata()?.len()))
        .and_then(|()| target.set_len(0))
        .and_then(|()| io::copy(&mut source, &mut target))
        .and_then(|_| target.sync_all());
    copied.map_err(|error| {
        io::Error::other(format!(
            "{error}; the complete output is in {}",
            kept.display()
        ))
    })?;
    fs::remove_file(kept)
}

/// Grows `file` to `length` bytes and shrinks it again, so that a full disk is noticed while the
/// file still has its contents.
fn check_room(file: &mut File, length: u64) -> io::Result<()> {
    let old_length = file.seek(SeekFrom::End(0))?;
    let mut growth = io::repeat(0).take(length.saturating_sub(old_length));
    let grown = io::copy(&mut growth, file).and_then(|_| file.sync_data());
    file.set_len(old_length)?;
    grown.and_then(|()| file.rewind())
}

/// Makes a rename to `path` durable, unless its directory is write-only or cannot be synced.
fn sync_name(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    match File::open(partial::parent(path)).and_then(|directory| directory.sync_all()) {
        Err(error) if [InvalidInput, PermissionDenied, Unsupported].contains(&error.kind()) => {
            Ok(())
        }
        synced => synced,
    }
}

/// Copies the owner, group and mode as far as the user and the file system allow. After a failure,
/// the file is less accessible than the one that it replaces, never more.
pub(crate) fn copy_access(from: &Metadata, to: &File, mut limit: u32) {
    if fchown(to, None, Some(from.gid())).is_err() {
        // The group's permissions would apply to another group, so keep only those of everyone.
        limit &= 0o707 | (from.mode() << 3);
    }
    to.set_permissions(Permissions::from_mode(from.mode() & limit))
        .ok();
    fchown(to, Some(from.uid()), None).ok();
}

impl Write for Output {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        match self {
            Output::Standard(out) => out.write(buffer),
            Output::Special(out) => out.write(buffer),
            Output::File(out, _) => out.write(buffer),
            Output::Object(out) => out.write(buffer),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Output::Standard(out) => out.flush(),
            Output::Special(out) => out.flush(),
            Output::File(out, _) => out.flush(),
            Output::Object(out) => out.flush(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_copy_keeps_the_output_under_a_lasting_name() {
        for is_writable in [true, false] {
            let root = tempfile::tempdir().expect("a directory");
            let [path, complete, kept] =
                ["a", ".cstore-partial-x.tmp", "cstore-complete-x"].map(|it| root.path().join(it));
            fs::write(&path, "older").expect("writable");
            fs::write(&complete, "new").expect("writable");
            let target = File::options().read(true).write(is_writable).open(&path);
            assert_eq!(
                overwrite(target.expect("it exists"), &complete).is_ok(),
                is_writable
            );
            assert_eq!(kept.exists(), !is_writable);
            let whole = if is_writable { path } else { kept };
            assert_eq!(fs::read(whole).expect("it exists"), b"new");
        }
    }
}
