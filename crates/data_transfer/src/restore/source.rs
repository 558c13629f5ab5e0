//! The input of a restore. A file's format is detected from its contents, not its name.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use bson::RawDocumentBuf;
use flate2::bufread::MultiGzDecoder;
use state_machine::catalog::time_series::BUCKETS_PREFIX;

use super::content::{Content, kind_of};
use super::options::RestoreOptions;
use crate::TransferError;
use crate::dump_format::{
    ArchiveItem, ArchiveReader, DOCUMENTS, Damage, Documents, GZIP_MAGIC, METADATA, Metadata,
    OF_DATABASE, OPLOG, unescaped,
};
use crate::partial::{self, MIXED_MARKER};
use crate::progress::{CountingReader, TransferProgress};

const BUFFER_BYTES: usize = 1 << 20;
/// Bytes read from one file before switching to the next open file.
const TURN_BYTES: usize = 64 << 10;
/// Bytes needed to detect the format.
const DETECTION_BYTES: usize = 512;
const UNFINISHED: &str = "the dump was killed or is still running";

/// One collection or view of a dump.
#[derive(Clone, Debug, Default)]
pub(super) struct Entry {
    /// The database name; empty for the oplog.
    pub database: String,
    pub collection: String,
    /// Options and indexes; `None` if the dump has no metadata for the collection.
    pub metadata: Option<Metadata>,
    /// The collection's `.bson` file; `None` in an archive, or if the entry has only metadata.
    file: Option<PathBuf>,
    pub has_documents: bool,
}

impl Entry {
    pub fn is_oplog(&self) -> bool {
        self.database.is_empty() && self.collection == OPLOG
    }

    pub fn is_view(&self) -> bool {
        self.metadata.as_ref().is_some_and(Metadata::is_view)
    }

    /// Whether the entry holds a time series in MongoDB's bucket format.
    pub fn has_buckets(&self) -> bool {
        self.metadata
            .as_ref()
            .is_some_and(|it| it.kind == "timeseries")
    }

    /// Passes a document to `take`, or each measurement if the document is a bucket.
    fn unpack(
        &self,
        place: usize,
        document: Option<RawDocumentBuf>,
        take: Take<'_>,
    ) -> Result<(), TransferError> {
        let Some(bucket) = document.as_ref().filter(|_| self.has_buckets()) else {
            return take(place, document);
        };
        let series = self
            .metadata
            .as_ref()
            .and_then(|it| it.options.get_document("timeseries").ok());
        let meta_field = series.and_then(|series| series.get_str("metaField").ok());
        let measurements = requests::unpack_bucket(bucket, meta_field)
            .map_err(|error| TransferError::Failed(format!("{}: {error}", self.name())))?;
        measurements
            .into_iter()
            .try_for_each(|it| take(place, Some(it)))
    }

    pub fn name(&self) -> String {
        format!("{}.{}", self.database, self.collection)
    }
}

/// A dump. Unless it is a stream, its documents can be read repeatedly.
pub(super) struct Source {
    path: PathBuf,
    pub entries: Vec<Entry>,
    kind: Kind,
    /// The total on-disk size of the files with documents.
    pub bytes: u64,
    /// How many files of a dump directory are read in an interleaved fashion; at least 1.
    pub parallel_files: usize,
    /// Files that are ignored because they exist both compressed and uncompressed.
    pub ambiguous: Vec<PathBuf>,
}

enum Kind {
    Folder,
    Archive,
    /// An archive from a pipe. Its header has been read, and the rest can be read only once.
    Stream(Box<ArchiveReader<Box<dyn Read>>>),
    /// The documents of one collection from a pipe.
    Documents(Documents<Box<dyn Read>>),
}

/// A callback that receives an entry's index with each of the entry's documents, and with `None`
/// after the last document.
pub(super) type Take<'a> =
    &'a mut dyn FnMut(usize, Option<RawDocumentBuf>) -> Result<(), TransferError>;

impl Source {
    fn new(path: &Path, entries: Vec<Entry>, kind: Kind) -> Source {
        Source {
            path: path.to_owned(),
            entries,
            kind,
            bytes: 0,
            parallel_files: 1,
            ambiguous: Vec::new(),
        }
    }

