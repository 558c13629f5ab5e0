//! The output of a dump: a directory, an archive, or one collection's documents on standard output.
//! A file or directory gets its final name only when it is complete and synced.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;
use parking_lot::Mutex;
use serde_json::json;

use super::catalog::Collection;
use super::options::DumpOptions;
use super::staging::Staging;
use crate::TransferError;
use crate::dump_format::{
    ArchiveEntry, ArchiveWriter, DOCUMENTS, METADATA, OPLOG, PRELUDE, archive_path, escaped,
};
use crate::export;

/// A gzip level that is fast enough to keep up with the incoming documents.
const LEVEL: Compression = Compression::new(3);

/// The destination of a dump. Several collections can be written to it concurrently.
pub(super) enum Output {
    Folder(Box<Folder>),
    Archive(Box<Archive>),
    Standard,
}

const TOOL_VERSION: &str = concat!("cstore ", env!("CARGO_PKG_VERSION"));

impl Output {
    pub fn create(
        args: &DumpOptions,
        collections: &[Collection],
        server_version: &str,
    ) -> Result<Output, TransferError> {
        match &args.archive {
            Some(path) => Archive::create(args, path, collections, server_version)
                .map(|archive| Output::Archive(Box::new(archive))),
            None if args.out == Path::new("-") => match collections {
                [_] if args.gzip => Err(TransferError::Failed(
                    "--gzip applies to directories and archives, not to --out -".to_owned(),
                )),
                [_] => Ok(Output::Standard),
                _ => Err(TransferError::Failed(format!(
                    "--out - requires exactly one collection, but {} are selected; use --db \
                     and --collection, or --archive",
                    collections.len()
                ))),
            },
            None => Folder::create(args, collections, server_version)
                .map(|it| Output::Folder(Box::new(it))),
        }
    }

    /// Whether what is written cannot be taken back.
    pub fn is_stream(&self) -> bool {
        match self {
            Output::Folder(_) => false,
            Output::Archive(archive) => archive.out.lock().is_stream(),
            Output::Standard => true,
        }
    }

    /// Appends documents to the collection at index `place`.
    pub fn documents(&self, place: usize, documents: &[u8]) -> Result<(), TransferError> {
        match self {
            Output::Folder(folder) => folder.documents(place, documents),
            Output::Archive(archive) => {
                archive.write(|writer, piece| writer.piece(place, documents, piece))
            }
            Output::Standard => io::stdout()
                .lock()
                .write_all(documents)
                .map_err(TransferError::Output),
        }
    }

    /// Finishes the collection at index `place`.
    pub fn end(&self, place: usize) -> Result<(), TransferError> {
        match self {
            Output::Folder(folder) => folder.end(place),
            Output::Archive(archive) => archive.write(|writer, piece| writer.end(place, piece)),
            Output::Standard => Ok(()),
        }
    }

    /// Adds the oplog of `--oplog` after all collections, and returns its index.
    pub fn begin_oplog(&mut self) -> Result<usize, TransferError> {
        match self {
            Output::Folder(folder) => {
                // As with mongodump, the file has no `.gz` suffix even if it is compressed.
                let path = folder.staging.create("", format!("{OPLOG}{DOCUMENTS}"))?;
                folder.files.push(path);
                Ok(folder.files.len() - 1)
            }
            Output::Archive(archive) => Ok(archive.oplog_place),
            Output::Standard => Ok(0),
        }
    }

    /// Finishes the dump.
    pub fn finish(self) -> Result<(), TransferError> {
        match self {
            Output::Folder(folder) => folder.finish(),
            Output::Archive(archive) => archive.out.into_inner().finish(),
            Output::Standard => io::stdout().lock().flush().map_err(TransferError::Output),
        }
    }
}

/// Compresses `bytes` as one gzip member. Concatenated members form a valid gzip stream.
fn gzipped(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut packer = GzEncoder::new(Vec::with_capacity(bytes.len() / 4), LEVEL);
    packer.write_all(bytes)?;
    packer.finish()
}

/// Lets the disk write a file that has grown by `count` bytes, so that the final sync has little to
/// wait for. On Linux, this advice starts the writes of dirty pages, and frees the written ones,
/// which would otherwise displace the server's data from the page cache.
#[cfg(target_os = "linux")]
fn begin_write_back(file: &File, count: u64) {
    const STEP_BYTES: u64 = 1 << 20;
    if file
        .metadata()
        .is_ok_and(|it| it.len() % STEP_BYTES < count)
    {
        rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).ok();
    }
}

#[cfg(not(target_os = "linux"))]
fn begin_write_back(_: &File, _: u64) {}

/// An output directory.
pub(super) struct Folder {
    staging: Staging,
    /// The database directory, name and contents of the files that belong to no collection. They
    /// are written last, because mongorestore would take a leftover of them for a database.
    last_files: Vec<(String, String, String)>,
    gzip: bool,
    /// The path of each collection's `.bson` file. A file is reopened for every batch, because
    /// keeping all of them open could exceed the open-files limit.
    files: Vec<PathBuf>,
}

