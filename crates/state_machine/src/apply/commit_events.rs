//! Records the change events of a commit that carries one event per write
//! (`EventOrder::Statements`). This runs before the commit writes anything, so the stored version
//! of a document is the pre-image of its first event.

use std::collections::BTreeMap;

use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::DocumentError;

use super::overlay::Overlay;
use super::{OrFault, Stop, documents};
use crate::catalog::{CollectionEntry, IdKey};
use crate::command::{DocumentVersion, StatementEvent};

/// The state that is carried from one event of a commit to the next.
#[derive(Default)]
pub(super) struct EventRecorder {
    /// The version of each document after its latest event. Kept only for collections that record
    /// pre-images and post-images.
    latest: BTreeMap<(u32, IdKey), Option<RawDocumentBuf>>,
}

impl EventRecorder {
    /// Records one event. `committed` returns the final document at a given position among the
    /// collection's changes.
    pub(super) fn record<'d>(
        &mut self,
        overlay: &mut Overlay<'_>,
        collection: &CollectionEntry,
        event: &'d StatementEvent<DocumentVersion>,
        committed: impl Fn(usize) -> Option<&'d RawDocument>,
    ) -> Result<(), Stop> {
        documents::check_output(overlay)?;
        let resolve = |version: &'d DocumentVersion| match version {
            DocumentVersion::Superseded(document) => Ok(&**document),
            DocumentVersion::Final(position) => committed(*position as usize)
                .ok_or_else(|| DocumentError::bad_value("an event names no committed document")),
        };
        match event {
            // The `create` event is recorded when the commit creates the collection, which the
            // caller has just done.
            StatementEvent::Create => {}
            StatementEvent::Insert(version) => {
                let after = resolve(version)?;
                self.advance(overlay, collection, documents::id_of(after)?, Some(after))?;
                overlay.changes.insert(collection, after);
            }
            StatementEvent::Replace(version) => {
                let after = resolve(version)?;
                let id = documents::id_of(after)?;
                let before = self.advance(overlay, collection, id, Some(after))?;
                overlay
                    .changes
                    .replace(collection, before.as_deref(), after);
            }
            StatementEvent::Update(update) => {
                let after = update.after.as_ref().map(resolve).transpose()?;
                let id = update.id.as_raw_bson_ref();
                let before = self.advance(overlay, collection, id, after)?;
                let images = before.as_deref().zip(after);
                overlay.changes.update(collection, id, &update.diff, images);
            }
            StatementEvent::Delete(id) => {
                let id = id.as_raw_bson_ref();
                let before = self.advance(overlay, collection, id, None)?;
                overlay.changes.delete(collection, id, before.as_deref());
            }
        }
        Ok(())
    }

    /// Remembers a document's new version and returns its pre-image, if the collection records
    /// pre-images.
    fn advance(
        &mut self,
        overlay: &Overlay<'_>,
        collection: &CollectionEntry,
        id: RawBsonRef<'_>,
        after: Option<&RawDocument>,
    ) -> Result<Option<RawDocumentBuf>, Stop> {
        if !collection.rules.keeps_images {
            return Ok(None);
        }
        let id = documents::id_key(collection, id, overlay.edition)?;
        let after = after.map(ToOwned::to_owned);
        if let Some(before) = self.latest.insert((collection.id, id.clone()), after) {
            return Ok(before);
        }
        let stored = overlay.find_by_id(collection, &id).or_fault()?;
        let stored = stored
            .map(|it| RawDocumentBuf::from_bytes(it.bytes.to_vec()))
            .transpose();
        Ok(stored.map_err(DocumentError::from)?)
    }
}
