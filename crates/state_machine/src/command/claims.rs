//! The data that a write command carries for its *claims*: statements that change the first match
//! in a sort order. Apply checks the planner's choice against later writes
//! (`apply::legacy::claim`).
//!
//! This data is encoded from command format 6 on. In older formats, a claim takes the first
//! candidate that still matches.

use bson::{RawDocument, RawDocumentBuf};
use document::{DocumentError, key_encoding};
use query_language::sort::SortSpec;

use crate::fields::{DecodeError, Input, Output};

/// The end position, at some log index, of a collection's write journal: the ring buffer of its
/// recently written document keys (`write_journal.rs`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JournalPosition {
    /// The collection.
    pub collection_id: u32,
    /// The sequence number of the next write.
    pub sequence: u64,
}

/// The claims of one command, and the snapshot on which they were planned.
#[derive(Debug, Clone, PartialEq)]
pub struct Claims {
    /// The snapshot's log index.
    pub planned_at: u64,
    /// The end of the collection's write journal in the snapshot; `None` if the journal was not
    /// recording.
    pub journal: Option<JournalPosition>,
    /// One element per statement; `None` for a statement that is not a claim.
    pub orders: Vec<Option<ClaimOrder>>,
    /// Whether the command's last statement may take a document that is not among its candidates.
    /// See [`super::Command::restrict_to_named`].
    pub may_pick_unnamed: bool,
}

impl Claims {
    /// Splits off the claims of the statements from position `at` on, for a separate command.
    pub(crate) fn split_off(&mut self, at: usize) -> Claims {
        Claims {
            planned_at: self.planned_at,
            journal: self.journal,
            orders: self.orders.split_off(at.min(self.orders.len())),
            may_pick_unnamed: std::mem::take(&mut self.may_pick_unnamed),
        }
    }

    /// Records that the candidate lists no longer hold every match. Must be called whenever they
    /// are truncated.
    pub(crate) fn mark_incomplete(&mut self) {
        for order in self.orders.iter_mut().flatten() {
            order.is_complete = false;
        }
    }
}

/// The sort order of one claim. The claim's candidates are the first matches in this order.
#[derive(Debug, Clone, PartialEq)]
pub struct ClaimOrder {
    /// The client's `sort`.
    pub sort: RawDocumentBuf,
    /// Whether the candidates include every document that matched in the snapshot.
    pub is_complete: bool,
    /// If set and no document matches any more, the statement is stale: it must be planned again
    /// instead of reporting no match.
    pub needs_match: bool,
}

/// The byte-comparable sort key of a stored document for a claim. Natural order is `_id` order.
pub fn claim_sort_key(sort: &SortSpec, document: &RawDocument) -> Result<Vec<u8>, DocumentError> {
    let mut key = sort.key(document)?;
    if let Some(direction) = sort.natural()
        && let Some(id) = document.get("_id")?
    {
        key_encoding::encode(id, direction, &mut key);
    }
    Ok(key)
}

pub(super) fn encode(output: &mut Output, claims: &Claims) {
    output.u64(claims.planned_at);
    output.optional(claims.journal, |output, position| {
        output.u32(position.collection_id);
        output.u64(position.sequence);
    });
    output.count(claims.orders.len());
    for order in &claims.orders {
        output.optional(order.as_ref(), |output, order| {
            output.document(&order.sort);
            output.bool(order.is_complete);
            output.bool(order.needs_match);
        });
    }
    output.bool(claims.may_pick_unnamed);
}

pub(super) fn decode(input: &mut Input<'_>) -> Result<Claims, DecodeError> {
    let planned_at = input.u64("planning index")?;
    let journal = input.optional("journal position", |input| {
        Ok(JournalPosition {
            collection_id: input.u32("collection id")?,
            sequence: input.u64("journal sequence")?,
        })
    })?;
    let count = input.count(1, "claims")?;
    let orders = (0..count).map(|_| input.optional("claim", decode_order));
    Ok(Claims {
        planned_at,
        journal,
        orders: orders.collect::<Result<_, _>>()?,
        may_pick_unnamed: input.bool("may pick unnamed")?,
    })
}

fn decode_order(input: &mut Input<'_>) -> Result<ClaimOrder, DecodeError> {
    Ok(ClaimOrder {
        sort: input.document("sort")?.to_owned(),
        is_complete: input.bool("complete")?,
        needs_match: input.bool("needs match")?,
    })
}
