//! Finds the collation elements of a text.
//!
//! The elements of each character are computed on first use. They are used unchanged unless the next
//! character is an accent or may continue a contraction. Only such a *cluster* is decomposed.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use super::contractions::{Letter, contract, decomposed, elements_of};
use super::element::{Contraction, Element, Mapping};
use super::rules::Rules;

/// A table this small does without its parent, whose creation would delay the first query.
const UNSHARED_ENTRIES_MAX: usize = 512;
const PAGE_LENGTH: usize = 128;
/// Higher characters are not cached. They neither decompose nor combine, except for
/// [`COMPATIBILITY_IDEOGRAPHS`].
const CACHED_BELOW: char = '\u{20000}';
const COMPATIBILITY_IDEOGRAPHS: Range<char> = '\u{2f800}'..'\u{2fa80}';
const PAGES: usize = COMPATIBILITY_IDEOGRAPHS.end as usize / PAGE_LENGTH;

/// The bit that stands for every accent in a [`Filter`].
const ACCENT: Filter = 1 << 63;
/// No contraction has more characters after its first.
pub(super) const SUFFIX_LENGTH_MAX: usize = 3;
/// A cluster of this many characters is processed in parts.
const CLUSTER_LENGTH_MAX: usize = 64;

/// A Bloom filter of characters; false positives are possible.
type Filter = u64;
type Page = [OnceLock<Arc<Entry>>; PAGE_LENGTH];

/// Returns a table whose equal entries another one shares, to bound the memory of many tables.
pub(crate) type Parent = fn() -> Option<&'static Table>;

pub(crate) struct Table {
    rules: Rules,
    pages: Box<[OnceLock<Box<Page>>]>,
    parent: Parent,
    entries: AtomicUsize,
    uncached: Entry,
}

/// The cached collation elements of one character.
#[derive(Default, PartialEq)]
struct Entry {
    /// Empty if the character is not cached.
    elements: Box<[Element]>,
    /// The filter that holds only this character.
    itself: Filter,
    /// The characters that may form a cluster with this one.
    followers: Filter,
    form: Form,
}

#[derive(PartialEq)]
enum Form {
    Simple(Letter, Box<[Contraction]>),
    Composed(Box<[Letter]>),
}

impl Default for Form {
    fn default() -> Form {
        Form::Composed(Box::default())
    }
}

fn filter_of(letter: Letter) -> Filter {
    match letter.class {
        0 => 1 << (letter.character as u32 % 63),
        _ => ACCENT,
    }
}

impl Table {
    pub fn new(rules: Rules, parent: Parent) -> Table {
        Table {
            rules,
            pages: (0..PAGES).map(|_| OnceLock::new()).collect(),
            parent,
            entries: AtomicUsize::new(0),
            uncached: Entry::default(),
        }
    }

    #[inline]
    pub(super) fn each_element(&self, text: &str, emit: &mut impl FnMut(&Element)) {
        let mut entries = text.chars().map(|it| (it, self.entry(it)));
        let (mut next, mut cluster) = (entries.next(), Vec::new());
        while let Some((character, entry)) = next {
            next = entries.next();
            let mut followers = entry.followers;
            if next.is_none_or(|it| it.1.itself & followers == 0) {
                self.emit_alone(character, entry, emit);
                continue;
            }
            cluster.extend_from_slice(entry.letters());
            while let Some((_, entry)) = next.filter(|it| it.1.itself & followers != 0) {
                if cluster.len() >= CLUSTER_LENGTH_MAX && entry.itself != ACCENT {
                    self.take_cluster(&mut cluster, SUFFIX_LENGTH_MAX, emit);
                }
                cluster.extend_from_slice(entry.letters());
                followers |= entry.followers;
                next = entries.next();
            }
            self.take_cluster(&mut cluster, 0, emit);
        }
    }

    /// Removes the letters of `cluster`, except for at most `left` at its end.
    fn take_cluster(
        &self,
        cluster: &mut Vec<Letter>,
        left: usize,
        emit: &mut impl FnMut(&Element),
    ) {
        let is_misordered =
            |[left, right]: &[Letter; 2]| right.class != 0 && left.class > right.class;
        if cluster.array_windows().any(is_misordered) {
            for accents in cluster.split_mut(|it| it.class == 0) {
                accents.sort_by_key(|it| it.class);
            }
        }
        let mut at = 0;
        while at + left < cluster.len() {
            let character = cluster[at].character;
            let entry = self.entry(character);
            let found = match &entry.form {
                Form::Simple(_, contractions) => contract(contractions, &mut cluster[at..]),
                Form::Composed(_) => None,
            };
            at += found.map_or(1, |it| 1 + it.suffix.len());
            match found {
                Some(contraction) => contraction.elements.iter().for_each(&mut *emit),
                None => self.emit_alone(character, entry, emit),
            }
        }
        cluster.drain(..at);
    }

    #[inline]
    fn emit_alone(&self, character: char, entry: &Entry, emit: &mut impl FnMut(&Element)) {
        match &*entry.elements {
            [] => self.rules.base.alone(character, emit),
            elements => elements.iter().for_each(emit),
        }
    }

    #[inline]
    fn entry(&self, character: char) -> &Entry {
        if character >= CACHED_BELOW && !COMPATIBILITY_IDEOGRAPHS.contains(&character) {
            return &self.uncached;
        }
        self.cached(character)
    }

    #[inline]
    fn cached(&self, character: char) -> &Arc<Entry> {
        let page = &self.pages[character as usize / PAGE_LENGTH];
        let page = page.get_or_init(|| Box::new([const { OnceLock::new() }; PAGE_LENGTH]));
        page[character as usize % PAGE_LENGTH].get_or_init(|| {
            let entry = self.new_entry(character);
            let is_large = self.entries.fetch_add(1, Ordering::Relaxed) >= UNSHARED_ENTRIES_MAX;
            let parent = is_large.then(self.parent).flatten();
            match parent.map(|parent| parent.cached(character)) {
                Some(shared) if **shared == entry => shared.clone(),
                _ => Arc::new(entry),
            }
        })
    }

    fn new_entry(&self, character: char) -> Entry {
        let mut buffer = [0; 4];
        let text = &*character.encode_utf8(&mut buffer);
        let letters: Box<[Letter]> = decomposed(text).collect();
        let mut followers = ACCENT;
        let mut mapping = Mapping::default();
        for (at, letter) in letters.iter().enumerate() {
            mapping = self.rules.mapping(letter.character);
            let suffixes = mapping.contractions.iter().map(|it| &it.suffix);
            assert!(
                suffixes.clone().all(|it| it.len() <= SUFFIX_LENGTH_MAX),
                "a split cluster must keep each contraction"
            );
            let continued = suffixes.filter(|it| {
                let mut pairs = it.iter().zip(&letters[at + 1..]);
                pairs.all(|(wanted, found)| *wanted == found.character)
            });
            followers |= continued
                .flatten()
                .fold(0, |all, it| all | filter_of(Letter::of(*it)));
        }
        let itself = filter_of(letters[0]);
        let (elements, form) = match *letters {
            [letter] if letter.character == character => (
                mapping.alone,
                Form::Simple(letter, mapping.contractions.into()),
            ),
            _ => (
                elements_of(text, |it| self.rules.mapping(it)),
                Form::Composed(letters),
            ),
        };
        Entry {
            elements: elements.into(),
            itself,
            followers,
            form,
        }
    }
}

impl Entry {
    fn letters(&self) -> &[Letter] {
        match &self.form {
            Form::Simple(letter, _) => std::slice::from_ref(letter),
            Form::Composed(letters) => letters,
        }
    }
}
