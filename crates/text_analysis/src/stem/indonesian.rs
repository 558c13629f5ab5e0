//! Tala, "A study of stemming effects on information retrieval in Bahasa Indonesia" (2003).

use super::suffixes::remove_prefix;

const VOWELS: [char; 5] = ['a', 'e', 'i', 'o', 'u'];

pub(crate) fn stem(word: &mut String) {
    if is_long(word) {
        rules!(word, "kah lah pun");
    }
    if is_long(word) {
        rules!(word, "ku mu nya");
    }
    if let Some(prefix) = outer_prefix(word) {
        if suffix(word, prefix) {
            inner_prefix(word);
        }
    } else {
        let prefix = inner_prefix(word).unwrap_or_default();
        suffix(word, prefix);
    }
}

/// A root has at least two syllables, and each affix has one.
fn is_long(word: &str) -> bool {
    word.matches(VOWELS).count() > 2
}

fn outer_prefix(word: &mut String) -> Option<&'static str> {
    is_long(word).then_some(())?;
    // The nasal has replaced the root's first letter.
    if let Some(prefix) = remove_prefix(word, &["meny", "peny", "pen"], |rest| {
        rest.starts_with(VOWELS)
    }) {
        word.insert(0, if prefix == "pen" { 't' } else { 's' });
        return Some(prefix);
    }
    remove_prefix(
        word,
        &[
            "meng", "men", "mem", "me", "peng", "peny", "pen", "pem", "di", "ter", "ke",
        ],
        |_| true,
    )
}

fn inner_prefix(word: &mut String) -> Option<&'static str> {
    is_long(word).then_some(())?;
    remove_prefix(word, &["bel", "pel"], |rest| rest == "ajar")
        .or_else(|| remove_prefix(word, &["ber", "per", "pe"], |_| true))
        .or_else(|| {
            remove_prefix(word, &["be"], |rest| {
                !rest.starts_with(VOWELS) && rest.get(1..3) == Some("er")
            })
        })
}

/// Removes a suffix that can occur together with `prefix`.
fn suffix(word: &mut String, prefix: &str) -> bool {
    is_long(word)
        && match prefix {
            "ke" | "peng" | "peny" | "pen" | "pem" => rules!(word, "an"),
            "di" | "ter" | "meng" | "meny" | "men" | "mem" | "me" => rules!(word, "kan i !-si"),
            "ber" | "be" => rules!(word, "kan an"),
            "pe" => rules!(word, "an i !-si"),
            _ => rules!(word, "kan an i !-si"),
        }
}
