//! The short rules for Bulgarian, Czech, Dutch, German, Irish, Latvian and Turkish.

use super::snowball::Snowball;
use super::suffixes::length;
use crate::chars::{lower, map_chars, translate};

/// Savoy, "Searching strategies for the Bulgarian language" (2007).
pub(crate) fn bulgarian(word: &mut String) {
    if length(word) < 4 || rules!(word, "word>5 ища") {
        return;
    }
    rules!(word, "word>6 ият word>5 ът то те та ия word>4 ят");
    if !rules!(word, "word>6 овци=о ове еве=й word>5 ища та ци=к зи=г") {
        if length(word) > 5 && word.ends_with('и') && replace_from_end(word, 2, 'е', "я") {
            word.pop();
        } else {
            rules!(word, "word>4 си=х и");
        }
    }
    rules!(word, "word>3 ая оя ея я а о е");
    rules!(word, "word>4 ен=н");
    if length(word) > 5 {
        replace_from_end(word, 1, 'ъ', "");
    }
}

/// Dolamic and Savoy, "Indexing and stemming approaches for the Czech language" (2009).
pub(crate) fn czech(word: &mut String) {
    rules!(
        word,
        "stem>2 atech ětem etem atům ech ich ích ého ěmi emi ému ěte ete ěti eti ího iho ími ímu imu
        ách ata aty ých ama ami ové ovi ými em es ém ím ům at ám os us ým mi ou a e i o u ů y á é í
        ý ě"
    );
    rules!(word, "word>5 ov in ův");
    if !rules!(word, "čt=ck št=sk c=k č=k z=h ž=h")
        && !replace_from_end(word, 1, 'e', "")
        && length(word) > 2
    {
        replace_from_end(word, 1, 'ů', "o");
    }
}

pub(crate) fn dutch(word: &mut String) {
    match word.as_str() {
        "fiets" | "bromfiets" => {}
        "ei" | "kind" => word.push_str("er"),
        _ => Snowball::DUTCH.stem(word),
    }
}

/// Simplifies umlauts and their spellings with `e`.
pub(crate) fn normalize_german(word: &mut String) {
    if word.contains('ß') {
        *word = word.replace('ß', "ss");
    }
    // `ue` is no umlaut after a vowel or `q`.
    let (mut takes_e, mut follows_vowel) = (false, false);
    map_chars(word, |c| {
        let is_umlaut = takes_e && c == 'e';
        takes_e = matches!(c, 'a' | 'o') || (c == 'u' && !follows_vowel);
        follows_vowel = matches!(c, 'a' | 'e' | 'i' | 'o' | 'u' | 'y' | 'q' | 'ä' | 'ö' | 'ü');
        (!is_umlaut).then_some(c)
    });
    translate(word, "äöüàáâòóôïìíîùúû", "aouaaaoooiiiiuuu");
}

/// Savoy's light stemmer (2006).
pub(crate) fn german(word: &mut String) {
    normalize_german(word);
    let takes_s = |stem: &str| stem.ends_with(['b', 'd', 'f', 'g', 'h', 'k', 'l', 'm', 'n', 't']);
    if !rules!(word, "stem>2 ern em en er es e") {
        table!("stem>2 s").apply(word, takes_s);
    }
    if !rules!(word, "stem>2 est er en") {
        table!("stem>2 st").apply(word, takes_s);
    }
}

/// A prefixed `n` or `t` needs a hyphen once the vowel is no capital: `nAthair` is `n-athair`.
pub(crate) fn lowercase_irish(word: &mut String) {
    if word.starts_with(['n', 't']) && word[1..].starts_with(|c| "AEIOUÁÉÍÓÚ".contains(c)) {
        word.insert(1, '-');
    }
    map_chars(word, |c| Some(lower(c)));
}

/// The inflections of Kreslins, "A stemming algorithm for Latvian" (1996).
pub(crate) fn latvian(word: &mut String) {
    let vowels = word.chars().filter(|c| "aeiouāēīū".contains(*c)).count();
    let is_genitive = word.ends_with('u');
    if (vowels > 3 && rules!(word, "stem>2 ajiem ajai"))
        || (vowels > 2 && rules!(word, "stem>2 ajam ajām ajos ajās ajā ais ai ei"))
    {
        return;
    }
    // Some endings palatalize the stem, which is then undone.
    if (vowels > 2 && rules!(word, "stem>2 iem"))
        || (vowels > 1 && rules!(word, "stem>2 us os a i u"))
    {
        if !(is_genitive && rules!(word, "kš=kst ņņ=nn")) {
            rules!(
                word,
                "pj=p bj=b mj=m vj=v šņ=sn žņ=zn šļ=sl žļ=zl ļņ=ln ļļ=ll č=c ļ=l ņ=n"
            );
        }
    } else if vowels > 1 {
        rules!(
            word,
            "stem>2 ām am ēm īm im um as ās es ij īs ēs is ie e ā ē ī ū o s š"
        );
    } else if vowels > 0 {
        rules!(word, "stem>2 s š");
    }
}

/// Removes the suffixes after an apostrophe, and converts to lower case with a dotless `ı`.
pub(crate) fn normalize_turkish(word: &mut String) {
    word.truncate(word.find(['\'', '’']).unwrap_or(word.len()));
    lowercase_turkish(word);
}

pub(crate) fn lowercase_turkish(word: &mut String) {
    if word.contains('\u{307}') {
        *word = word.replace("I\u{307}", "i");
    }
    map_chars(word, |c| Some(if c == 'I' { 'ı' } else { lower(c) }));
}

/// Replaces `from` if it is followed by exactly `distance` characters.
fn replace_from_end(word: &mut String, distance: usize, from: char, to: &str) -> bool {
    let found = word
        .char_indices()
        .nth_back(distance)
        .filter(|(_, c)| *c == from);
    if let Some((at, _)) = found {
        word.replace_range(at..at + from.len_utf8(), to);
    }
    found.is_some()
}
