//! The persistent form of the catalog: one record per collection, and one record for the next
//! collection and index ids. The first byte of each record is its format version.

use std::ops::Bound;
use std::path::PathBuf;
use std::sync::Arc;

use document::text::StopWords;
use storage_engine::{Engine, StorageFault};

use super::spec::{dbref_path, parse_fields};
use super::time_series::SeriesIndex;
use super::{
    ArrayPaths, Attachment, Catalog, CollectionCounts, CollectionEntry, CountersCell, IndexEntry,
    IndexKind, IndexState, Layout, Namespace, PartialFilter, Rules, SearchIndexEntry, Shadow,
    ShadowState, StoredTypes, collation, expiry, kind, option_versions, text,
};
use crate::fields::{DecodeError, Input, Output};
use crate::keyspace;

const VERSION: u8 = 1;
/// Used for a collection with a partial or collated index, which version 1 readers would maintain
/// incorrectly. The encoding is unchanged; the new version byte only makes those readers reject the
/// record.
const VERSION_OF_PARTIAL_INDEXES: u8 = 2;
/// Used for a collection with a hashed, wildcard or text index. The encoding is unchanged.
const VERSION_OF_KINDS: u8 = 3;
/// Used for a collection with a unique text index or an index on a DBRef field. The encoding is
/// unchanged.
const VERSION_OF_SECOND_EDITION: u8 = 4;
/// Appends a flag to the record: whether the collection has a write journal (`write_journal.rs`).
const VERSION_OF_WRITE_JOURNALS: u8 = 5;
/// Used for a collection with keys longer than `KEY_BYTES_MAX`, a collated `_id_` or MongoDB's
/// English stop words. Appends a byte for the stop word lists to each index, and the
/// `has_long_keys` flag to the record.
const VERSION_OF_LONG_KEYS: u8 = 6;
/// Appends the layout to the record: 0 for clustered, 1 for record ids (followed by the index id of
/// the `_id` map), or 2 for a time series.
const VERSION_OF_LAYOUTS: u8 = 7;
/// Used for a collection with search indexes or a TTL on `_id`, or with an index that has a build
/// id, recorded array paths, MongoDB's stop words for all languages, or text options although it is
/// not a text index.
const VERSION_OF_BUILDS: u8 = 8;
/// Used for a collection, view or index with a supplemented collation. The encoding is unchanged.
const VERSION_OF_COLLATIONS: u8 = 9;
/// Used for a collection with an index whose entries have types, or that records ambiguous field
/// names.
const VERSION_OF_ENTRY_TYPES: u8 = 10;
/// Used for a time series with an index that has entries per series.
const VERSION_OF_SERIES_INDEXES: u8 = 11;
/// Used for a collection with an index that has [`StoredTypes::ValuesAndArrays`], or a partial
/// filter of feature level 11, which older readers would ignore.
const VERSION_OF_ARRAY_TYPES: u8 = 12;

/// Introduces an index's optional `Shadow`, which is encoded before the index state.
const SHADOW_TAG: u8 = 2;
/// Introduces an index's optional build id, which is encoded before the shadow.
const BUILD_TAG: u8 = 3;
/// Introduces an index's optional array paths, which are encoded before the build id.
const ARRAY_PATHS_TAG: u8 = 4;
/// Introduces the optional search indexes, which are encoded after the layout.
const SEARCH_INDEXES_TAG: u8 = 5;
/// Marks an index whose entries have types. It is encoded before the array paths.
const ENTRY_TYPES_TAG: u8 = 6;
/// Marks a wildcard index that records ambiguous field names, at the same place.
const AMBIGUOUS_NAMES_TAG: u8 = 7;
/// Introduces an index's optional `SeriesIndex`, which is encoded after those marks.
const SERIES_INDEX_TAG: u8 = 8;
/// Replaces `ENTRY_TYPES_TAG` for an index that has [`StoredTypes::ValuesAndArrays`].
const ARRAY_TYPES_TAG: u8 = 9;

/// The fault for corrupt data in the local engine.
pub(crate) fn damaged(action: &'static str, detail: impl ToString) -> StorageFault {
    StorageFault::Damaged {
        dir: PathBuf::from("engine"),
        action,
        detail: detail.to_string(),
    }
}

