//! Arabic, Persian and Sorani Kurdish.

use super::suffixes::{length, remove_prefix};
use crate::chars::{category, map_chars};
use icu_properties::props::GeneralCategory;

pub(crate) fn normalize_arabic(word: &mut String) {
    map_chars(word, |c| match c {
        'آ' | 'أ' | 'إ' => Some('ا'),
        'ى' => Some('ي'),
        'ة' => Some('ه'),
        _ => (!is_optional(c)).then_some(c),
    });
}

/// Light10 of Larkey, Ballesteros and Connell, "Light stemming for Arabic information retrieval".
pub(crate) fn arabic(word: &mut String) {
    let articles = ["ال", "وال", "بال", "كال", "فال", "لل"];
    if remove_prefix(word, &articles, |rest| length(rest) > 1).is_none() {
        remove_prefix(word, &["و"], |rest| length(rest) > 2);
    }
    for suffix in ["ها", "ان", "ات", "ون", "ين", "يه", "ه", "ي"] {
        if let Some(stem) = word.strip_suffix(suffix).filter(|stem| length(stem) > 1) {
            word.truncate(stem.len());
        }
    }
}

/// Uses the Arabic forms of yeh, kaf and heh.
pub(crate) fn normalize_persian(word: &mut String) {
    normalize_arabic(word);
    map_chars(word, |c| match c {
        '\u{6cc}' | '\u{6d2}' => Some('\u{64a}'),
        '\u{6a9}' => Some('\u{643}'),
        '\u{6c0}' | '\u{6c1}' => Some('\u{647}'),
        '\u{654}' => None,
        _ => Some(c),
    });
}

pub(crate) fn normalize_sorani(word: &mut String) {
    // A heh that does not join the next letter is the vowel ae.
    if word.contains('\u{200c}') {
        *word = word.replace("\u{647}\u{200c}", "\u{6d5}");
    }
    rules!(word, "\u{647}=\u{6d5}");
    map_chars(word, |c| match c {
        '\u{64a}' | '\u{649}' => Some('\u{6cc}'),
        '\u{643}' => Some('\u{6a9}'),
        '\u{629}' => Some('\u{6d5}'),
        '\u{6be}' => Some('\u{647}'),
        '\u{692}' => Some('\u{695}'),
        _ => (!is_optional(c) && category(c) != GeneralCategory::Format).then_some(c),
    });
    // An initial reh is always trilled.
    if remove_prefix(word, &["\u{631}"], |_| true).is_some() {
        word.insert(0, '\u{695}');
    }
}

/// Removes a postposition, a possessive pronoun, and the marks of number and definiteness.
pub(crate) fn sorani(word: &mut String) {
    rules!(word, "word>5 دا word>4 نا=ن word>6 ەوە");
    rules!(word, "word>6 مان یان تان");
    rules!(
        word,
        "stem>3 ێکی یەکی ێک یەک ەکە کە ەکان کان یانی انی یان ان یانە انە
        word>5 ایە=ا ەیە=ە word>4 ە ی"
    );
}

/// The elongation stroke and the vowel marks.
fn is_optional(c: char) -> bool {
    matches!(c, '\u{640}' | '\u{64b}'..='\u{652}')
}
