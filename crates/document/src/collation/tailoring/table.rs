//! Finds the collation elements of a text.
//!
//! The elements of a character are used unchanged unless the next character is an accent or may
//! continue a contraction. Only such a *cluster* is decomposed.
//!
//! The elements of frequent letters are cached. Allocating an entry costs more than several lookups
//! without one, so only some misses add an entry. A table shares the entries of the characters that
//! it does not change with the table of the root collation.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};

use smallvec::SmallVec;

use super::base::Base;
use super::contractions::{Letter, Letters, Spelled, contract, decompose, is_composed};
use super::element::{Contraction, Element};
use super::rules::Rules;

/// From here on, [plain](Rules::is_plain) characters are not cached.
const LARGE_SCRIPTS: char = '\u{3400}';
const PAGE_LENGTH: usize = 32;
/// Of the misses that would allocate memory for an optional entry, only one in this many does.
const MISSES_PER_ALLOCATION: u32 = 127;
const VOLUME_PAGES: usize = 64;
/// All characters from U+30000 on are plain.
const VOLUMES: usize = 0x30000 / PAGE_LENGTH / VOLUME_PAGES;

/// The bit that stands for every accent in a [`Filter`].
const ACCENT: Filter = 1 << 63;
const ANY: Filter = Filter::MAX;
/// No contraction has more characters after its first.
pub(super) const SUFFIX_LENGTH_MAX: usize = 3;
/// A cluster of this many characters is processed in parts.
const CLUSTER_LENGTH_MAX: usize = 64;

/// A Bloom filter of characters; false positives are possible.
type Filter = u64;
type Lazy<T, const LENGTH: usize> = Box<[OnceLock<T>; LENGTH]>;

static ROOT: LazyLock<Table> = LazyLock::new(|| {
    let base = Base::load("en").expect("the root collation is compiled in");
    Table::unshared(Rules::new(base, [None; 2]))
});

pub(crate) struct Table {
    rules: Rules,
    root: Option<&'static Table>,
    misses: AtomicU32,
    volumes: Lazy<Lazy<Lazy<Entry, PAGE_LENGTH>, VOLUME_PAGES>, VOLUMES>,
}

/// What is known about one character.
#[derive(Clone)]
enum Entry {
    /// It is plain, and [`Rules::plain`] has its elements.
    Uncached,
    /// It is composed and not cached, so each lookup decomposes it.
    Undecomposed,
    /// It has this one element, whatever follows it, and is neither an accent nor composed.
    Single(Element),
    Special(Arc<Special>),
}

struct Special {
    elements: SmallVec<[Element; 2]>,
    /// The filter that holds only this character.
    itself: Filter,
    /// The characters that may form a cluster with this one.
    followers: Filter,
    form: Form,
}

enum Form {
    Simple(Letter, Vec<Contraction>),
    Composed(Letters),
}

fn filter_of(letter: Letter) -> Filter {
    match letter.class {
        0 => 1 << (letter.character as u32 % 63),
        _ => ACCENT,
    }
}

fn lazy<T, const LENGTH: usize>() -> Lazy<T, LENGTH> {
    Box::new([const { OnceLock::new() }; LENGTH])
}

impl Table {
    pub fn new(rules: Rules) -> Table {
        Table {
            root: Some(&ROOT),
            ..Table::unshared(rules)
        }
    }

    pub fn unshared(rules: Rules) -> Table {
        Table {
            rules,
            root: None,
            misses: AtomicU32::new(0),
            volumes: lazy(),
        }
    }

