//! The changes that a [`super::Command::ChangeSearchIndexes`] can carry, and their encoding.

use bson::RawDocumentBuf;

use crate::catalog::SearchIndexKind;
use crate::fields::{DecodeError, Input, Output};

/// A search index to create.
#[derive(Debug, Clone, PartialEq)]
pub struct NewSearchIndex {
    /// The index name, unique among the collection's search indexes.
    pub name: String,
    /// The index type.
    pub kind: SearchIndexKind,
    /// The index definition, which apply stores without parsing.
    pub definition: RawDocumentBuf,
}

/// A change to the search indexes of one collection.
#[derive(Debug, Clone, PartialEq)]
pub enum SearchIndexChange {
    /// Create all of these indexes, or none. An index that already exists with the same type and
    /// definition is left unchanged.
    Create(Vec<NewSearchIndex>),
    /// Replace a definition.
    Update {
        /// The index to update. It is identified by id rather than by name, because the leader has
        /// validated the definition for the type of this particular index.
        id: u32,
        /// The new definition.
        definition: RawDocumentBuf,
    },
    /// Drop an index.
    Drop {
        /// The id of the index.
        id: u32,
    },
}

const CREATE: u8 = 0;
const UPDATE: u8 = 1;
const DROP: u8 = 2;

impl SearchIndexChange {
    pub(super) fn encode(&self, output: &mut Output) {
        match self {
            SearchIndexChange::Create(indexes) => {
                output.u8(CREATE);
                output.count(indexes.len());
                for index in indexes {
                    output.str(&index.name);
                    index.kind.encode(output);
                    output.document(&index.definition);
                }
            }
            SearchIndexChange::Update { id, definition } => {
                output.u8(UPDATE);
                output.u32(*id);
                output.document(definition);
            }
            SearchIndexChange::Drop { id } => {
                output.u8(DROP);
                output.u32(*id);
            }
        }
    }

    pub(super) fn decode(input: &mut Input<'_>) -> Result<SearchIndexChange, DecodeError> {
        const FIELD: &str = "search index change";
        Ok(match input.u8(FIELD)? {
            CREATE => {
                let indexes = (0..input.count(10, FIELD)?).map(|_| {
                    Ok(NewSearchIndex {
                        name: input.str(FIELD)?.to_owned(),
                        kind: SearchIndexKind::decode(input)?,
                        definition: input.document(FIELD)?.to_owned(),
                    })
                });
                SearchIndexChange::Create(indexes.collect::<Result<_, DecodeError>>()?)
            }
            UPDATE => SearchIndexChange::Update {
                id: input.u32(FIELD)?,
                definition: input.document(FIELD)?.to_owned(),
            },
            DROP => SearchIndexChange::Drop {
                id: input.u32(FIELD)?,
            },
            value => {
                return Err(DecodeError::UnknownValue {
                    field: FIELD,
                    value,
                });
            }
        })
    }
}