    /// Opens a dump. The flags name the target database and collection for a single-database
    /// directory or a single-collection file.
    pub fn open(path: &Path, args: &RestoreOptions) -> Result<Source, TransferError> {
        if path
            .iter()
            .any(|it| it.to_string_lossy().starts_with(partial::PREFIX))
        {
            return Err(named(path, UNFINISHED.to_owned()));
        }
        if path == Path::new("-") {
            return stream(path, args);
        }
        let metadata = fs::metadata(path).map_err(|error| named(path, error.to_string()))?;
        if metadata.is_dir() {
            return folder(path, args);
        }
        if !metadata.is_file() {
            return stream(path, args);
        }
        let mut source = match kind(path)? {
            Content::Archive => {
                let archive = ArchiveReader::new(reader(path, &TransferProgress::hidden())?)
                    .map_err(|damage| named(path, damage.to_string()))?;
                let entries = entries_of(&archive).map_err(|reason| named(path, reason))?;
                Source::new(path, entries, Kind::Archive)
            }
            Content::Documents => one_file(path, args)?,
            // Metadata shows that this is an empty collection, not the output of a failed command.
            Content::Empty => one_file(path, args)
                .ok()
                .filter(|it| it.entries[0].metadata.is_some())
                .ok_or_else(|| {
                    TransferError::file(
                        path,
                        "the file is empty; to restore an empty collection, specify its directory",
                    )
                })?,
            Content::Backup => {
                return Err(named(
                    path,
                    "this is a cluster backup, not a dump; restore it as a new cluster with \
                     cstore restore --from FILE --data-dir DIR"
                        .to_owned(),
                ));
            }
            Content::Other(what) => return Err(named(path, what)),
        };
        source.bytes = metadata.len();
        Ok(source)
    }

    /// Makes `file` the oplog of a dump directory.
    pub fn set_oplog(&mut self, file: &Path) -> Result<(), TransferError> {
        let metadata = fs::metadata(file).map_err(|error| named(file, error.to_string()))?;
        if !matches!(self.kind, Kind::Folder) || !metadata.is_file() {
            return Err(TransferError::file(
                file,
                "--oplog-file requires a regular file and a dump directory",
            ));
        }
        self.bytes += metadata.len();
        self.entries.retain(|it| !it.is_oplog());
        self.entries.push(Entry {
            collection: OPLOG.to_owned(),
            file: Some(file.to_owned()),
            has_documents: true,
            ..Entry::default()
        });
        Ok(())
    }

    /// Whether the dump can be read only once.
    pub fn is_stream(&self) -> bool {
        matches!(self.kind, Kind::Stream(_) | Kind::Documents(_))
    }

    /// Passes every document of the wanted entries to `take`, with buckets unpacked.
    pub fn read(
        &mut self,
        is_wanted: &dyn Fn(usize) -> bool,
        progress: &TransferProgress,
        take: Take<'_>,
    ) -> Result<(), TransferError> {
        let entries = self.entries.clone();
        self.read_packed(is_wanted, progress, &mut |place, document| {
            entries[place].unpack(place, document, &mut *take)
        })
    }

    /// Like [`Source::read`], but passes buckets as they are.
    pub fn read_packed(
        &mut self,
        is_wanted: &dyn Fn(usize) -> bool,
        progress: &TransferProgress,
        take: Take<'_>,
    ) -> Result<(), TransferError> {
        match &mut self.kind {
            Kind::Folder => {
                let entries = self.entries.iter().enumerate();
                let files = entries
                    .filter(|(place, _)| is_wanted(*place))
                    .filter_map(|(place, entry)| Some((place, entry.file.as_deref()?)));
                read_files(files, self.parallel_files, progress, take)
            }
            Kind::Archive => {
                let input = reader(&self.path, progress)?;
                let mut archive = ArchiveReader::new(input)
                    .map_err(|damage| named(&self.path, damage.to_string()))?;
                read_archive(&mut archive, &self.path, &self.entries, is_wanted, take)
            }
            Kind::Stream(archive) => read_archive(
                archive,
                &self.path,
                &self.entries,
                is_wanted,
                &mut counted(progress, take),
            ),
            Kind::Documents(documents) => {
                let mut take = counted(progress, take);
                let damaged = |damage: Damage| named(&self.path, damage.to_string());
                while let Some(document) = documents.next().map_err(damaged)? {
                    if is_wanted(0) {
                        take(0, Some(document))?;
                    }
                }
                take(0, None)
            }
        }
    }
}

/// Adds the number of documents that `take` receives to the progress.
fn counted(
    progress: &TransferProgress,
    take: Take<'_>,
) -> impl FnMut(usize, Option<RawDocumentBuf>) -> Result<(), TransferError> {
    const STEP: u64 = 100;
    let mut count = 0_u64;
    move |place, document| {
        count += 1;
        if count.is_multiple_of(STEP) {
            progress.add(STEP);
        }
        take(place, document)
    }
}

