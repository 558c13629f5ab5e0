//! The record of a `collMod` that changes an index.

use bson::raw::cstr;
use bson::{RawDocument, RawDocumentBuf, rawdoc};
use document::Edition;

use super::{ChangeKind, ChangeRecord, kind};
use crate::catalog::{CollectionEntry, IndexEntry};
use crate::fields::{DecodeError, Input};

/// How an index has changed, in MongoDB's notation.
#[derive(Debug, Clone, PartialEq)]
pub struct IndexModification {
    /// The `index` argument of a `collMod` that repeats the change.
    pub change: RawDocumentBuf,
    /// The previous values of the options that `change` sets.
    pub before: RawDocumentBuf,
}

impl ChangeRecord {
    /// Like [`ChangeRecord::modify`], but also records that the index `old` has become `new`.
    pub(crate) fn modify_index(
        &mut self,
        collection: &CollectionEntry,
        options_before: &RawDocument,
        old: &IndexEntry,
        new: &IndexEntry,
    ) {
        if self.edition < Edition::Third || old.spec == new.spec {
            return self.modify(collection, options_before);
        }
        let IndexModification { change, before } = compare(old, new);
        let output = self.begin(collection, kind::MODIFY_INDEX);
        for document in [&*collection.options, options_before, &*change, &*before] {
            output.document(document);
        }
    }
}

pub(super) fn decode(input: &mut Input<'_>) -> Result<ChangeKind, DecodeError> {
    Ok(ChangeKind::Modify {
        options: input.document("options")?.to_owned(),
        before: input.document("options before")?.to_owned(),
        index: Some(Box::new(IndexModification {
            change: input.document("index change")?.to_owned(),
            before: input.document("index before")?.to_owned(),
        })),
    })
}

fn compare(old: &IndexEntry, new: &IndexEntry) -> IndexModification {
    let (mut change, mut before) = (rawdoc! { "name": new.name.as_str() }, rawdoc! {});
    if let Some(seconds) = new.expire_after_seconds
        && old.expire_after_seconds != Some(seconds)
    {
        change.append(cstr!("expireAfterSeconds"), i64::from(seconds));
        if let Some(seconds) = old.expire_after_seconds {
            before.append(cstr!("expireAfterSeconds"), i64::from(seconds));
        }
    }
    if old.hidden != new.hidden {
        change.append(cstr!("hidden"), new.hidden);
        before.append(cstr!("hidden"), old.hidden);
    }
    match (old.unique, new.unique) {
        (false, true) => change.append(cstr!("unique"), true),
        (true, false) => change.append(cstr!("forceNonUnique"), true),
        _ if old.prepares_unique() != new.prepares_unique() => {
            change.append(cstr!("prepareUnique"), new.prepares_unique());
            before.append(cstr!("prepareUnique"), old.prepares_unique());
        }
        _ => {}
    }
    IndexModification { change, before }
}
