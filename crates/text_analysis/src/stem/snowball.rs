//! The Snowball stemmers. The algorithms change between releases of Snowball. Those of
//! `rust-stemmers` are as old as Lucene's, so `frostem` only provides the languages that it lacks.

use std::borrow::Cow;

use frostem::Algorithm as Recent;
use rust_stemmers::Algorithm as Classic;

/// Longer terms stay as they are, because some stemmers copy the word for each changed letter.
const WORD_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, Copy)]
pub(super) enum Snowball {
    Classic(Classic),
    Recent(Recent),
}

impl Snowball {
    pub const DUTCH: Snowball = Snowball::Classic(Classic::Dutch);

    pub fn named(name: &str) -> Option<Snowball> {
        Some(match name {
            "arabic" => Snowball::Classic(Classic::Arabic),
            "armenian" => Snowball::Recent(Recent::Armenian),
            "basque" => Snowball::Recent(Recent::Basque),
            "catalan" => Snowball::Recent(Recent::Catalan),
            "danish" => Snowball::Classic(Classic::Danish),
            "dutch" => Snowball::Classic(Classic::Dutch),
            "english" => Snowball::Classic(Classic::English),
            "estonian" => Snowball::Recent(Recent::Estonian),
            "finnish" => Snowball::Classic(Classic::Finnish),
            "french" => Snowball::Classic(Classic::French),
            "german" => Snowball::Classic(Classic::German),
            "german2" => Snowball::Recent(Recent::German),
            "hungarian" => Snowball::Classic(Classic::Hungarian),
            "irish" => Snowball::Recent(Recent::Irish),
            "italian" => Snowball::Classic(Classic::Italian),
            "lithuanian" => Snowball::Recent(Recent::Lithuanian),
            "norwegian" => Snowball::Classic(Classic::Norwegian),
            "porter" => Snowball::Recent(Recent::Porter),
            "portuguese" => Snowball::Classic(Classic::Portuguese),
            "romanian" => Snowball::Classic(Classic::Romanian),
            "russian" => Snowball::Classic(Classic::Russian),
            "spanish" => Snowball::Classic(Classic::Spanish),
            "swedish" => Snowball::Classic(Classic::Swedish),
            "turkish" => Snowball::Classic(Classic::Turkish),
            _ => return None,
        })
    }

    pub fn stem(self, word: &mut String) {
        let stem = match self {
            _ if word.len() > WORD_BYTES_MAX => return,
            Snowball::Classic(algorithm) => rust_stemmers::Stemmer::create(algorithm).stem(word),
            Snowball::Recent(algorithm) => frostem::Stemmer::new(algorithm).stem(word),
        };
        if let Cow::Owned(stem) = stem {
            word.clone_from(&stem);
        }
    }
}