/// Interleaves up to `parallel` files, so that their collections can be filled at the same time.
fn read_files<'a>(
    mut files: impl Iterator<Item = (usize, &'a Path)>,
    parallel: usize,
    progress: &TransferProgress,
    take: Take<'_>,
) -> Result<(), TransferError> {
    let mut open = VecDeque::new();
    loop {
        for (place, path) in files.by_ref().take(parallel - open.len()) {
            open.push_back((place, path, Documents::new(reader(path, progress)?)));
        }
        let Some((place, path, mut documents)) = open.pop_front() else {
            return Ok(());
        };
        let mut bytes = 0;
        while let Some(document) = documents
            .next()
            .map_err(|damage| named(path, damage.to_string()))?
        {
            bytes += document.as_bytes().len();
            take(place, Some(document))?;
            if bytes >= TURN_BYTES {
                break;
            }
        }
        if bytes >= TURN_BYTES {
            open.push_back((place, path, documents));
        } else {
            take(place, None)?;
        }
    }
}

fn read_archive<R: Read>(
    archive: &mut ArchiveReader<R>,
    path: &Path,
    entries: &[Entry],
    is_wanted: &dyn Fn(usize) -> bool,
    take: Take<'_>,
) -> Result<(), TransferError> {
    let places: BTreeMap<(&str, &str), usize> = entries
        .iter()
        .enumerate()
        .map(|(place, entry)| ((&*entry.database, &*entry.collection), place))
        .collect();
    while let Some(item) = archive
        .next()
        .map_err(|damage| named(path, damage.to_string()))?
    {
        let document = match item {
            ArchiveItem::Document(document) => Some(document),
            ArchiveItem::End => None,
        };
        let (database, collection) = archive.current();
        let series = collection.strip_prefix(BUCKETS_PREFIX);
        let series = series.and_then(|name| places.get(&(database, name)));
        let series = series.filter(|place| entries[**place].has_buckets());
        match series.or_else(|| places.get(&(database, collection))) {
            Some(place) if is_wanted(*place) => take(*place, document)?,
            Some(_) => {}
            None => {
                let reason = format!(
                    "the archive contains {database}.{collection}, which its header does not \
                     list"
                );
                return Err(named(path, reason));
            }
        }
    }
    Ok(())
}

/// Opens a file, and decompresses it if necessary.
fn reader(path: &Path, progress: &TransferProgress) -> Result<Box<dyn Read>, TransferError> {
    let file = File::open(path).map_err(|error| named(path, error.to_string()))?;
    let counted = CountingReader::new(file, progress.clone());
    decompressed(Box::new(counted)).map_err(|error| named(path, error.to_string()))
}

fn decompressed(input: Box<dyn Read>) -> io::Result<Box<dyn Read>> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    Ok(match input.fill_buf()?.starts_with(&GZIP_MAGIC) {
        true => Box::new(BufReader::with_capacity(
            BUFFER_BYTES,
            MultiGzDecoder::new(input),
        )),
        false => Box::new(input),
    })
}

/// Opens standard input or a pipe. The input must be an archive, the only format that has all
/// metadata in a leading header, unless the flags name a collection for its documents.
fn stream(path: &Path, args: &RestoreOptions) -> Result<Source, TransferError> {
    let input: Box<dyn Read> = match path == Path::new("-") {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path).map_err(|error| named(path, error.to_string()))?),
    };
    let name = match path == Path::new("-") {
        true => Path::new("standard input"),
        false => path,
    };
    let failed = |error: io::Error| named(name, error.to_string());
    let (mut input, mut start) = (decompressed(input).map_err(failed)?, Vec::new());
    input
        .by_ref()
        .take(5)
        .read_to_end(&mut start)
        .map_err(failed)?;
    let content = kind_of(&start);
    let input: Box<dyn Read> = Box::new(io::Cursor::new(start).chain(input));
    if let (Content::Documents, Some(database), Some(collection)) = (
        content,
        args.database_for_file().map(str::to_owned),
        args.collection.clone(),
    ) {
        let entry = Entry {
            database,
            collection,
            has_documents: true,
            ..Entry::default()
        };
        return Ok(Source::new(
            name,
            vec![entry],
            Kind::Documents(Documents::new(input)),
        ));
    }
    let archive = ArchiveReader::new(input).map_err(|damage| named(name, damage.to_string()))?;
    let entries = entries_of(&archive).map_err(|reason| named(name, reason))?;
    Ok(Source::new(name, entries, Kind::Stream(Box::new(archive))))
}

