//! A store in a directory: one file per object, and one subdirectory per segment of a key.
//!
//! Like a bucket, the directory must exist: its absence may mean that a file system is not mounted.
//! Several processes may share it. `writing` makes changes atomic and durable, and
//! `listing` walks the tree.

mod listing;
mod writing;

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use tempfile::NamedTempFile;

use crate::{Error, Location, Object, Store, Upload, key};
use writing::{IfExists, Root};

#[derive(Clone)]
pub(crate) struct DirectoryStore {
    root: Arc<Root>,
}

impl DirectoryStore {
    pub(crate) fn new(path: PathBuf) -> DirectoryStore {
        let root = Arc::new(Root::new(path));
        DirectoryStore { root }
    }

    fn path(&self, action: &'static str, key: &str) -> Result<PathBuf, Error> {
        key::check(key).map_err(|reason| Error::failed(action, self.url(key), reason))?;
        Ok(self.root.path.join(key))
    }

    fn failed(&self, action: &'static str, key: &str, error: io::Error) -> Error {
        Error::failed(action, self.url(key), self.root.explain(error))
    }

    /// Whether the error means that there is no such object, and not that the root is unusable.
    fn is_missing(&self, error: &io::Error) -> bool {
        match error.kind() {
            ErrorKind::IsADirectory => true,
            ErrorKind::NotFound | ErrorKind::NotADirectory => self.root.path.is_dir(),
            _ => false,
        }
    }

    /// Calls `read` with the open file and its size.
    fn read<T>(
        &self,
        key: &str,
        read: impl FnOnce(File, u64) -> io::Result<T>,
    ) -> Result<T, Error> {
        let result = File::open(self.path("read", key)?).and_then(|file| {
            let metadata = file.metadata()?;
            if metadata.is_dir() {
                return Err(ErrorKind::IsADirectory.into());
            }
            read(file, metadata.len())
        });
        result.map_err(|error| {
            if self.is_missing(&error) {
                Error::NotFound { url: self.url(key) }
            } else {
                self.failed("read", key, error)
            }
        })
    }

    fn write(&self, key: &str, content: &[u8], if_exists: IfExists) -> Result<bool, Error> {
        let path = self.path("write", key)?;
        let result = self.root.temporary_file().and_then(|mut file| {
            file.as_file_mut().write_all(content)?;
            self.root.publish(file, &path, if_exists)
        });
        result.map_err(|error| self.failed("write", key, error))
    }

    /// Calls `list` with the path of a directory and the prefix of its keys.
    fn scan<T>(
        &self,
        directory: &str,
        list: impl FnOnce(PathBuf, &str) -> io::Result<Vec<T>>,
    ) -> Result<Vec<T>, Error> {
        let prefix = key::directory_prefix(directory)
            .map_err(|reason| Error::failed("list", self.url(directory), reason))?;
        match list(self.root.path.join(&prefix), &prefix) {
            Err(error) if self.is_missing(&error) => Ok(Vec::new()),
            result => result.map_err(|error| self.failed("list", directory, error)),
        }
    }
}

impl Store for DirectoryStore {
    fn url(&self, key: &str) -> String {
        Location::Directory(self.root.path.clone()).url(key)
    }

    fn put(&self, key: &str, content: Vec<u8>) -> Result<(), Error> {
        self.write(key, &content, IfExists::Replace).map(drop)
    }

    fn create(&self, key: &str, content: Vec<u8>) -> Result<bool, Error> {
        self.write(key, &content, IfExists::Keep)
    }

    fn get(&self, key: &str) -> Result<Vec<u8>, Error> {
        self.get_range(key, 0..u64::MAX)
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Result<Vec<u8>, Error> {
        self.read(key, |mut file, size| {
            let bytes = range.end.min(size).saturating_sub(range.start);
            let mut content = Vec::new();
            content.try_reserve_exact(usize::try_from(bytes).unwrap_or(usize::MAX))?;
            file.seek(SeekFrom::Start(range.start.min(size)))?;
            file.take(bytes).read_to_end(&mut content)?;
            Ok(content)
        })
    }

    fn size(&self, key: &str) -> Result<u64, Error> {
        self.read(key, |_, size| Ok(size))
    }

    fn list(&self, directory: &str, after: Option<&str>) -> Result<Vec<Object>, Error> {
        self.scan(directory, |path, prefix| {
            listing::objects(&path, prefix, after.unwrap_or(""))
        })
    }

    fn list_directories(&self, directory: &str) -> Result<Vec<String>, Error> {
        self.scan(directory, |path, _| listing::directories(&path))
    }

    fn delete(&self, keys: &[String]) -> Result<(), Error> {
        let paths = keys.iter().map(|key| self.path("delete", key));
        let paths = paths.collect::<Result<Vec<_>, _>>()?;
        for (key, path) in keys.iter().zip(&paths) {
            // macOS reports an attempt to unlink a directory as a lack of permission.
            if let Err(error) = fs::remove_file(path)
                && !self.is_missing(&error)
                && !path.is_dir()
            {
                return Err(self.failed("delete", key, error));
            }
        }
        let pruned = self.root.prune_and_sync(&paths);
        pruned.map_err(|error| self.failed("delete from", "", error))
    }

    fn upload(&self, key: &str) -> Result<Box<dyn Upload>, Error> {
        let path = self.path("write", key)?;
        let url = self.url(key);
        let file = self.root.temporary_file();
        let file = Ok(file.map_err(|error| self.failed("write", key, error))?);
        let root = Arc::clone(&self.root);
        Ok(Box::new(FileUpload {
            root,
            path,
            url,
            file,
        }))
    }
}

struct FileUpload {
    root: Arc<Root>,
    path: PathBuf,
    url: String,
    /// The temporary file. After a failed write it is replaced by the error, which deletes the file
    /// and makes later calls fail.
    file: Result<NamedTempFile, Error>,
}

impl Write for FileUpload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let file = self
            .file
            .as_mut()
            .map_err(|it| io::Error::other(it.clone()))?;
        if let Err(cause) = file.as_file_mut().write_all(bytes) {
            let error = Error::failed("write", self.url.clone(), &cause);
            self.file = Err(error.clone());
            return Err(io::Error::new(cause.kind(), error));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Upload for FileUpload {
    fn finish(self: Box<Self>) -> Result<(), Error> {
        match self.root.publish(self.file?, &self.path, IfExists::Replace) {
            Ok(_) => Ok(()),
            Err(error) => Err(Error::failed("write", self.url, self.root.explain(error))),
        }
    }
}
