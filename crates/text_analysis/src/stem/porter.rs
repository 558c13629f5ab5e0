//! Porter, "An algorithm for suffix stripping" (1980), with the author's later rules for `bli` and
//! `logi`. English is the most common language, so its rules are compiled instead of being tables.

/// Finds the first matching suffix, and replaces it if the stem's measure exceeds `$measure`.
macro_rules! step {
    ($word:ident, $measure:literal; $($suffix:literal $(=> $replacement:literal)?),*) => {
        $(if let Some(stem) = $word.strip_suffix($suffix) {
            if measure(stem) > $measure {
                $word.truncate(stem.len());
                $($word.push_str($replacement);)?
            }
        })else*
    };
}

pub(super) fn stem(word: &mut String) {
    // No suffix ends in another letter.
    let may_change =
        matches!(last(word), b'c'..=b'e' | b'g' | b'i' | b'l'..=b'n' | b'r'..=b'u' | b'y');
    if !may_change || word.len() < 3 || (!word.as_bytes()[0].is_ascii() && word.chars().count() < 3)
    {
        return;
    }
    inflection(word);
    if word.len() > 4 {
        derivation(word);
    }
    if let Some(stem) = word.strip_suffix('e') {
        let measure = measure(stem);
        if measure > 1 || (measure == 1 && !ends_short(stem)) {
            word.pop();
        }
    }
    if word.ends_with("ll") && measure(word) > 1 {
        word.pop();
    }
}

/// Step 1.
fn inflection(word: &mut String) {
    if word.ends_with("sses") || word.ends_with("ies") {
        word.truncate(word.len() - 2);
    } else if last(word) == b's' && !word.ends_with("ss") {
        word.pop();
    }
    if word.ends_with("eed") {
        step!(word, 0; "eed" => "ee");
    } else if let Some(stem) = word.strip_suffix("ed").or(word.strip_suffix("ing"))
        && has_vowel(stem)
    {
        word.truncate(stem.len());
        match word.as_bytes() {
            [.., b'a', b't'] | [.., b'b', b'l'] | [.., b'i', b'z'] => word.push('e'),
            [.., a, b] if a == b && b.is_ascii() && !b"aeioulsz".contains(b) => {
                word.truncate(word.len() - 1)
            }
            _ if measure(word) == 1 && ends_short(word) => word.push('e'),
            _ => {}
        }
    }
    if word.strip_suffix('y').is_some_and(has_vowel) {
        word.pop();
        word.push('i');
    }
}

/// Steps 2 to 4.
fn derivation(word: &mut String) {
    match last(word) {
        b'i' => step!(word, 0; "enci" => "ence", "anci" => "ance", "bli" => "ble", "alli" => "al",
            "entli" => "ent", "eli" => "e", "ousli" => "ous", "aliti" => "al", "iviti" => "ive",
            "biliti" => "ble", "logi" => "log"),
        _ => step!(word, 0; "ational" => "ate", "tional" => "tion", "izer" => "ize",
            "ization" => "ize", "ation" => "ate", "ator" => "ate", "alism" => "al",
            "iveness" => "ive", "fulness" => "ful", "ousness" => "ous"),
    }
    step!(word, 0; "icate" => "ic", "ative", "alize" => "al", "iciti" => "ic", "ical" => "ic",
        "ful", "ness");
    match word.as_bytes() {
        [.., b's' | b't', b'i', b'o', b'n'] => step!(word, 1; "ion"),
        [.., b'e'] => step!(word, 1; "ance", "ence", "able", "ible", "ate", "ive", "ize"),
        [.., b'n', b't'] => step!(word, 1; "ant", "ement", "ment", "ent"),
        _ => step!(word, 1; "al", "er", "ic", "ou", "ism", "iti", "ous"),
    }
}

fn last(word: &str) -> u8 {
    word.bytes().next_back().unwrap_or(0)
}

/// For each letter, whether it is a vowel. A `y` is one after a consonant.
fn vowels(stem: &str) -> impl Iterator<Item = bool> {
    let mut is_vowel = true;
    stem.chars().map(move |c| {
        // The operators that do not short-circuit avoid unpredictable branches.
        is_vowel = (c == 'a')
            | (c == 'e')
            | (c == 'i')
            | (c == 'o')
            | (c == 'u')
            | ((c == 'y') & !is_vowel);
        is_vowel
    })
}

fn has_vowel(stem: &str) -> bool {
    vowels(stem).any(|is_vowel| is_vowel)
}

/// The number of times that a consonant follows a vowel.
fn measure(stem: &str) -> usize {
    let mut previous = false;
    vowels(stem)
        .filter(|is_vowel| std::mem::replace(&mut previous, *is_vowel) & !is_vowel)
        .count()
}

/// Whether the stem ends in a consonant, a vowel and a consonant other than `w`, `x` or `y`.
fn ends_short(stem: &str) -> bool {
    let last_three = vowels(stem).fold([true; 3], |[_, b, c], next| [b, c, next]);
    last_three == [false, true, false] && !matches!(last(stem), b'w'..=b'y')
}
