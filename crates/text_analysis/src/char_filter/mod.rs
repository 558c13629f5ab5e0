//! Character filters rewrite a text before it is split, and map offsets back to the original.

mod html;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use crate::budget::Budget;
use crate::chars::is_mark;
use crate::folding;
use crate::words::{WordSet, each_prefix};

/// The limits of a filter's output, and of the changes of length by all filters. The rest of the
/// text is skipped.
const OUTPUT_BYTES_MAX: usize = 16 << 20;
const CHANGES_MAX: usize = 1 << 20;

/// A rewrite of the whole text.
#[derive(Debug)]
pub enum CharFilter {
    /// Decodes HTML entities, and removes comments, scripts and all tags but the given ones.
    HtmlStrip(WordSet),
    /// Unicode's `NFKC_Casefold`.
    IcuNormalize,
    /// Replaces strings.
    Mapping(Mapping),
}

/// Strings and their replacements. The longest match wins.
#[derive(Debug)]
pub struct Mapping {
    originals: Vec<String>,
    replacements: Vec<String>,
}

impl From<BTreeMap<String, String>> for Mapping {
    fn from(pairs: BTreeMap<String, String>) -> Mapping {
        let (originals, replacements) = pairs.into_iter().unzip();
        Mapping {
            originals,
            replacements,
        }
    }
}

/// A text after all character filters.
pub(crate) struct Filtered<'t> {
    pub text: Cow<'t, str>,
    original: &'t str,
    /// For each filter, its replacements that changed the length, in order.
    changes: Vec<Vec<Change>>,
}

struct Change {
    input: Range<u32>,
    output: Range<u32>,
}

impl<'t> Filtered<'t> {
    pub fn new(
        original: &'t str,
        filters: &[CharFilter],
        budget: &Budget,
    ) -> ControlFlow<(), Filtered<'t>> {
        let mut filtered = Filtered {
            text: Cow::Borrowed(original),
            original,
            changes: Vec::new(),
        };
        for filter in filters {
            filtered.apply(filter, CHANGES_MAX / filters.len(), budget)?;
        }
        ControlFlow::Continue(filtered)
    }

    /// The part of the original text that became `range`. It includes every replaced string that
    /// contributed, and no removed string at its edges.
    pub fn source(&self, range: Range<usize>) -> Range<usize> {
        let (mut start, mut end) = (range.start as u32, range.end as u32);
        for changes in self.changes.iter().rev() {
            if let Some(change) =
                changes[..changes.partition_point(|it| it.output.start <= start)].last()
            {
                let beyond = start.checked_sub(change.output.end);
                start = beyond.map_or(change.input.start, |beyond| change.input.end + beyond);
            }
            if let Some(change) =
                changes[..changes.partition_point(|it| it.output.start < end)].last()
            {
                end = change.input.end + end.saturating_sub(change.output.end);
            }
        }
        let start = self.original.floor_char_boundary(start.min(end) as usize);
        start..self.original.ceil_char_boundary(end as usize)
    }

    fn apply(
        &mut self,
        filter: &CharFilter,
        changes_max: usize,
        budget: &Budget,
    ) -> ControlFlow<()> {
        let mut output = String::with_capacity(self.text.len());
        let (mut changes, mut scratch) = (Vec::new(), String::new());
        let mut at = 0;
        while at < self.text.len() && changes.len() < changes_max {
            let rest = &self.text[at..];
            let (length, replacement) = match filter {
                CharFilter::HtmlStrip(kept) => html::strip(rest, kept, &mut scratch, budget)?,
                CharFilter::IcuNormalize => normalize(rest, &mut scratch, budget)?,
                CharFilter::Mapping(mapping) => mapping.replace(rest, budget)?,
            };
            let end = output.len() + replacement.len();
            if end > OUTPUT_BYTES_MAX {
                break;
            }
            budget.charge(length + replacement.len())?;
            if replacement.len() != length {
                changes.push(Change {
                    input: at as u32..(at + length) as u32,
                    output: output.len() as u32..end as u32,
                });
            }
            output.push_str(replacement);
            at += length;
        }
        if at < self.text.len() {
            budget.note_exceeded();
        }
        self.text = Cow::Owned(output);
        self.changes.push(changes);
        ControlFlow::Continue(())
    }
}

/// The positive length of a prefix of the input, and the output for it.
type Step<'a> = ControlFlow<(), (usize, &'a str)>;

impl Mapping {
    fn replace<'a>(&'a self, text: &'a str, budget: &Budget) -> Step<'a> {
        let first = &text[..text.ceil_char_boundary(1)];
        let mut step = (first.len(), first);
        let compared = each_prefix(&self.originals, text, |index| {
            step = (self.originals[index].len(), &self.replacements[index]);
        });
        budget.charge(4 * compared)?;
        ControlFlow::Continue(step)
    }
}

/// Normalizes the first character together with those that can combine with it.
fn normalize<'a>(text: &str, out: &'a mut String, budget: &Budget) -> Step<'a> {
    /// The limit of UAX #15 for stream-safe text.
    const COMBINING_MAX: usize = 30;
    let combines = |c: &char| {
        let is_trailing =
            |c| is_mark(c) || folding::is_ignorable(c) || matches!(c, '\u{1161}'..='\u{11c2}');
        !c.is_ascii()
            && folding::decomposed(c.encode_utf8(&mut [0; 4]))
                .take(1)
                .any(is_trailing)
    };
    let following = text
        .chars()
        .skip(1)
        .take(COMBINING_MAX)
        .take_while(combines);
    let length = text.ceil_char_boundary(1) + following.map(char::len_utf8).sum::<usize>();
    if length == 1 {
        out.clear();
        out.push(text.as_bytes()[0].to_ascii_lowercase().into());
    } else {
        budget.charge(8 * length)?;
        folding::nfkc_casefold(&text[..length], out);
    }
    ControlFlow::Continue((length, out))
}
