//! The output file or object, which appears only when it is complete. Until then, a file has a
//! temporary name in the same directory. A file that cannot be renamed over, such as a bind mount,
//! is overwritten from the complete temporary file.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, BufWriter, Stdout, Write};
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
            Ok(_) => Ok(()),
            Err(failure) if forbids_rename(&failure.error) => overwrite(&path, failure.file),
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

/// Copies `complete` into `path`, and keeps it if that fails halfway.
fn overwrite(path: &Path, mut complete: NamedTempFile) -> Result<(), TransferError> {
    let mut target = File::create(path).map_err(|error| TransferError::file(path, error))?;
    let copied = complete
        .reopen()
        .and_then(|mut it| io::copy(&mut it, &mut target));
    copied.and_then(|_| target.sync_all()).map_err(|error| {
        complete.disable_cleanup(true);
        let kept = complete.path().display();
        TransferError::file(
            path,
            format!("{error}; move the complete output from {kept}"),
        )
    })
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
