//! The cluster-wide setting that chooses the layout of new collections. It is a document of
//! `config.settings`, so apply reads it from replicated state.

use bson::{RawBsonRef, RawDocument, RawDocumentBuf, rawdoc};
use storage_engine::{Slice, StorageFault};

use super::{Catalog, IdKey, Namespace};

/// The layout of a new collection whose options do not specify one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DefaultLayout {
    /// [`super::Layout::RecordId`].
    #[default]
    InsertionOrder,
    /// [`super::Layout::Clustered`].
    Clustered,
}

impl DefaultLayout {
    /// The name of the setting, and the `_id` of its document.
    pub const SETTING: &str = "collectionLayout";
    /// The field that holds the value.
    pub const FIELD: &str = "default";
    /// Every value.
    pub const ALL: [DefaultLayout; 2] = [DefaultLayout::InsertionOrder, DefaultLayout::Clustered];

    /// The value as clients write it.
    pub fn name(self) -> &'static str {
        match self {
            DefaultLayout::InsertionOrder => "insertionOrder",
            DefaultLayout::Clustered => "clustered",
        }
    }

    /// The inverse of [`DefaultLayout::name`].
    pub fn parse(name: &str) -> Option<DefaultLayout> {
        Self::ALL.into_iter().find(|layout| layout.name() == name)
    }

    /// The document that stores this value in [`Namespace::settings`].
    pub fn to_document(self) -> RawDocumentBuf {
        rawdoc! { "_id": Self::SETTING, "default": self.name() }
    }

    /// The current value. A malformed document is treated as missing.
    pub fn read(
        catalog: &Catalog,
        read: impl Fn(&[u8]) -> Result<Option<Slice>, StorageFault>,
    ) -> Result<DefaultLayout, StorageFault> {
        let Some(settings) = catalog.collection(&Namespace::settings()) else {
            return Ok(DefaultLayout::default());
        };
        let stored = settings.find_by_id(&IdKey::of(RawBsonRef::String(Self::SETTING)), read)?;
        let value = stored.and_then(|stored| {
            let document = RawDocument::from_bytes(&stored.bytes).ok()?;
            Self::parse(document.get_str(Self::FIELD).ok()?)
        });
        Ok(value.unwrap_or_default())
    }
}