/// The catalog record of a collection.
pub fn encode_collection(collection: &CollectionEntry) -> Vec<u8> {
    let mut output = Output::default();
    let version = version_of(collection);
    output.u8(version);
    output.namespace(&collection.namespace);
    output.bytes.extend_from_slice(&collection.uuid);
    output.document(&collection.options);
    output.count(collection.indexes.len());
    for index in &collection.indexes {
        encode_index(&mut output, index);
        if version >= VERSION_OF_LONG_KEYS {
            encode_stop_words(&mut output, stop_words(index));
        }
    }
    if version >= VERSION_OF_WRITE_JOURNALS {
        output.bool(collection.has_write_journal);
    }
    if version >= VERSION_OF_LONG_KEYS {
        output.bool(collection.has_long_keys);
    }
    if version >= VERSION_OF_LAYOUTS {
        encode_layout(&mut output, collection.layout);
    }
    encode_search_indexes(&mut output, &collection.search_indexes);
    output.bytes
}

fn encode_search_indexes(output: &mut Output, indexes: &[Arc<SearchIndexEntry>]) {
    if !indexes.is_empty() {
        output.u8(SEARCH_INDEXES_TAG);
        output.count(indexes.len());
        indexes.iter().for_each(|index| index.encode(output));
    }
}

fn decode_search_indexes(
    input: &mut Input<'_>,
    version: u8,
) -> Result<Vec<Arc<SearchIndexEntry>>, DecodeError> {
    const FIELD: &str = "search indexes";
    if version < VERSION_OF_BUILDS || input.remaining().first() != Some(&SEARCH_INDEXES_TAG) {
        return Ok(Vec::new());
    }
    input.u8(FIELD)?;
    (0..input.count(1, FIELD)?)
        .map(|_| SearchIndexEntry::decode(input).map(Arc::new))
        .collect()
}

fn encode_layout(output: &mut Output, layout: Layout) {
    match layout {
        Layout::Clustered => output.u8(0),
        Layout::RecordId { id_map } => {
            output.u8(1);
            output.u32(id_map);
        }
        Layout::TimeSeries => output.u8(2),
    }
}

fn decode_layout(input: &mut Input<'_>) -> Result<Layout, DecodeError> {
    match input.u8("layout")? {
        0 => Ok(Layout::Clustered),
        1 => Ok(Layout::RecordId {
            id_map: input.u32("id of the _id map")?,
        }),
        2 => Ok(Layout::TimeSeries),
        value => Err(DecodeError::UnknownValue {
            field: "layout",
            value,
        }),
    }
}

impl Catalog {
    /// Whether the record of any collection needs feature level 9.
    pub fn needs_feature_level_9(&self) -> bool {
        self.collections()
            .any(|collection| version_of(collection) >= VERSION_OF_BUILDS)
    }
}

/// The oldest version whose readers maintain `collection` correctly.
fn version_of(collection: &CollectionEntry) -> u8 {
    let indexes = collection.indexes.iter().map(|index| version_for(index));
    // Skip unknown options. Only log entries before the third edition (command format 6) could
    // store them, and they have no effect.
    let options = option_versions(&collection.options)
        .flatten()
        .map(|known| known.record);
    let journal = collection
        .has_write_journal
        .then_some(VERSION_OF_WRITE_JOURNALS);
    indexes
        .chain(options)
        .chain(journal)
        .chain(
            collection
                .has_supplemented_collation()
                .then_some(VERSION_OF_COLLATIONS),
        )
        .chain((!collection.search_indexes.is_empty()).then_some(VERSION_OF_BUILDS))
        .chain(collection.id_expiry_seconds().map(|_| VERSION_OF_BUILDS))
        .chain(collection.has_long_keys.then_some(VERSION_OF_LONG_KEYS))
        .chain((collection.layout != Layout::Clustered).then_some(VERSION_OF_LAYOUTS))
        .max()
        .unwrap_or(VERSION)
}

