//! Creating, updating, dropping and listing search indexes.
//!
//! The leader validates a definition before it proposes it, because apply does not. A change returns
//! once the definition is committed; each member then builds the index in the background.

use std::collections::BTreeMap;
use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, order};
use state_machine::{
    Catalog, CatalogReply, CollectionEntry, Command, CommandError, FEATURE_LEVEL_IDENTITIES,
    Namespace, NewSearchIndex, SearchIndexChange, SearchIndexEntry, SearchIndexKind,
};

use crate::search::{SearchIndexState, check_definition, feature_level};
use crate::{Database, Error, ErrorKind, OperationContext, catalog, proposals, read_point, values};

/// The name of an index that is created without one.
pub const DEFAULT_NAME: &str = "default";
/// MongoDB's error when search is not deployed. Clients probe for it.
const SEARCH_NOT_ENABLED: i32 = 31082;

/// How a request names one index.
#[derive(Debug, Clone, Copy)]
pub enum Selector<'a> {
    /// By its name.
    Name(&'a str),
    /// By the id that [`create`] and [`list`] report.
    Id(&'a str),
}

impl Selector<'_> {
    fn matches(self, collection: &CollectionEntry, index: &SearchIndexEntry) -> bool {
        match self {
            Selector::Name(name) => index.name == name,
            Selector::Id(id) => public_id(collection, index.id) == id,
        }
    }
}

/// Parses one element of the `indexes` of `createSearchIndexes`. Does not check its definition.
pub fn parse(model: &RawDocument) -> Result<NewSearchIndex, DocumentError> {
    const PARENT: &str = "createSearchIndexes.indexes";
    let (mut name, mut kind, mut definition) = (DEFAULT_NAME, SearchIndexKind::Search, None);
    for element in values::given(model, &["name", "type", "definition"]) {
        let (field, value) = element?;
        let path = format!("{PARENT}.{field}");
        match field {
            "name" => name = values::string(&path, value)?,
            "definition" => definition = Some(values::document(&path, value)?),
            "type" => {
                kind =
                    SearchIndexKind::from_name(values::string(&path, value)?).ok_or_else(|| {
                        DocumentError::bad_value(format!(
                            "BSON field '{path}' must be \"search\" or \"vectorSearch\""
                        ))
                    })?;
            }
            _ => return Err(values::unknown_field(PARENT, field)),
        }
    }
    let definition = definition.ok_or_else(|| values::missing_field(PARENT, "definition"))?;
    Ok(NewSearchIndex {
        name: name.to_owned(),
        kind,
        definition: definition.to_owned(),
    })
}

/// Checks the limits and the definitions of new indexes.
pub fn check(indexes: &[NewSearchIndex]) -> Result<(), CommandError> {
    // The limits come first, because they bound the cost of parsing.
    SearchIndexChange::Create(indexes.to_vec()).check_limits()?;
    for index in indexes {
        check_definition(index.kind, &index.definition)?;
    }
    Ok(())
}

/// Creates all of the indexes or none, and returns their ids. An index that exists with the same
/// type and definition is left as it is.
pub async fn create(
    context: &OperationContext<'_>,
    namespace: &Namespace,
    mut indexes: Vec<NewSearchIndex>,
) -> Result<Vec<String>, Error> {
    let collection = collection_to_change(context, namespace).await?;
    context
        .database
        .runtime
        .blocking(true, || check(&indexes))?;
    // Apply compares definitions byte by byte, but a client that builds its definition from a hash
    // map orders the fields differently in each run. So reuse the bytes of an equivalent existing
    // definition.
    for index in &mut indexes {
        feature_level::check(context.database, &index.definition).await?;
        if let Some(existing) = collection.search_index(&index.name)
            && is_equivalent((&*existing.definition).into(), (&*index.definition).into())
        {
            index.definition.clone_from(&existing.definition);
        }
    }
    let ids = propose(context, namespace, SearchIndexChange::Create(indexes)).await?;
    Ok(ids.iter().map(|id| public_id(&collection, *id)).collect())
}

/// Replaces the definition of an index, which every member then builds again.
pub async fn update(
    context: &OperationContext<'_>,
    namespace: &Namespace,
    selector: Selector<'_>,
    definition: &RawDocument,
) -> Result<(), Error> {
    let collection = collection_to_change(context, namespace).await?;
    let index = find(&collection, selector)?;
    let change = SearchIndexChange::Update {
        id: index.id,
        definition: definition.to_owned(),
    };
    change.check_limits()?;
    let check = || check_definition(index.kind, definition);
    context.database.runtime.blocking(true, check)?;
    feature_level::check(context.database, definition).await?;
    propose(context, namespace, change).await?;
    Ok(())
}

/// Drops an index.
pub async fn remove(
    context: &OperationContext<'_>,
    namespace: &Namespace,
    selector: Selector<'_>,
) -> Result<(), Error> {
    let collection = collection_to_change(context, namespace).await?;
    let id = find(&collection, selector)?.id;
    propose(context, namespace, SearchIndexChange::Drop { id }).await?;
    Ok(())
}