    /// The table whose entries the others share.
    pub fn root() -> &'static Table {
        &ROOT
    }

    /// Caches these characters, which must be below U+30000.
    pub fn prepare(&self, characters: impl Iterator<Item = char>) {
        for character in characters {
            self.cache(character, self.shared_entry(character));
        }
    }

    #[inline]
    pub(super) fn each_element(&self, text: &str, emit: &mut impl FnMut(&Element)) {
        let mut entries = Spelled::of(text).map(|it| (it, self.entry(it)));
        let (mut next, mut cluster) = (entries.next(), Letters::new());
        while let Some((character, entry)) = next {
            next = entries.next();
            let followers = entry.followers();
            let is_alone = || next.is_none_or(|it| it.1.itself(it.0) & followers == 0);
            if followers == 0 || (followers != ANY && is_alone()) {
                self.emit_alone(character, entry, emit);
                continue;
            }
            let mut followers = self.spell(character, entry, &mut cluster);
            while let Some((character, entry)) =
                next.filter(|it| it.1.itself(it.0) & followers != 0)
            {
                if cluster.len() >= CLUSTER_LENGTH_MAX && !starts_with_accent(character) {
                    self.take_cluster(&mut cluster, SUFFIX_LENGTH_MAX, emit);
                }
                followers |= self.spell(character, entry, &mut cluster);
                next = entries.next();
            }
            self.take_cluster(&mut cluster, 0, emit);
        }
    }

    /// Appends the letters of `character`, and returns its followers.
    #[inline]
    fn spell(&self, character: char, entry: &Entry, letters: &mut Letters) -> Filter {
        match entry {
            Entry::Uncached | Entry::Single(_) => letters.push(Letter {
                character,
                class: 0,
            }),
            Entry::Special(special) => match &special.form {
                Form::Simple(letter, _) => letters.push(*letter),
                Form::Composed(composed) => letters.extend(composed.iter().copied()),
            },
            Entry::Undecomposed => {
                let start = letters.len();
                match self.letters_in_root(character) {
                    Some(composed) => letters.extend(composed.iter().copied()),
                    None => decompose(character, letters),
                }
                let each = letters[start..].iter().map(|it| self.entry(it.character));
                return each.fold(ACCENT, |all, it| all | it.followers());
            }
        }
        entry.followers()
    }

    /// Removes the letters of `cluster`, except for at most `left` at its end.
    fn take_cluster(&self, cluster: &mut Letters, left: usize, emit: &mut impl FnMut(&Element)) {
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
            let found = contract(entry.contractions(), &mut cluster[at..]);
            at += found.map_or(1, |it| 1 + it.suffix.len());
            match found {
                Some(contraction) => contraction.elements.iter().for_each(&mut *emit),
                None => self.emit_alone(character, entry, emit),
            }
        }
        if at < cluster.len() {
            cluster.copy_within(at.., 0);
        }
        cluster.truncate(cluster.len() - at);
    }

    #[inline(always)]
    fn emit_alone(&self, character: char, entry: &Entry, emit: &mut impl FnMut(&Element)) {
        match entry {
            Entry::Uncached => self.rules.plain(character, emit),
            Entry::Undecomposed => unreachable!("it is always part of a cluster"),
            Entry::Single(element) => emit(element),
            Entry::Special(special) => special.elements.iter().for_each(emit),
        }
    }

    #[inline(always)]
    fn entry(&self, character: char) -> &Entry {
        match self.cached(character) {
            Some(entry) => entry,
            None => self.missing_entry(character),
        }
    }

    #[inline(always)]
    fn cached(&self, character: char) -> Option<&Entry> {
        self.page(character)?[character as usize % PAGE_LENGTH].get()
    }

    #[inline(always)]
    fn page(&self, character: char) -> Option<&Lazy<Entry, PAGE_LENGTH>> {
        let page = character as usize / PAGE_LENGTH;
        self.volumes.get(page / VOLUME_PAGES)?.get()?[page % VOLUME_PAGES].get()
    }

    #[inline(never)]
    fn missing_entry(&self, character: char) -> &Entry {
        let shared = self.shared_entry(character);
        let stand_in = match shared {
            Some(entry) => entry,
            None if self.letters_in_root(character).is_some() => &Entry::Undecomposed,
            None if self.rules.is_plain(character) => &Entry::Uncached,
            None if is_composed(character) => &Entry::Undecomposed,
            None => return self.cache(character, None),
        };
        let is_free = || !matches!(stand_in, Entry::Undecomposed) && self.page(character).is_some();
        let is_excluded = character >= LARGE_SCRIPTS && matches!(stand_in, Entry::Uncached);
        if !is_excluded && (is_free() || self.may_allocate()) {
            return self.cache(character, shared);
        }
        stand_in
    }

    /// Counts a miss. Concurrent ones may count as one, which only postpones an entry.
    #[inline]
    fn may_allocate(&self) -> bool {
        let misses = self.misses.load(Ordering::Relaxed).wrapping_add(1);
        self.misses.store(misses, Ordering::Relaxed);
        misses.is_multiple_of(MISSES_PER_ALLOCATION)
    }

    fn cache(&self, character: char, shared: Option<&Entry>) -> &Entry {
        let page = character as usize / PAGE_LENGTH;
        let volume = self.volumes[page / VOLUME_PAGES].get_or_init(lazy);
        let page = volume[page % VOLUME_PAGES].get_or_init(lazy);
        page[character as usize % PAGE_LENGTH]
            .get_or_init(|| shared.cloned().unwrap_or_else(|| self.new_entry(character)))
    }

    /// The root's entry, if the root has it already and this table changes none of its letters.
    #[inline]
    fn shared_entry(&self, character: char) -> Option<&'static Entry> {
        let entry = self.root?.cached(character)?;
        if self.rules.reorders_scripts() && !entry.has_no_script() {
            return None;
        }
        let is_same = match entry.form() {
            Some(Form::Composed(letters)) => {
                (letters.iter()).all(|it| self.rules.is_as_in_root(it.character))
            }
            Some(Form::Simple(..)) | None => self.rules.is_as_in_root(character),
        };
        is_same.then_some(entry)
    }

    /// The letters of a composed character, if the root has them already.
    #[inline]
    fn letters_in_root(&self, character: char) -> Option<&'static [Letter]> {
        match self.root?.cached(character)?.form()? {
            Form::Composed(letters) => Some(letters),
            Form::Simple(..) => None,
        }
    }

    fn new_entry(&self, character: char) -> Entry {
        let (mut last, mut count) = (Element::default(), 0);
        if self.rules.is_plain(character) {
            (self.rules).plain(character, &mut |it| (last, count) = (*it, count + 1));
        }
        match count {
            1 => Entry::Single(last),
            _ if is_composed(character) => self.new_composed(character),
            _ => self.new_simple(Letter::of(character)),
        }
    }

    fn new_simple(&self, letter: Letter) -> Entry {
        let mapping = self.rules.mapping(letter.character);
        let mut suffixes = mapping.contractions.iter().map(|it| &it.suffix);
        assert!(
            suffixes.all(|it| it.len() <= SUFFIX_LENGTH_MAX),
            "a split cluster must keep each contraction"
        );
        Entry::Special(Arc::new(Special {
            elements: SmallVec::from_slice(&mapping.alone),
            itself: filter_of(letter),
            followers: followers(&mapping.contractions, &[]),
            form: Form::Simple(letter, mapping.contractions),
        }))
    }

    fn new_composed(&self, character: char) -> Entry {
        let (mut letters, mut elements) = (Letters::new(), SmallVec::new());
        decompose(character, &mut letters);
        let each = letters.iter().enumerate().map(|(at, letter)| {
            followers(
                self.entry(letter.character).contractions(),
                &letters[at + 1..],
            )
        });
        let followers = each.fold(0, |all, it| all | it);
        self.take_cluster(&mut letters.clone(), 0, &mut |it| elements.push(*it));
        Entry::Special(Arc::new(Special {
            elements,
            itself: filter_of(letters[0]),
            followers,
            form: Form::Composed(letters),
        }))
    }
}