/// The oldest version whose readers maintain `index` correctly.
fn version_for(index: &IndexEntry) -> u8 {
    if index.types == StoredTypes::ValuesAndArrays
        || index
            .partial
            .as_ref()
            .is_some_and(PartialFilter::is_extended)
    {
        return VERSION_OF_ARRAY_TYPES;
    }
    if index.per_series.is_some() {
        return VERSION_OF_SERIES_INDEXES;
    }
    if index.has_types() || index.records_ambiguous_names {
        return VERSION_OF_ENTRY_TYPES;
    }
    if index.build.is_some()
        || index.array_paths != ArrayPaths::Unrecorded
        || stop_words(index) == StopWords::Mongo
        || !text::unused_options(&index.kind, &index.spec).is_empty()
    {
        return VERSION_OF_BUILDS;
    }
    if index
        .partial
        .as_ref()
        .is_some_and(PartialFilter::is_geospatial)
    {
        return VERSION_OF_LAYOUTS;
    }
    let is_unique_text = index.unique && matches!(index.kind, IndexKind::Text(_));
    if index.shadow.is_some()
        || kind::is_compound_wildcard(&index.spec)
        || matches!(index.kind, IndexKind::Geo(_))
    {
        VERSION_OF_LAYOUTS
    } else if stop_words(index) == StopWords::MongoEnglish
        || (index.is_primary_key() && !index.is_id())
    {
        VERSION_OF_LONG_KEYS
    } else if is_unique_text || dbref_path(&index.fields).is_some() {
        VERSION_OF_SECOND_EDITION
    } else if !index.kind.is_ordered() {
        VERSION_OF_KINDS
    } else if index.partial.is_some() || index.collation.is_some() {
        VERSION_OF_PARTIAL_INDEXES
    } else {
        VERSION
    }
}

/// The stop word lists of a text index. For other index types, the record stores the oldest lists
/// as a placeholder.
fn stop_words(index: &IndexEntry) -> StopWords {
    match &index.kind {
        IndexKind::Text(text) => text.rules().stop_words(),
        _ => StopWords::Nltk,
    }
}

fn encode_stop_words(output: &mut Output, lists: StopWords) {
    output.u8(match lists {
        StopWords::Nltk => 0,
        StopWords::MongoEnglish => 1,
        StopWords::Mongo => 2,
    });
}

fn decode_stop_words(input: &mut Input<'_>, version: u8) -> Result<StopWords, DecodeError> {
    let field = "stop words";
    match input.u8(field)? {
        0 => Ok(StopWords::Nltk),
        1 => Ok(StopWords::MongoEnglish),
        2 if version >= VERSION_OF_BUILDS => Ok(StopWords::Mongo),
        value => Err(DecodeError::UnknownValue { field, value }),
    }
}

fn encode_index(output: &mut Output, index: &IndexEntry) {
    output.u32(index.id);
    output.str(&index.name);
    output.document(&index.key);
    output.document(&index.spec);
    output.bool(index.unique);
    output.bool(index.sparse);
    output.bool(index.hidden);
    output.bool(index.multikey);
    match index.types {
        StoredTypes::None => {}
        StoredTypes::Values => output.u8(ENTRY_TYPES_TAG),
        StoredTypes::ValuesAndArrays => output.u8(ARRAY_TYPES_TAG),
    }
    if index.records_ambiguous_names {
        output.u8(AMBIGUOUS_NAMES_TAG);
    }
    if let Some(layout) = &index.per_series {
        output.u8(SERIES_INDEX_TAG);
        output.u32(layout.id);
        output.bool(layout.has_time);
        output.optional(layout.converted.as_deref(), Output::bytes);
    }
    encode_array_paths(output, &index.array_paths);
    if let Some(build) = index.build {
        output.u8(BUILD_TAG);
        output.u32(build);
    }
    if let Some(shadow) = &index.shadow {
        output.u8(SHADOW_TAG);
        output.u32(shadow.id);
        let last = match &shadow.state {
            ShadowState::Copying { last } => Some(last.as_slice()),
            ShadowState::Complete => None,
        };
        output.optional(last, Output::bytes);
    }
    match &index.state {
        IndexState::Ready => output.u8(0),
        IndexState::Building { scanned, complete } => {
            output.u8(1);
            output.optional(scanned.as_deref(), Output::bytes);
            output.bool(*complete);
        }
    }
}