/// The rows of `$listSearchIndexes`, with this member's status of each index; none if the
/// collection does not exist.
pub async fn list(
    database: &Database,
    catalog: &Catalog,
    namespace: &Namespace,
    selector: Option<Selector<'_>>,
) -> Result<Vec<RawDocumentBuf>, Error> {
    // Fail if the feature level is too low, because an empty list would make a client assume that
    // it can create an index.
    proposals::await_announcements(database).await;
    let level = database.feature_level();
    if level < FEATURE_LEVEL_IDENTITIES {
        let message = format!(
            "search indexes need feature level {FEATURE_LEVEL_IDENTITIES} and a member has {level}: \
             upgrade every member first"
        );
        return Err(Error::numbered(SEARCH_NOT_ENABLED, message));
    }
    let collection = catalog.collection(namespace);
    let Some(collection) = collection.filter(|it| !it.search_indexes.is_empty()) else {
        return Ok(Vec::new());
    };
    let statuses = database.search_statuses();
    let indexes = collection.search_indexes.iter();
    let selected = indexes.filter(|index| selector.is_none_or(|it| it.matches(collection, index)));
    let rows = selected.map(|index| {
        let mut statuses = statuses.iter();
        let status = statuses.find(|it| (it.id, it.version) == (index.id, index.version));
        let state = status.map_or(&SearchIndexState::Pending, |it| &it.state);
        row(collection, index, state, &database.config.advertise)
    });
    Ok(rows.collect())
}

/// MongoDB's name for a state.
pub fn status_name(state: &SearchIndexState) -> &'static str {
    match state {
        SearchIndexState::Pending => "PENDING",
        SearchIndexState::Building => "BUILDING",
        SearchIndexState::Ready => "READY",
        SearchIndexState::Failed(_) => "FAILED",
    }
}

async fn collection_to_change(
    context: &OperationContext<'_>,
    namespace: &Namespace,
) -> Result<Arc<CollectionEntry>, Error> {
    if context.transaction.is_some() {
        let message = "search indexes cannot be changed in a transaction";
        return Err(ErrorKind::NotInTransaction(message.to_owned()).into());
    }
    let snapshot = read_point::leader_snapshot(context.database).await?;
    let Some(collection) = snapshot.collection(namespace) else {
        let namespace = namespace.clone();
        return Err(CommandError::NamespaceNotFound { namespace }.into());
    };
    collection.check_searchable()?;
    Ok(Arc::clone(collection))
}

fn find<'a>(
    collection: &'a CollectionEntry,
    selector: Selector<'_>,
) -> Result<&'a SearchIndexEntry, CommandError> {
    let mut indexes = collection.search_indexes.iter().map(|index| &**index);
    let found = indexes.find(|index| selector.matches(collection, index));
    found.ok_or_else(|| {
        let (field, value) = match selector {
            Selector::Name(name) => ("name", name),
            Selector::Id(id) => ("id", id),
        };
        let namespace = &collection.namespace;
        let message = format!("{namespace} has no search index with the {field} '{value:.255}'");
        CommandError::IndexNotFound { message }
    })
}

async fn propose(
    context: &OperationContext<'_>,
    namespace: &Namespace,
    change: SearchIndexChange,
) -> Result<Vec<u32>, Error> {
    let command = Command::ChangeSearchIndexes {
        namespace: namespace.clone(),
        now_ms: context.database.runtime.wall_ms(),
        change,
    };
    match catalog::change(context, &command).await? {
        CatalogReply::SearchIndexesChanged { ids } => Ok(ids),
        other => Err(Error::internal(format!("unexpected reply: {other:?}"))),
    }
}

/// Whether two values differ at most in the order of fields and in the types of numbers.
fn is_equivalent(left: RawBsonRef<'_>, right: RawBsonRef<'_>) -> bool {
    let (left, right) = match (left, right) {
        (RawBsonRef::Document(left), RawBsonRef::Document(right)) => (left, right),
        (RawBsonRef::Array(left), RawBsonRef::Array(right)) => {
            let [left, right] =
                [left, right].map(|it| it.into_iter().flatten().collect::<Vec<_>>());
            return left.len() == right.len()
                && left.iter().zip(&right).all(|(a, b)| is_equivalent(*a, *b));
        }
        _ => return order::compare(left, right).is_eq(),
    };
    let [left, right] = [left, right].map(|document| {
        let fields = raw::elements(document).map(|field| (field.name, field.value()));
        fields.collect::<BTreeMap<_, _>>()
    });
    left.keys().eq(right.keys())
        && (left.values().zip(right.values())).all(|(a, b)| is_equivalent(*a, *b))
}

/// The id that clients see: 24 hexadecimal digits, as in MongoDB.
fn public_id(collection: &CollectionEntry, id: u32) -> String {
    format!("{}{id:08x}", node::hex(&collection.uuid[..8]))
}

fn row(
    collection: &CollectionEntry,
    index: &SearchIndexEntry,
    state: &SearchIndexState,
    host: &str,
) -> RawDocumentBuf {
    let version = i32::try_from(index.version).unwrap_or(i32::MAX);
    let write_state = |row: &mut DocumentWriter| {
        row.string("status", status_name(state));
        row.bool("queryable", matches!(state, SearchIndexState::Ready));
        if let SearchIndexState::Failed(message) = state {
            row.string("message", message);
        }
    };
    let write_version = |row: &mut DocumentWriter, field: &str| {
        row.open_document(field);
        row.i32("version", version);
        row.date("createdAt", index.defined_ms);
        row.close();
    };
    let mut row = DocumentWriter::new();
    row.string("id", &public_id(collection, index.id));
    row.string("name", &index.name);
    row.string("type", index.kind.name());
    write_state(&mut row);
    row.i32("latestVersion", version);
    write_version(&mut row, "latestDefinitionVersion");
    row.document("latestDefinition", &index.definition);
    row.open_array("statusDetail");
    row.open_document("0");
    row.string("hostname", host);
    write_state(&mut row);
    row.open_document("mainIndex");
    write_state(&mut row);
    write_version(&mut row, "definitionVersion");
    row.document("definition", &index.definition);
    row.close();
    row.close();
    row.close();
    row.finish()
}
