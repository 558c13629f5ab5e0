//! The segments of an index at one moment, and the choice of those to merge.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use search_segments::{Document, Part};

use crate::store::{Home, Stored};

/// Smaller segments count as this size, because each costs every search a lookup.
const SMALL_BYTES: u64 = 4 << 10;
/// A segment of either size is only rewritten for its garbage. That bounds the disk space that a
/// merge needs, and the bits that a removal copies.
const FULL_BYTES: u64 = 2 << 30;
const FULL_ROWS: u32 = 4 << 20;
const INPUTS_MAX: usize = 48;

/// Each key is in at most one part.
#[derive(Clone, Default)]
pub(crate) struct Segments {
    /// In descending order of size, so that a search meets most of its best hits first.
    parts: Vec<Part>,
    homes: Vec<Arc<Home>>,
}

/// What an index is doing, which decides between few segments and few rewrites.
#[derive(Clone, Copy)]
pub(crate) enum Activity {
    Building,
    Changing,
    Quiet,
}

/// The inputs of a running merge, which no other merge takes.
pub(crate) struct Claim(pub Segments);

impl Segments {
    pub fn parts(&self) -> &[Part] {
        &self.parts
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Part, &Arc<Home>)> {
        self.parts.iter().zip(&self.homes)
    }

    pub fn fault(&self) -> Option<&str> {
        self.parts.iter().find_map(|it| it.segment().fault())
    }

    /// A document and its part. Documents that change often are in the small parts.
    pub fn find(&self, key: &[u8]) -> Option<(usize, Document)> {
        let mut parts = self.parts.iter().enumerate().rev();
        parts.find_map(|(at, part)| Some((at, part.find(key)?)))
    }

    /// No part may have been added or dropped since the document was found.
    pub fn remove(&mut self, (at, document): &(usize, Document)) {
        self.parts[*at].remove(document);
    }

    pub fn add(&mut self, (part, home): Stored) {
        let at = (self.parts).partition_point(|it| it.segment().bytes() >= part.segment().bytes());
        self.parts.insert(at, part);
        self.homes.insert(at, home);
    }

    pub fn retain(&mut self, is_kept: impl Fn(&Part) -> bool) {
        let Segments { parts, homes } = std::mem::take(self);
        (self.parts, self.homes) = (parts.into_iter().zip(homes))
            .filter(|it| is_kept(&it.0))
            .unzip();
    }

    /// Chooses a merge of at most `bytes_max`, if one is due. A segment in memory that exceeds
    /// `resident_bytes_max` is due by itself.
    pub fn claim(
        &self,
        activity: Activity,
        bytes_max: u64,
        resident_bytes_max: u64,
    ) -> Option<Claim> {
        let is_free = |it: &(&Part, &Arc<Home>)| {
            !it.1.is_claimed.load(Relaxed) && it.0.live_bytes() <= bytes_max
        };
        let mut free = Vec::from_iter(self.iter().filter(is_free));
        free.sort_by_key(|it| it.0.live_bytes());
        let alone = free.iter().copied().find(|(part, home)| {
            part.live_bytes() * 3 < part.segment().bytes() * 2
                || home.file.is_none() && part.live_bytes() > resident_bytes_max
        });
        free.retain(|(it, _)| it.live_bytes() < FULL_BYTES && it.segment().rows() < FULL_ROWS);
        free.truncate(smallest_to_merge(
            free.iter().map(|it| it.0),
            activity,
            bytes_max,
        ));
        if free.is_empty() {
            free.push(alone?);
        }
        let mut claim = Claim(Segments::default());
        for (part, home) in free {
            if home.is_claimed.swap(true, Relaxed) {
                return None;
            }
            claim.0.add((part.clone(), home.clone()));
        }
        Some(claim)
    }

    /// A copy with the result of a merge in place of its inputs; `None` if one is gone or has a fault.
    pub fn after_merge(
        &self,
        Claim(inputs): &Claim,
        (mut merged, home): Stored,
    ) -> Option<Segments> {
        let mut after = self.clone();
        for (earlier, home) in inputs.iter() {
            let at = after.homes.iter().position(|it| Arc::ptr_eq(it, home))?;
            after.homes.remove(at);
            merged.repeat_removals(earlier, &after.parts.remove(at));
        }
        let is_sound = inputs.fault().or(merged.segment().fault()).is_none();
        if merged.documents() > 0 {
            after.add((merged, home));
        }
        is_sound.then_some(after)
    }
}

/// A segment is merged with all smaller ones once they reach a multiple of its size. Each rewrite
/// thus multiplies the size of a document's segment, and their number is logarithmic.
fn smallest_to_merge<'a>(
    ascending: impl Iterator<Item = &'a Part>,
    activity: Activity,
    bytes_max: u64,
) -> usize {
    let multiple = match activity {
        Activity::Building => 15.0,
        Activity::Changing => 2.0,
        Activity::Quiet => 0.2,
    };
    let (mut count, mut smaller, mut bytes, mut rows) = (0, 0, 0, 0);
    for (at, part) in ascending.enumerate() {
        (bytes, rows) = (bytes + part.live_bytes(), rows + part.segment().rows());
        if bytes > bytes_max.min(3 * FULL_BYTES) || rows > 3 * FULL_ROWS {
            break;
        }
        let size = part.live_bytes().max(SMALL_BYTES);
        if smaller as f64 >= size as f64 * multiple {
            count = at + 1;
        }
        smaller += size;
    }
    count.min(INPUTS_MAX)
}

impl Drop for Claim {
    fn drop(&mut self) {
        (self.0.homes.iter()).for_each(|it| it.is_claimed.store(false, Relaxed));
    }
}
