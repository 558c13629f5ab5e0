//! `collMod`, which may have to wait for the conversion of an index or list its duplicates.

use bson::{RawArrayBuf, RawDocument, rawdoc};
use query::QueryError;
use state_machine::{
    CatalogReply, Command, CommandError, IndexBefore, IndexEntry, Namespace, Reply, Snapshot,
    keyspace,
};

use crate::proposals::unexpected;
use crate::{Error, ErrorKind, OperationContext, capped, catalog, index_build, read_point};

/// The limit on the bytes of `_id`s in one list of violations, as in MongoDB.
const VIOLATION_BYTES_MAX: usize = 8 << 20;
/// An upper bound on the BSON framing of one group of violations.
const GROUP_BYTES: usize = 32;
/// The maximum number of attempts to convert an index to a unique one. The conversion is retried if
/// it fails on duplicates that are gone by the time they are listed.
const ATTEMPTS_MAX: u32 = 3;
/// The number of index entries that are scanned between two checks for an interruption.
const ENTRIES_PER_CHECK: u64 = 1024;

/// The documents that keep an index from becoming unique.
#[derive(Debug, Default)]
pub struct Violations {
    /// One `{ids: [...]}` for each duplicate key, in index order.
    pub groups: RawArrayBuf,
    /// Whether there are more violations than `groups` lists.
    pub is_truncated: bool,
}

/// The result of [`modify`].
#[derive(Debug)]
pub enum Modification {
    /// The change is in effect. Holds the previous state of the modified index, if the command
    /// names one.
    Done(Option<IndexBefore>),
    /// The index cannot become unique because of these duplicates. Nothing has changed.
    Duplicates(Violations),
}

/// Applies a [`Command::ModifyCollection`], and returns when all of it is in effect.
pub async fn modify(
    context: &OperationContext<'_>,
    command: &Command,
) -> Result<Modification, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let attendance = context.database.builds.attend();
        let error = match catalog::change(context, command).await {
            Ok(CatalogReply::Modified {
                index_before,
                building,
            }) => {
                let _attendance = attendance.started(building.as_slice());
                if let Some(id) = building {
                    finish(context, id).await?;
                }
                if let Command::ModifyCollection {
                    namespace, changes, ..
                } = command
                    && !changes.is_empty()
                {
                    capped::evict_if_disk_is_full(context, namespace).await?;
                }
                return Ok(Modification::Done(index_before));
            }
            Ok(other) => return Err(unexpected(&Reply::Catalog(other))),
            Err(error) => error,
        };
        drop(attendance);
        let (
            ErrorKind::Command(CommandError::CannotConvertIndexToUnique),
            Command::ModifyCollection {
                namespace,
                index: Some(index),
                ..
            },
        ) = (error.kind(), command)
        else {
            return Err(error);
        };
        let snapshot = read_point::leader_snapshot(context.database).await?;
        if let Some(violations) = dry_run(context, &snapshot, namespace, &index.name)? {
            return Ok(Modification::Duplicates(violations));
        }
    }
    Err(CommandError::CannotConvertIndexToUnique.into())
}

/// Checks whether the index `name` can become unique. Reads all of its entries.
pub fn dry_run(
    context: &OperationContext<'_>,
    snapshot: &Snapshot,
    namespace: &Namespace,
    name: &str,
) -> Result<Option<Violations>, Error> {
    let Some(collection) = snapshot.collection(namespace) else {
        let namespace = namespace.clone();
        return Err(CommandError::NamespaceNotFound { namespace }.into());
    };
    let Some(index) = collection.index(name).filter(|index| index.is_ready()) else {
        let message = format!("cannot find index {name} for ns {namespace}");
        return Err(CommandError::IndexNotFound { message }.into());
    };
    if index.unique {
        return Ok(None);
    }
    index.check_unique_conversion()?;
    let runtime = &context.database.runtime;
    let found = runtime.blocking(true, || list(context, snapshot, collection.id, index))?;
    Ok((found.is_truncated || !found.groups.is_empty()).then_some(found))
}

async fn finish(context: &OperationContext<'_>, id: u32) -> Result<(), Error> {
    let built = index_build::finish(context.database, id).await;
    context.write.note_proposed();
    built.map_err(|error| match error.kind() {
        ErrorKind::Command(CommandError::IndexNotFound { .. }) => CommandError::IndexNotFound {
            message: "the index was dropped or changed by another command during collMod".into(),
        }
        .into(),
        _ => error,
    })
}

fn list(
    context: &OperationContext<'_>,
    snapshot: &Snapshot,
    collection_id: u32,
    index: &IndexEntry,
) -> Result<Violations, Error> {
    let interrupt = context.interrupt();
    let mut violations = Violations::default();
    let mut ids = RawArrayBuf::new();
    // The current index key, and the storage key of the first document that has it. That document
    // is listed only when a second document has the same index key.
    let (mut fields, mut first) = (Vec::new(), None);
    let entries = snapshot.prefix(&keyspace::index_prefix(index.id));
    'scan: for (count, entry) in (0u64..).zip(entries) {
        if count.is_multiple_of(ENTRIES_PER_CHECK)
            && let Some(reason) = interrupt.reason()
        {
            return Err(QueryError::Interrupted(reason).into());
        }
        let (key, value) = entry?;
        let Some(parts) = keyspace::index_entry_parts(false, &key, &value) else {
            continue;
        };
        let holder = keyspace::document_key_from_id_part(collection_id, parts.id);
        if parts.fields != fields {
            violations.push(&mut ids);
            (fields, first) = (parts.fields.to_vec(), Some(holder));
            continue;
        }
        for holder in first.take().into_iter().chain([holder]) {
            let Some(document) = snapshot.get_key(&holder)? else {
                continue;
            };
            let Some(id) = RawDocument::from_bytes(&document)?.get("_id")? else {
                continue;
            };
            let bytes = RawArrayBuf::from_iter([id]).as_bytes().len() + GROUP_BYTES;
            let listed = violations.groups.as_bytes().len() + ids.as_bytes().len();
            if listed + bytes > VIOLATION_BYTES_MAX {
                violations.is_truncated = true;
                break 'scan;
            }
            ids.push(id);
        }
    }
    violations.push(&mut ids);
    Ok(violations)
}

impl Violations {
    /// Moves `ids` into a new group, unless it is empty.
    fn push(&mut self, ids: &mut RawArrayBuf) {
        if !ids.is_empty() {
            self.groups.push(rawdoc! { "ids": std::mem::take(ids) });
        }
    }
}
