//! Searches with the linear-time engine, `regex-automata`.
//!
//! The [`Program`] is shared through the cache. The scratch space of searches, which can grow to
//! megabytes, belongs to the query: it is charged to the query's memory and freed with it.

use std::borrow::Cow;
use std::sync::Arc;

use regex_automata::util::captures::Captures;
use regex_automata::util::iter::Searcher;
use regex_automata::util::pool::Pool;
use regex_automata::{Input, PatternID, meta};

use super::admission::Admission;
use super::groups::Groups;
use super::program::Program;
use crate::resources::MemoryShare;

/// A compiled pattern.
#[derive(Debug)]
pub(super) struct Linear {
    program: Arc<Program>,
    admission: Admission,
    /// Scratch space, one for each thread that is searching.
    scratch: Pool<Option<Box<Scratch>>>,
}

#[derive(Debug)]
struct Scratch {
    cache: meta::Cache,
    share: MemoryShare,
}

/// A text to search, encoded in the alphabet of one program.
pub(super) struct Subject<'t> {
    bytes: Cow<'t, [u8]>,
    /// Maps each position in `bytes`, including the end, to its offset in the original text. Empty
    /// if `bytes` is the original text.
    offsets: Vec<u32>,
}

impl Linear {
    pub fn new(program: Arc<Program>, admission: Admission) -> Linear {
        Linear {
            program,
            admission,
            scratch: Pool::new(|| None),
        }
    }

    /// The number of capture groups, including the whole match.
    pub fn groups(&self) -> usize {
        self.program.groups()
    }

    /// Whether the pattern has a `^` in multi-line mode.
    pub fn has_line_start(&self) -> bool {
        self.program.has_line_start
    }

    pub fn is_match(&self, text: &str) -> bool {
        let bytes = self.encode(text);
        let input = Input::new(&*bytes).earliest(true);
        self.with_scratch(|regex, cache| regex.search_half_with(cache, &input).is_some())
    }

    /// Prepares `text` for any number of calls of [`Linear::captures_at`].
    pub fn subject<'t>(&self, text: &'t str) -> Subject<'t> {
        let bytes = self.encode(text);
        let mut offsets = Vec::new();
        if bytes.len() != text.len() {
            let starts = text.char_indices().map(|(offset, _)| offset);
            // A BSON string is shorter than 2 GiB.
            offsets.extend(starts.chain([text.len()]).map(|offset| offset as u32));
        }
        Subject { bytes, offsets }
    }

    /// The first match that starts at byte `start` of the text or later.
    pub fn captures_at(&self, subject: &Subject<'_>, start: usize) -> Option<Groups> {
        let input = Input::new(&*subject.bytes).range(subject.position_of(start)..);
        let found = self.search(&input);
        found.is_match().then(|| groups_of(&found, subject))
    }

    /// All matches, with the regex library's handling of empty matches, which the first two
    /// editions (see `document::Edition`) use.
    pub fn captures_iter<'a>(&'a self, text: &'a str) -> impl Iterator<Item = Groups> + 'a {
        assert!(
            self.program.alphabet.is_none(),
            "it searches the text itself"
        );
        let (mut searcher, subject) = (Searcher::new(Input::new(text)), self.subject(text));
        std::iter::from_fn(move || {
            let mut last = None;
            searcher.advance(|input| Ok(last.insert(self.search(input)).get_match()))?;
            last.map(|found| groups_of(&found, &subject))
        })
    }

    fn encode<'t>(&self, text: &'t str) -> Cow<'t, [u8]> {
        match &self.program.alphabet {
            Some(alphabet) => alphabet.encode(text),
            None => Cow::Borrowed(text.as_bytes()),
        }
    }

    fn search(&self, input: &Input<'_>) -> Captures {
        let mut found = self.program.regex.create_captures();
        self.with_scratch(|regex, cache| regex.search_captures_with(cache, input, &mut found));
        found
    }

    fn with_scratch<T>(&self, search: impl FnOnce(&meta::Regex, &mut meta::Cache) -> T) -> T {
        let regex = &self.program.regex;
        let mut slot = self.scratch.get();
        let scratch = slot.get_or_insert_with(|| {
            Box::new(Scratch {
                cache: regex.create_cache(),
                share: self.admission.share(),
            })
        });
        let result = search(regex, &mut scratch.cache);
        if self.admission.is_limited() {
            // Scratch space only saves time, so if memory is short, drop it instead of waiting.
            let bytes = size_of::<Scratch>() + scratch.cache.memory_usage();
            if !scratch.share.try_require(bytes) {
                *slot = None;
            }
        }
        result
    }
}

impl Subject<'_> {
    fn position_of(&self, offset: usize) -> usize {
        if self.offsets.is_empty() {
            return offset;
        }
        self.offsets.partition_point(|it| (*it as usize) < offset)
    }

    fn offset_of(&self, position: usize) -> usize {
        self.offsets
            .get(position)
            .map_or(position, |it| *it as usize)
    }
}

/// The groups of a match. Named groups are internal: they capture a final line break that `$` had
/// to consume, which is excluded from the match.
fn groups_of(found: &Captures, subject: &Subject<'_>) -> Groups {
    let groups = || (found.group_info().pattern_names(PatternID::ZERO)).zip(found.iter());
    let line_break = groups().find_map(|(name, group)| name.and(group));
    let end = line_break.map_or(usize::MAX, |it| it.start);
    let offset = |position: usize| subject.offset_of(position.min(end));
    let own = groups().filter(|(name, _)| name.is_none());
    own.map(|(_, group)| group.map(|it| offset(it.start)..offset(it.end)))
        .collect()
}
