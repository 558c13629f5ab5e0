//! The output file or object, which appears only when it is complete. Until then, a file has a
//! temporary name in the same directory.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, BufWriter, Stdout, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use object_storage::Upload;
use tempfile::NamedTempFile;

use crate::TransferError;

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

    /// Like [`Output::create`], but grants nothing to the group and to others, for a file that may
    /// hold password hashes.
    pub fn create_private(path: &Path) -> Result<Output, TransferError> {
        Output::with_mode_limit(Some(path), 0o700)
    }

    fn with_mode_limit(path: Option<&Path>, limit: u32) -> Result<Output, TransferError> {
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
        let directory = match target.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        // A replacement starts private, because a later `chmod` does not affect a reader that has
        // already opened it. A new file gets the default mode, subject to the umask.
        let mode = if existing.is_some() { 0o600 } else { 0o666 };
        let file = tempfile::Builder::new()
            .prefix(".export-")
            .permissions(Permissions::from_mode(mode & limit))
            .tempfile_in(directory)
            .map_err(failed)?;
        if let Some(existing) = existing {
            copy_access(&existing, file.as_file(), limit);
        }
        Ok(Output::File(BufWriter::new(file), target))
    }

    pub fn is_standard(&self) -> bool {
        matches!(self, Output::Standard(_))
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
        file.persist(&path)
            .map_err(|error| TransferError::file(&path, error.error))?;
        Ok(())
    }
}

/// Copies the owner, group and mode as far as the user and the file system allow. After a failure,
/// the file is less accessible than the one that it replaces, never more.
fn copy_access(from: &Metadata, to: &File, mut limit: u32) {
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
