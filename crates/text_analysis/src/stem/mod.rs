//! Stemmers, and the spelling normalization that precedes them. Each changes a word in place.
//!
//! Libraries provide the Snowball stemmers. The others follow the papers that their files name;
//! where Lucene's output differs from a paper, they produce Lucene's.

#[macro_use]
mod suffixes;

pub(crate) mod arabic_script;
pub(crate) mod brazilian;
pub(crate) mod european;
pub(crate) mod greek;
pub(crate) mod indic;
pub(crate) mod indonesian;
mod porter;
pub(crate) mod romance;
mod snowball;

use snowball::Snowball;

/// A stemmer for words in lower case.
#[derive(Debug, Clone, Copy)]
pub struct Stemmer(Algorithm);

#[derive(Debug, Clone, Copy)]
enum Algorithm {
    Porter,
    Snowball(Snowball),
}

impl Stemmer {
    /// Porter's stemmer for English.
    pub const PORTER: Stemmer = Stemmer(Algorithm::Porter);

    /// The Snowball stemmer with this name in Atlas Search.
    pub fn snowball(name: &str) -> Option<Stemmer> {
        Snowball::named(name).map(|it| Stemmer(Algorithm::Snowball(it)))
    }

    pub(crate) fn stem(self, word: &mut String) {
        match self.0 {
            Algorithm::Porter => porter::stem(word),
            Algorithm::Snowball(snowball) => snowball.stem(word),
        }
    }
}
