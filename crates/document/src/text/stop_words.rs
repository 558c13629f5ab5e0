//! The lists of stop words. They decide which entries a text index has, so an index keeps the lists
//! that it was created with.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use crate::Edition;

/// A set of lists, one for each language.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopWords {
    /// NLTK's lists. The English one includes "will", "just", "can", "now" and "won".
    Nltk,
    /// For English, the words that MongoDB leaves out; NLTK's lists for the other languages.
    MongoEnglish,
}

impl StopWords {
    /// The lists of a text index that is created under the rules of `edition`.
    pub fn of_new_index(edition: Edition) -> StopWords {
        if edition >= Edition::Third {
            StopWords::MongoEnglish
        } else {
            StopWords::Nltk
        }
    }
}

/// Of 5,786 candidates, the 174 words that a search on MongoDB 8.0 does not find.
const ENGLISH: &str = "\
    a about above after again against all am an and any are aren't as at be because been before \
    being below between both but by can't cannot could couldn't did didn't do does doesn't doing \
    don't down during each few for from further had hadn't has hasn't have haven't having he \
    he'd he'll he's her here here's hers herself him himself his how how's i i'd i'll i'm i've \
    if in into is isn't it it's its itself let's me more most mustn't my myself no nor not of \
    off on once only or other ought our ours ourselves out over own same shan't she she'd she'll \
    she's should shouldn't so some such than that that's the their theirs them themselves then \
    there there's these they they'd they'll they're they've this those through to too under \
    until up very was wasn't we we'd we'll we're we've were weren't what what's when when's \
    where where's which while who who's whom why why's with won't would wouldn't you you'd \
    you'll you're you've your yours yourself yourselves";

/// Whether MongoDB leaves out this English word, which is in lower case.
pub(super) fn is_english(word: &str) -> bool {
    static WORDS: LazyLock<WordSet> = LazyLock::new(|| WordSet::new(ENGLISH.split(' ')));
    WORDS.contains(word)
}

const FILTER_BITS: usize = 1 << 13;

/// A list of stop words behind a Bloom filter, because every word of every text is looked up.
pub(super) struct WordSet {
    words: BTreeSet<&'static str>,
    filter: Box<[u64; FILTER_BITS / 64]>,
}

impl WordSet {
    pub fn new(words: impl Iterator<Item = &'static str>) -> WordSet {
        let words: BTreeSet<_> = words.collect();
        let mut filter = Box::new([0; FILTER_BITS / 64]);
        for bit in words.iter().map(|word| filter_bit(word)) {
            filter[bit / 64] |= 1 << (bit % 64);
        }
        WordSet { words, filter }
    }

    pub fn contains(&self, word: &str) -> bool {
        let bit = filter_bit(word);
        self.filter[bit / 64] & (1 << (bit % 64)) != 0 && self.words.contains(word)
    }
}

fn filter_bit(word: &str) -> usize {
    let mix = |hash: usize, byte: u8| hash * 31 + usize::from(byte);
    word.bytes().take(4).fold(word.len() % 64, mix) % FILTER_BITS
}
