//! Hindi and Bengali.

use crate::chars::map_chars;
use crate::folding::NormalForm;

/// Sequences that look like one letter, from the Unicode Standard's tables of vowel letters.
const DEVANAGARI_LOOKALIKES: &[(&str, &str)] = &[
    ("अ\u{93e}", "आ"),
    ("आ\u{945}", "ऑ"),
    ("आ\u{946}", "ऒ"),
    ("आ\u{947}", "ओ"),
    ("आ\u{948}", "औ"),
    ("अ\u{945}", "ॲ"),
    ("अ\u{946}", "ऄ"),
    ("अ\u{949}", "ऑ"),
    ("अ\u{94a}", "ऒ"),
    ("अ\u{94b}", "ओ"),
    ("अ\u{94c}", "औ"),
    ("उ\u{941}", "ऊ"),
    ("ए\u{945}", "ऍ"),
    ("ए\u{946}", "ऎ"),
    ("ए\u{947}", "ऐ"),
    ("\u{93e}\u{945}", "\u{949}"),
    ("\u{93e}\u{946}", "\u{94a}"),
    ("\u{93e}\u{947}", "\u{94b}"),
    ("\u{93e}\u{948}", "\u{94c}"),
];
const BENGALI_LOOKALIKES: &[(&str, &str)] = &[
    ("অ\u{9be}", "আ"),
    ("ত\u{9cd}\u{200d}", "ৎ"),
    ("ড\u{9bc}", "\u{9dc}"),
    ("ঢ\u{9bc}", "\u{9dd}"),
    ("য\u{9bc}", "\u{9df}"),
    ("\u{9c7}\u{9be}", "\u{9cb}"),
    ("\u{9c7}\u{9d7}", "\u{9cc}"),
];
const BENGALI_VIRAMA: char = '\u{9cd}';

/// Larkey, Connell and Abdul Jaleel, "Hindi CLIR in thirty days" (2003).
pub(crate) fn normalize_hindi(word: &mut String) {
    if word.is_ascii() {
        return;
    }
    replace_all(word, DEVANAGARI_LOOKALIKES);
    replace_all(word, &[("न\u{94d}", "\u{902}")]);
    // Separates the nukta from the letters that include it.
    if word.contains(|c| matches!(c, '\u{929}' | '\u{931}' | '\u{934}' | '\u{958}'..='\u{95f}')) {
        NormalForm::Nfd.apply(word);
    }
    map_chars(word, |c| {
        Some(match c {
            '\u{93c}' | '\u{94d}' | '\u{200c}' | '\u{200d}' => return None,
            '\u{901}' => '\u{902}',
            'आ' | 'ॲ' => 'अ',
            'ई' => 'इ',
            'ऊ' => 'उ',
            'ॠ' => 'ऋ',
            'ॡ' => 'ऌ',
            'ऍ' | 'ऎ' | 'ऐ' => 'ए',
            'ऑ' | 'ऒ' | 'औ' => 'ओ',
            // The same for the vowel signs.
            '\u{940}' => '\u{93f}',
            '\u{942}' => '\u{941}',
            '\u{944}' => '\u{943}',
            '\u{963}' => '\u{962}',
            '\u{945}'..='\u{948}' => '\u{947}',
            '\u{949}'..='\u{94c}' => '\u{94b}',
            _ => c,
        })
    });
}

/// Ramanathan and Rao, "A lightweight stemmer for Hindi" (2003), without the suffixes that
/// normalization rules out.
pub(crate) fn hindi(word: &mut String) {
    rules!(
        word,
        "stem>1 ाएंगे ाइयों ाइयां ाएगा ाओगे एंगे ेंगे नाओं नाएं ताओं ताएं ियों ियां
        ाकर ाइए ाया ेगा ोगे ाने ाना ाते ाता ाओं ाएं ुओं ुएं
        कर ाओ िए ाए ने ना ते ता ां ों ें ो े ु ि ा"
    );
}

