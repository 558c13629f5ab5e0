//! French, Italian, Portuguese and Spanish by Savoy, "Light stemming approaches for the French,
//! Portuguese, German and Hungarian languages" (2006) and "Report on CLEF-2001 experiments".
//! Galician by the RSLP method of Orengo and Huyck (2001).

use std::sync::LazyLock;

use super::suffixes::{Suffixes, length};
use crate::chars::{is_letter, map_chars, translate};

pub(crate) fn french(word: &mut String) {
    rules!(word, "word>5 aux=al !-eaux x");
    rules!(word, "word>3 x");
    rules!(word, "word>3 s");
    french_derivation(word);
    if length(word) > 4 {
        translate(word, "éèêàáâôùûîç", "eeeaaaouuic");
        let mut previous = None;
        map_chars(word, |c| {
            (previous.replace(c) != Some(c) || !is_letter(c)).then_some(c)
        });
    }
    rules!(word, "word>4 ie");
    rules!(word, "word>4 er r e");
}

fn french_derivation(word: &mut String) {
    if rules!(
        word,
        "word>9 issement=ir word>8 issant=ir word>7 ivement=if word>6 ement=e stem>2 ficatrice=fier
        ficateur=fier catrice=quer cateur=quer atrice=er ateur=er word>7 trice=ter teuse=ter
        word>6 trice=teur teur=ter word>5 ième euse=eu word>8 ère=er word>7 ive=if word>4 folle=fou
        molle=mou ète=et word>9 nnelle=n nnel=n"
    ) {
        return;
    }
    rules!(word, "word>8 ique");
    rules!(
        word,
        "word>7 inage=in word>12 ualisation=uel word>9 isation word>8 esse=e ation ition"
    );
}

pub(crate) fn italian(word: &mut String) {
    if length(word) > 5 {
        remove_vowel_accents(word);
        rules!(word, "ie he e hi ii i ia a io o");
    }
}

pub(crate) fn spanish(word: &mut String) {
    if length(word) > 4 {
        remove_vowel_accents(word);
        rules!(word, "o a e eses=es ces=z os as es");
    }
}

pub(crate) fn portuguese(word: &mut String) {
    if length(word) < 4 {
        return;
    }
    rules!(
        word,
        "word>4 res=r ses=s les=l zes=z eis=el éis=el ais=al óis=ol is=il word>3 ns=m ões=ão ães=ão
        s word>6 mente"
    );
    rules!(word, "word>6 ona=ão ora=or esa=ês");
    rules!(word, "word>4 e a o");
    remove_vowel_accents(word);
    translate(word, "ãõç", "aoc");
}

pub(crate) fn galician(word: &mut String) {
    static STEPS: LazyLock<Vec<Suffixes>> = LazyLock::new(|| {
        include_str!("../../data/galician_suffixes.txt")
            .split("\n\n")
            .map(Suffixes::parse)
            .collect()
    });
    let [plural, spelling, adverb, augmentative, noun, verb, vowel] = &STEPS[..] else {
        unreachable!("the file has seven steps");
    };
    let mut resizes = |step: &Suffixes| {
        let before = length(word);
        step.apply(word, |_| true) && length(word) != before
    };
    for step in [plural, spelling, adverb] {
        resizes(step);
    }
    while resizes(augmentative) {}
    if !resizes(noun) {
        resizes(verb);
    }
    resizes(vowel);
    translate(word, "áéêíóú", "aeeiou");
}

fn remove_vowel_accents(word: &mut String) {
    translate(word, "áéíóúàèìòùâêîôûäëïöü", "aeiouaeiouaeiouaeiou");
}