impl Folder {
    fn create(
        args: &DumpOptions,
        collections: &[Collection],
        server_version: &str,
    ) -> Result<Folder, TransferError> {
        let may_overwrite = args.overwrite || args.mongo_tool;
        let mut folder = Folder {
            staging: Staging::begin(args, may_overwrite)?,
            last_files: Vec::new(),
            gzip: args.gzip,
            files: Vec::new(),
        };
        for collection in collections {
            folder.add(collection)?;
        }
        let prelude = json!({
            "ServerVersion": server_version, "ToolVersion": TOOL_VERSION,
        });
        if !collections.is_empty() {
            let within = args.database()?.unwrap_or_default();
            folder
                .last_files
                .push((within, folder.name(PRELUDE, ""), prelude.to_string()));
        }
        Ok(folder)
    }

    fn add(&mut self, collection: &Collection) -> Result<(), TransferError> {
        let database = &collection.database;
        let name = match collection.metadata {
            Some(_) => escaped(&collection.name),
            // mongorestore expects names such as `$admin.system.users` unescaped.
            None => collection.name.clone(),
        };
        if let Some(metadata) = &collection.metadata {
            self.write(database, self.name(&name, METADATA), &metadata.to_json())?;
        }
        let path = match collection.source {
            Some(_) => self.staging.create(database, self.name(&name, DOCUMENTS))?,
            None => PathBuf::new(),
        };
        self.files.push(path);
        Ok(())
    }

    fn name(&self, stem: &str, suffix: &str) -> String {
        format!("{stem}{suffix}{}", if self.gzip { ".gz" } else { "" })
    }

    fn write(&mut self, database: &str, name: String, text: &str) -> Result<(), TransferError> {
        let path = self.staging.create(database, name)?;
        let written = match self.gzip {
            true => gzipped(text.as_bytes()).and_then(|text| fs::write(&path, text)),
            false => fs::write(&path, text),
        };
        written.map_err(|error| named(&path, &error))
    }

    fn documents(&self, place: usize, documents: &[u8]) -> Result<(), TransferError> {
        let path = &self.files[place];
        let append = || {
            let mut file = File::options().append(true).open(path)?;
            let packed = self.gzip.then(|| gzipped(documents)).transpose()?;
            let bytes = packed.as_deref().unwrap_or(documents);
            file.write_all(bytes)?;
            begin_write_back(&file, bytes.len() as u64);
            Ok(())
        };
        append().map_err(|error| named(path, &error))
    }

    fn end(&self, place: usize) -> Result<(), TransferError> {
        let path = &self.files[place];
        let sync = || {
            let mut file = File::options().append(true).open(path)?;
            if self.gzip && file.metadata()?.len() == 0 {
                // An empty file is not a valid gzip stream.
                file.write_all(&gzipped(&[])?)?;
            }
            file.sync_all()
        };
        sync().map_err(|error| named(path, &error))
    }

    fn finish(mut self) -> Result<(), TransferError> {
        for (database, name, text) in std::mem::take(&mut self.last_files) {
            self.write(&database, name, &text)?;
        }
        self.staging.commit()
    }
}

/// An archive that is written block by block.
pub(super) struct Archive {
    writer: Mutex<ArchiveWriter>,
    out: Mutex<export::Output>,
    oplog_place: usize,
    gzip: bool,
}

impl Archive {
    fn create(
        args: &DumpOptions,
        path: &Path,
        collections: &[Collection],
        server_version: &str,
    ) -> Result<Archive, TransferError> {
        let mut entries: Vec<ArchiveEntry> = collections.iter().map(entry).collect();
        if args.oplog {
            entries.push(ArchiveEntry {
                collection: OPLOG.to_owned(),
                ..ArchiveEntry::default()
            });
        }
        let jobs = usize::from(args.parallel_collections);
        let writer = ArchiveWriter::new(entries);
        let head = writer.head(server_version, TOOL_VERSION, jobs);
        let path = archive_path(path, args.gzip);
        let archive = Archive {
            writer: Mutex::new(writer),
            out: Mutex::new(export::Output::with_mode_limit(
                Some(&path),
                super::MODE_LIMIT,
            )?),
            oplog_place: collections.len(),
            gzip: args.gzip,
        };
        archive.put(&head)?;
        Ok(archive)
    }

    fn write(
        &self,
        make: impl FnOnce(&mut ArchiveWriter, &mut Vec<u8>) -> io::Result<()>,
    ) -> Result<(), TransferError> {
        let mut piece = Vec::new();
        make(&mut self.writer.lock(), &mut piece).map_err(TransferError::Output)?;
        self.put(&piece)
    }

    fn put(&self, bytes: &[u8]) -> Result<(), TransferError> {
        let written = match self.gzip {
            true => gzipped(bytes).and_then(|bytes| self.out.lock().write_all(&bytes)),
            false => self.out.lock().write_all(bytes),
        };
        written.map_err(TransferError::Output)
    }
}

fn entry(collection: &Collection) -> ArchiveEntry {
    let metadata = collection.metadata.as_ref();
    ArchiveEntry {
        database: collection.database.clone(),
        collection: collection.name.clone(),
        metadata: metadata.map_or_else(String::new, |metadata| metadata.to_json()),
        kind: metadata.map_or_else(String::new, |metadata| metadata.kind.clone()),
    }
}

fn named(path: &Path, error: &io::Error) -> TransferError {
    TransferError::File {
        path: path.display().to_string(),
        reason: error.to_string(),
    }
}