fn entries_of<R: Read>(archive: &ArchiveReader<R>) -> Result<Vec<Entry>, String> {
    let mut entries = Vec::new();
    for listed in &archive.entries {
        let metadata = match listed.metadata.as_str() {
            "" => None,
            text => {
                let mut metadata = Metadata::parse(text, &listed.collection).map_err(|reason| {
                    let (database, collection) = (&listed.database, &listed.collection);
                    format!("invalid metadata for {database}.{collection}: {reason}")
                })?;
                if !listed.kind.is_empty() {
                    metadata.kind.clone_from(&listed.kind);
                }
                Some(metadata)
            }
        };
        entries.push(Entry {
            database: listed.database.clone(),
            collection: listed.collection.clone(),
            has_documents: !metadata.as_ref().is_some_and(Metadata::is_view),
            metadata,
            file: None,
        });
    }
    Ok(entries)
}

/// Opens a dump directory, or the directory of one database.
fn folder(path: &Path, args: &RestoreOptions) -> Result<Source, TransferError> {
    let mut source = Source::new(path, Vec::new(), Kind::Folder);
    let listed = listed(path)?;
    let has = |name: &str| listed.iter().any(|(found, _)| found == name);
    if has("WiredTiger") {
        let reason = "this is a mongod data directory; start mongod on it and run mongodump";
        return Err(named(path, reason.to_owned()));
    }
    if has("identity") && has("wal") {
        let reason = "this is a cstore data directory; start it with cstore serve --data-dir";
        return Err(named(path, reason.to_owned()));
    }
    let is_oplog = |name: &str| without_gz(name) == format!("{OPLOG}{DOCUMENTS}");
    let is_database = listed
        .iter()
        .any(|(name, is_folder)| !is_folder && !is_oplog(name) && is_of_collection(name));
    if is_database {
        let absolute = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let own = absolute
            .file_name()
            .map(|name| name.to_string_lossy().into_owned());
        // The plan sees only the new name.
        if args.database_for_directory().is_some() {
            args.check_drop(own.as_deref().unwrap_or_default())?;
        }
        let database = args.database_for_directory().or(own).unwrap_or_default();
        add_database(&mut source, path, &database, args.gzip)?;
        return Ok(source);
    }
    for (name, is_folder) in &listed {
        // Only root can read this directory of a volume.
        let is_reserved = name == "lost+found" && fs::read_dir(path.join(name)).is_err();
        if *is_folder && !is_reserved && !name.starts_with(partial::PREFIX) {
            add_database(&mut source, &path.join(name), name, args.gzip)?;
        } else if is_oplog(name) {
            source.set_oplog(&path.join(name))?;
        }
    }
    if source.entries.is_empty() && listed.iter().any(|it| it.0.starts_with(partial::PREFIX)) {
        return Err(named(path, UNFINISHED.to_owned()));
    }
    match source.entries.is_empty() && !args.mongo_tool && args.oplog_file.is_none() {
        false => Ok(source),
        true => Err(named(
            path,
            "no dump found: expected files named DATABASE/COLLECTION.bson".to_owned(),
        )),
    }
}

/// The sorted names in a directory, and whether each is a directory.
fn listed(path: &Path) -> Result<Vec<(String, bool)>, TransferError> {
    let failed = |error: io::Error| named(path, error.to_string());
    let mut names = Vec::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let is_folder = entry.path().is_dir();
        names.push((entry.file_name().to_string_lossy().into_owned(), is_folder));
    }
    if names.iter().any(|(name, _)| name == MIXED_MARKER) {
        let reason = format!(
            "a dump was interrupted while it replaced these files, so some may be missing or from \
             an earlier dump; dump the whole database again, or delete {MIXED_MARKER} to \
             restore them anyway"
        );
        return Err(named(path, reason));
    }
    // macOS stores the attributes of `c.bson` in `._c.bson`. Skipping such files is safe, because
    // no collection name starts with a dot.
    names.retain(|(name, _)| !name.starts_with("._"));
    names.sort();
    Ok(names)
}

fn without_gz(name: &str) -> &str {
    name.strip_suffix(".gz").unwrap_or(name)
}

fn is_of_collection(name: &str) -> bool {
    let name = without_gz(name);
    name.ends_with(DOCUMENTS) || name.ends_with(METADATA)
}

