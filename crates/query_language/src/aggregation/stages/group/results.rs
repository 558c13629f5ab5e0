//! Merges the groups in memory with the fully or partly spilled groups, in key order.

use std::iter::Peekable;
use std::sync::Arc;

use bson::RawDocumentBuf;
use bson::raw::RawBsonRef;
use document::DocumentError;

use super::grouping::{Grouping, OpenGroups};
use crate::aggregation::accumulated_field::check_memory;
use crate::aggregation::stage::stoppable;
use crate::expression::Value;
use crate::resources::MemoryShare;
use crate::spill::{KeyedDocument, KeyedStream};

pub(super) struct Results {
    grouping: Arc<Grouping>,
    held: OpenGroups,
    /// The groups of `held` that have not been returned, in key order.
    order: Peekable<std::vec::IntoIter<usize>>,
    away: Option<KeyedStream>,
    /// The next spilled document.
    next_away: Option<KeyedDocument>,
    /// The memory limit of one group.
    bytes_max: usize,
    /// The memory reservation of the in-memory groups, released on drop.
    _share: MemoryShare,
    /// The memory that spilled documents have added to the current group.
    restored: MemoryShare,
}

impl Results {
    pub fn new(
        grouping: Arc<Grouping>,
        held: OpenGroups,
        away: Option<KeyedStream>,
        share: MemoryShare,
    ) -> Result<Results, DocumentError> {
        let mut away = away.map(|away| stoppable(away, &grouping.context));
        let resources = grouping.context.resources();
        Ok(Results {
            restored: resources.share(),
            bytes_max: resources.bytes_max(),
            grouping,
            order: held.keys.in_key_order().into_iter().peekable(),
            held,
            next_away: away.as_mut().and_then(Iterator::next).transpose()?,
            away,
            _share: share,
        })
    }

    fn next_group(&mut self) -> Result<Option<RawDocumentBuf>, DocumentError> {
        let grouping = &*self.grouping;
        let Some(away) = &self.next_away else {
            return Ok(self.order.next().map(|it| self.held.take(grouping, it)));
        };
        let mut alone;
        let is_first = |group: &usize| self.held.keys.key(*group) <= &away.key[..];
        let (groups, group) = match self.order.next_if(is_first) {
            Some(group) => (&mut self.held, group),
            None => {
                let found = grouping.names.find(&away.document);
                let id = grouping.id.of(&away.document, &found)?;
                alone = OpenGroups::new(grouping);
                alone.key.clone_from(&away.key);
                let id = id.as_ref().map_or(RawBsonRef::Null, Value::as_ref);
                let group = alone.insert(grouping, id)?;
                (&mut alone, group)
            }
        };
        let held_bytes = groups.bytes_of(group);
        while let Some(away) = self
            .next_away
            .take_if(|it| it.key == groups.keys.key(group))
        {
            let found = grouping.names.find(&away.document);
            groups.feed(grouping, group, &away.document, &found)?;
            let bytes = groups.bytes_of(group);
            check_memory("$group", bytes, self.bytes_max)?;
            self.restored.require(bytes.saturating_sub(held_bytes))?;
            self.next_away = self.away.as_mut().and_then(Iterator::next).transpose()?;
        }
        self.restored.count(0);
        Ok(Some(groups.take(grouping, group)))
    }
}

impl Iterator for Results {
    type Item = Result<RawDocumentBuf, DocumentError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_group().transpose()
    }
}