/// The inverse of [`encode_collection`].
pub fn decode_collection(
    id: u32,
    bytes: &[u8],
    counts: CollectionCounts,
) -> Result<CollectionEntry, DecodeError> {
    let mut input = Input::new(bytes);
    let version = input.u8("version")?;
    if !(VERSION..=VERSION_OF_ARRAY_TYPES).contains(&version) {
        return Err(DecodeError::Version(version));
    }
    let namespace: Namespace = input.namespace()?;
    let uuid = input.take(16, "uuid")?;
    let options = input.document("options")?.to_owned();
    let count = input.count(1, "indexes")?;
    let indexes = (0..count)
        .map(|_| {
            let mut index = decode_index(&mut input)?;
            if version >= VERSION_OF_LONG_KEYS {
                let lists = decode_stop_words(&mut input, version)?;
                index.kind = index.kind.with_stop_words(lists);
            }
            Ok(Arc::new(index))
        })
        .collect::<Result<_, DecodeError>>()?;
    let has_write_journal = version >= VERSION_OF_WRITE_JOURNALS && input.bool("write journal")?;
    let has_long_keys = version >= VERSION_OF_LONG_KEYS && input.bool("long keys")?;
    let layout = if version >= VERSION_OF_LAYOUTS {
        decode_layout(&mut input)?
    } else {
        Layout::Clustered
    };
    let search_indexes = decode_search_indexes(&mut input, version)?;
    input.finish()?;
    Ok(CollectionEntry {
        id,
        namespace,
        uuid: uuid.try_into().expect("16 bytes were taken"),
        rules: Arc::new(Rules::of(&options)),
        collation: collation::of_options(&options),
        options,
        layout,
        indexes,
        search_indexes,
        has_write_journal,
        has_long_keys,
        counters: Arc::new(CountersCell::new(counts)),
        attached: Attachment::default(),
        local_settings: Attachment::default(),
    })
}

fn decode_index(input: &mut Input<'_>) -> Result<IndexEntry, DecodeError> {
    let id = input.u32("index id")?;
    let name = input.str("index name")?.to_owned();
    let key = input.document("index key")?.to_owned();
    let damaged = |_| DecodeError::Damaged("index key");
    let fields = parse_fields(&key).map_err(damaged)?;
    let spec = input.document("index specification")?.to_owned();
    let kind = IndexKind::parse(&key, &spec).map_err(damaged)?;
    let collation = collation::of_specification(&spec)?;
    Ok(IndexEntry {
        id,
        name,
        key,
        fields,
        kind,
        expire_after_seconds: expiry::of_specification(&spec),
        partial: PartialFilter::of_specification(&spec, collation.as_ref()),
        collation,
        spec,
        attached: Attachment::default(),
        unique: input.bool("unique")?,
        sparse: input.bool("sparse")?,
        hidden: input.bool("hidden")?,
        multikey: input.bool("multikey")?,
        types: decode_stored_types(input)?,
        records_ambiguous_names: decode_mark(input, AMBIGUOUS_NAMES_TAG)?,
        per_series: decode_series_index(input)?,
        array_paths: decode_array_paths(input)?,
        build: decode_build(input)?,
        documents_indexed: 0,
        shadow: decode_shadow(input)?,
        state: match input.u8("index state")? {
            0 => IndexState::Ready,
            1 => IndexState::Building {
                scanned: input.optional("scanned", |input| Ok(input.bytes("scanned")?.to_vec()))?,
                complete: input.bool("complete")?,
            },
            value => {
                return Err(DecodeError::UnknownValue {
                    field: "index state",
                    value,
                });
            }
        },
    })
}

fn decode_stored_types(input: &mut Input<'_>) -> Result<StoredTypes, DecodeError> {
    Ok(if decode_mark(input, ENTRY_TYPES_TAG)? {
        StoredTypes::Values
    } else if decode_mark(input, ARRAY_TYPES_TAG)? {
        StoredTypes::ValuesAndArrays
    } else {
        StoredTypes::None
    })
}

/// Whether the next byte is `tag`, which is then consumed.
fn decode_mark(input: &mut Input<'_>, tag: u8) -> Result<bool, DecodeError> {
    if input.remaining().first() != Some(&tag) {
        return Ok(false);
    }
    input.u8("index format").map(|_| true)
}

fn decode_series_index(input: &mut Input<'_>) -> Result<Option<SeriesIndex>, DecodeError> {
    const FIELD: &str = "entries per series";
    if !decode_mark(input, SERIES_INDEX_TAG)? {
        return Ok(None);
    }
    Ok(Some(SeriesIndex {
        id: input.u32(FIELD)?,
        has_time: input.bool(FIELD)?,
        converted: input.optional(FIELD, |input| Ok(input.bytes(FIELD)?.to_vec()))?,
    }))
}

fn encode_array_paths(output: &mut Output, recorded: &ArrayPaths) {
    let (paths, last) = match recorded {
        ArrayPaths::Unrecorded => return,
        ArrayPaths::Scanning { paths, last } => (Some(paths), Some(last.as_slice())),
        ArrayPaths::Complete(paths) => (Some(paths), None),
        ArrayPaths::TooMany => (None, None),
    };
    output.u8(ARRAY_PATHS_TAG);
    output.bool(paths.is_some());
    if let Some(paths) = paths {
        output.count(paths.len());
        paths.iter().for_each(|path| output.str(path));
        output.optional(last, Output::bytes);
    }
}