/// After UzZaman and Khan, "A double metaphone encoding for Bangla" (2005).
pub(crate) fn normalize_bengali(word: &mut String) {
    if word.is_ascii() {
        return;
    }
    replace_all(word, BENGALI_LOOKALIKES);
    let letters: Vec<char> = word.chars().collect();
    let mut out = Vec::with_capacity(letters.len());
    let mut rest = &letters[..];
    while let [first, following @ ..] = rest {
        rest = following;
        match (&out[..], *first, following) {
            (_, '\u{981}', _) => {}
            (_, 'ক', [BENGALI_VIRAMA, '\u{9bf}', after @ ..]) => {
                out.extend(if out.is_empty() { "খ" } else { "কখ" }.chars());
                rest = after;
            }
            // As the second letter of a conjunct, ya and ba only change the sounds around them.
            ([_, BENGALI_VIRAMA], 'য', _) => {
                out[1] = '\u{9c7}';
                rest = rest.strip_prefix(&['\u{9be}']).unwrap_or(rest);
            }
            ([.., BENGALI_VIRAMA], 'য', _)
            | ([_, BENGALI_VIRAMA] | [.., _, _, BENGALI_VIRAMA, _, BENGALI_VIRAMA], 'ব', _) => {
                out.pop();
            }
            (&[.., doubled, BENGALI_VIRAMA], 'ব', _) => {
                out.pop();
                out.push(doubled);
            }
            (_, '\u{983}', []) => out.extend((out.len() < 3).then_some('হ')),
            (_, '\u{983}', [doubled, ..]) => out.push(*doubled),
            (_, letter, _) => out.push(bengali_sound(letter)),
        }
    }
    word.clear();
    word.extend(out);
}

/// Dolamic and Savoy, "Comparative study of indexing and search strategies for the Hindi, Marathi,
/// and Bengali languages" (2010).
pub(crate) fn bengali(word: &mut String) {
    rules!(
        word,
        "stem>1 ি\u{9df}াছিলাম িতেছিলাম িতেছিলেন ইতেছিলেন ি\u{9df}াছিলেন ই\u{9df}াছিলেন
        িতেছিলি িতেছিলে ি\u{9df}াছিলা ি\u{9df}াছিলে িতেছিলা ি\u{9df}াছিলি \u{9df}েদেরকে
        িতেছিস িতেছেন ি\u{9df}াছিস ি\u{9df}াছেন েছিলাম েছিলেন েদেরকে
        িতেছি িতেছা িতেছে ছিলাম ছিলেন ি\u{9df}াছি ি\u{9df}াছা ি\u{9df}াছে েছিলে েছিলা \u{9df}েদের দেরকে
        িলাম িলেন িতাম িতেন িবেন ছিলি ছিলে ছিলা তেছে িতেছ খানা খানি গুলো গুলি \u{9df}েরা েদের
        লাম িলি ইলি িলে ইলে লেন িলা ইলা তাম িতি ইতি িতে ইতে তেন িতা িবা ইবা িবি ইবি বেন িবে ইবে
        ছেন \u{9df}োন \u{9df}ের েরা দের
        িস েন লি লে লা তি তে তা বি বে বা ছি ছা ছে ুন ুক টা টি নি ের রা কে
        ি া ো ে ব ত"
    );
}

/// One of the letters that sound alike.
fn bengali_sound(letter: char) -> char {
    match letter {
        '\u{9c0}' => '\u{9bf}',
        '\u{9c2}' => '\u{9c1}',
        'ঙ' => '\u{982}',
        'শ' | 'ষ' => 'স',
        'ণ' => 'ন',
        '\u{9dc}' | '\u{9dd}' => 'র',
        'ৎ' => 'ত',
        _ => letter,
    }
}

fn replace_all(word: &mut String, pairs: &[(&str, &str)]) {
    for (from, to) in pairs {
        if word.contains(from) {
            *word = word.replace(from, to);
        }
    }
}