fn add_database(
    source: &mut Source,
    path: &Path,
    database: &str,
    prefers_gzip: bool,
) -> Result<(), TransferError> {
    let mut found: BTreeMap<String, Entry> = BTreeMap::new();
    for (name, is_folder) in listed(path)? {
        let plain = without_gz(&name);
        let file = path.join(&name);
        let (stem, is_metadata) = match plain.strip_suffix(METADATA) {
            Some(stem) => (stem, true),
            None => match plain.strip_suffix(DOCUMENTS) {
                Some(stem) => (stem, false),
                None => continue,
            },
        };
        if is_folder {
            continue;
        }
        let preferred = format!("{plain}{}", if prefers_gzip { ".gz" } else { "" });
        if name != preferred && path.join(preferred).exists() {
            source.ambiguous.push(file);
            continue;
        }
        let entry = found.entry(stem.to_owned()).or_insert_with(|| Entry {
            database: database.to_owned(),
            collection: match stem.starts_with(OF_DATABASE) {
                true => stem.to_owned(),
                false => unescaped(stem).into_owned(),
            },
            ..Entry::default()
        });
        if is_metadata {
            let metadata = metadata_of(&file, &entry.collection)?;
            entry.collection.clone_from(&metadata.collection);
            entry.metadata = Some(metadata);
        } else {
            source.bytes += fs::metadata(&file).map_or(0, |metadata| metadata.len());
            entry.file = Some(file);
            entry.has_documents = true;
        }
    }
    let series: Vec<String> = found
        .iter()
        .filter(|(_, it)| it.has_buckets())
        .map(|(stem, _)| stem.clone())
        .collect();
    for stem in series {
        let buckets = found.remove(&format!("{BUCKETS_PREFIX}{stem}"));
        if let (Some(buckets), Some(entry)) = (buckets, found.get_mut(&stem)) {
            (entry.file, entry.has_documents) = (buckets.file, true);
        }
    }
    source.entries.extend(found.into_values());
    Ok(())
}

fn metadata_of(file: &Path, collection: &str) -> Result<Metadata, TransferError> {
    let mut text = String::new();
    let read = reader(file, &TransferProgress::hidden())?.read_to_string(&mut text);
    read.map_err(|error| named(file, error.to_string()))?;
    Metadata::parse(&text, collection)
        .map_err(|reason| named(file, format!("the file is corrupt: {reason}")))
}

/// Opens a single `.bson` file, and the metadata file next to it if there is one.
fn one_file(path: &Path, args: &RestoreOptions) -> Result<Source, TransferError> {
    let file_name = path
        .file_name()
        .map(|name| name.to_string_lossy().into_owned());
    let file_name = file_name.unwrap_or_default();
    let stem = without_gz(&file_name);
    let stem = stem.strip_suffix(DOCUMENTS).unwrap_or(stem);
    let series = stem.strip_prefix(BUCKETS_PREFIX);
    let stem = series.unwrap_or(stem);
    let directory = path.parent().and_then(|it| it.file_name()?.to_str());
    let Some(database) = args
        .database_for_file()
        .or(directory.filter(|_| args.mongo_tool))
    else {
        let reason = "the file contains a single collection; specify the target database with --db";
        return Err(named(path, reason.to_owned()));
    };
    let own = unescaped(stem).into_owned();
    let mut metadata = None;
    for ending in ["", ".gz"] {
        let beside = path.with_file_name(format!("{stem}{METADATA}{ending}"));
        if beside.is_file() {
            metadata = Some(metadata_of(&beside, &own)?);
        }
    }
    if series.is_some() && metadata.is_none() {
        let reason = format!("the buckets of a time series need {stem}{METADATA} beside them");
        return Err(named(path, reason));
    }
    let entry = Entry {
        database: database.to_owned(),
        collection: args.collection.clone().unwrap_or(own),
        metadata,
        file: Some(path.to_owned()),
        has_documents: true,
    };
    Ok(Source::new(path, vec![entry], Kind::Folder))
}

/// Detects the format of a file from its first bytes.
pub(super) fn kind(path: &Path) -> Result<Content, TransferError> {
    let mut start = Vec::new();
    let mut input = reader(path, &TransferProgress::hidden())?.take(DETECTION_BYTES as u64);
    if let Err(error) = input.read_to_end(&mut start) {
        return Err(named(path, format!("the file is corrupt: {error}")));
    }
    Ok(kind_of(&start))
}

fn named(path: &Path, reason: String) -> TransferError {
    TransferError::File {
        path: path.display().to_string(),
        reason,
    }
}