fn decode_array_paths(input: &mut Input<'_>) -> Result<ArrayPaths, DecodeError> {
    const FIELD: &str = "array paths";
    if input.remaining().first() != Some(&ARRAY_PATHS_TAG) {
        return Ok(ArrayPaths::Unrecorded);
    }
    input.u8(FIELD)?;
    if !input.bool(FIELD)? {
        return Ok(ArrayPaths::TooMany);
    }
    let paths = (0..input.count(1, FIELD)?).map(|_| input.str(FIELD).map(str::to_owned));
    let paths = Arc::new(paths.collect::<Result<_, _>>()?);
    Ok(
        match input.optional(FIELD, |it| Ok(it.bytes(FIELD)?.to_vec()))? {
            Some(last) => ArrayPaths::Scanning { paths, last },
            None => ArrayPaths::Complete(paths),
        },
    )
}

fn decode_build(input: &mut Input<'_>) -> Result<Option<u32>, DecodeError> {
    if input.remaining().first() != Some(&BUILD_TAG) {
        return Ok(None);
    }
    input.u8("build")?;
    input.u32("build id").map(Some)
}

fn decode_shadow(input: &mut Input<'_>) -> Result<Option<Shadow>, DecodeError> {
    if input.remaining().first() != Some(&SHADOW_TAG) {
        return Ok(None);
    }
    input.u8("shadow")?;
    let id = input.u32("shadow id")?;
    let last = input.optional("copied", |input| Ok(input.bytes("copied")?.to_vec()))?;
    let state = last.map_or(ShadowState::Complete, |last| ShadowState::Copying { last });
    Ok(Some(Shadow { id, state }))
}

pub(crate) fn encode_next_ids(catalog: &Catalog) -> Vec<u8> {
    let mut output = Output::default();
    output.u8(VERSION);
    output.u32(catalog.next_collection_id);
    output.u32(catalog.next_index_id);
    output.bytes
}

fn decode_next_ids(bytes: &[u8]) -> Result<(u32, u32), DecodeError> {
    let mut input = Input::of_version(bytes, VERSION)?;
    let ids = (input.u32("collection id")?, input.u32("index id")?);
    input.finish()?;
    Ok(ids)
}

/// Reads the catalog as of the log index `as_of`. The counters have their last persisted values;
/// see [`crate::StateMachine::before_rotate`].
pub fn load(engine: &dyn Engine, as_of: u64) -> Result<Catalog, StorageFault> {
    const ACTION: &str = "reading the catalog";
    let mut catalog = Catalog::empty();
    let from = [keyspace::CATALOG];
    let to = [keyspace::CATALOG + 1];
    for entry in engine.range(Bound::Included(&from), Bound::Excluded(&to), as_of) {
        let (key, value) = entry?;
        let id =
            keyspace::catalog_id(&key).ok_or_else(|| damaged(ACTION, "an invalid catalog key"))?;
        let counts = match engine.get(&keyspace::counters_key(id), as_of)? {
            Some(bytes) => decode_counts(&bytes).map_err(|error| damaged(ACTION, error))?,
            None => CollectionCounts::default(),
        };
        let collection =
            decode_collection(id, &value, counts).map_err(|error| damaged(ACTION, error))?;
        catalog.put(Arc::new(collection));
    }
    if let Some(bytes) = engine.get(&keyspace::next_ids_key(), as_of)? {
        let (collection_id, index_id) =
            decode_next_ids(&bytes).map_err(|error| damaged(ACTION, error))?;
        catalog.next_collection_id = collection_id;
        catalog.next_index_id = index_id;
    }
    Ok(catalog)
}

pub(crate) fn encode_counts(counts: CollectionCounts) -> Vec<u8> {
    let mut output = Output::default();
    output.u8(VERSION);
    output.u64(counts.documents);
    output.u64(counts.bytes);
    output.bytes
}

fn decode_counts(bytes: &[u8]) -> Result<CollectionCounts, DecodeError> {
    let mut input = Input::of_version(bytes, VERSION)?;
    Ok(CollectionCounts {
        documents: input.u64("documents")?,
        bytes: input.u64("bytes")?,
    })
}