/// The accents, and the characters of those `contractions` that agree with the letters that follow.
fn followers(contractions: &[Contraction], following: &[Letter]) -> Filter {
    let continued = contractions.iter().map(|it| &it.suffix).filter(|it| {
        let mut pairs = it.iter().zip(following);
        pairs.all(|(wanted, found)| *wanted == found.character)
    });
    (continued.flatten()).fold(ACCENT, |all, it| all | filter_of(Letter::of(*it)))
}

fn starts_with_accent(character: char) -> bool {
    let mut letters = Letters::new();
    decompose(character, &mut letters);
    letters[0].class != 0
}

impl Entry {
    #[inline]
    fn form(&self) -> Option<&Form> {
        match self {
            Entry::Special(special) => Some(&special.form),
            Entry::Uncached | Entry::Undecomposed | Entry::Single(_) => None,
        }
    }

    #[inline]
    fn followers(&self) -> Filter {
        match self {
            Entry::Special(special) => special.followers,
            Entry::Undecomposed => ANY,
            Entry::Uncached | Entry::Single(_) => 0,
        }
    }

    #[inline]
    fn itself(&self, character: char) -> Filter {
        match self {
            Entry::Special(special) => special.itself,
            Entry::Undecomposed => ANY,
            Entry::Uncached | Entry::Single(_) => filter_of(Letter {
                character,
                class: 0,
            }),
        }
    }

    /// Whether the character is known to have no primary weight, whatever follows it.
    #[inline]
    fn has_no_script(&self) -> bool {
        matches!(self, Entry::Special(special)
            if matches!(&special.form, Form::Simple(_, contractions) if contractions.is_empty())
                && special.elements.iter().all(|it| it.primary.is_zero() && it.lead == 0))
    }

    fn contractions(&self) -> &[Contraction] {
        match self.form() {
            Some(Form::Simple(_, contractions)) => contractions,
            Some(Form::Composed(_)) | None => &[],
        }
    }
}
