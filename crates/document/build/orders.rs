//! The rules of the supplemented collations, in the notation that [`crate::rules`] describes. The orders were
//! determined by sorting with MongoDB 8.0.
//!
//! Indexes store the resulting sort keys, so a change needs a new version in `src/collation/supplement.rs`.

macro_rules! changes {
    ($($name:ident = $($rules:expr),+;)*) => {
        /// The name and the lines of each set of changes.
        pub fn all() -> Vec<(&'static str, Vec<&'static str>)> {
            vec![$((stringify!($name), [$(&$rules[..]),+].concat())),*]
        }
    };
}

// `ʖ` is the last letter after `z` and before the clicks. A full-width anchor differs from the plain
// letter as a case does.
changes! {
    HAWAIIAN = ["&a < e < i < o < u &w < ʻ"];
    GREENLANDIC = ["&d << đ << ð &q << ĸ &Q << K' &ｔh = þ &y << ü << ű &ʖ < æ << ä << ę < ø << ö << ő << œ < å"];
    LAKOTA = ["&c < č &g < ǧ &h < ȟ &s < š &z < ž"];
    LATVIAN = ["&^d < č &^h < ģ &i << y &^l < ķ &^m < ļ &^o < ņ &^s < ŗ &^t < š &ʑ < ž"];
    LINGALA = LINGALA_VOWELS;
    LINGALA_PHONETIC = LINGALA_VOWELS, [
        "&g < gb &k < kp &m < mb < mf < mp < mv &n < nd < ng < ngb < nk < ns < nt < ny < nz &s < sh &t < ts"
    ];
    NORTHERN_SAMI = [
        "&^b < á &^d < č < ʒ < ǯ &^e < đ << ð &^h < ǧ < ǥ &^l < ǩ &ŋ << ń << ñ &^t < š &^u < ŧ << þ &y << ü << ű",
        "&ʖ < ž < ø << œ < æ < å << ȧ < ä << ã < ö << ő << õ << ô << ǫ"
    ];
    INARI_SAMI = ["&a < â << à &c < č &d < đ &n < ŋ << ñ << ń &s < š &z < ž < æ < ø < å < ã < ä < á < ö"];
    YIDDISH = [
        "&\u{5d1} < \u{5d1}\u{5bf}",
        "&\u{5d5} << \u{5d5}\u{5bc} << \u{5d5}\u{5d5} << \u{5d5}\u{5d9}",
        "&\u{5d9} << \u{5d9}\u{5b4} << \u{5d9}\u{5d9} << \u{5f2}\u{5b7}",
        "&\u{5d9} < \u{5db}\u{5bc} &\u{5e2} < \u{5e4}\u{5bc}",
        "&\u{5e3}\u{5bf} = \u{5e3}",
        "&\u{5e9} < \u{5e9}\u{5c2} < \u{5ea}\u{5bc}"
    ];
    CATALAN_SEARCH = ["&l < ŀ = l·"];
    CZECH_SEARCH = CZECH_AND_SLOVAK, ["&r < ř"];
    SLOVAK_SEARCH = CZECH_AND_SLOVAK, ["&a < á < ä &l < ĺ < ľ &o < ó < ô &r < ŕ < ř"];
    DANISH_SEARCH = ["&ő << œ"];
    HEBREW_SEARCH = ["& << \u{5f3} << ' << \u{5f4} << \" << \u{640} << \u{e3a}"];
    SEARCH = SCRIPTS, [SIGNS, "&= < ≠"], MODERN_JAMO;
    KOREAN_SEARCH = ARCHAIC_JAMO;
    KOREAN_INITIALS = SCRIPTS, [SIGNS, JAMO_AS_ACCENTS, DOUBLE_INITIALS];
}

const LINGALA_VOWELS: [&str; 1] = ["&e < ɛ &o << ɔ"];
const CZECH_AND_SLOVAK: [&str; 1] =
    ["&a < á &c < č &d < ď &e < é < ě &i < í &n < ň &o < ó &s < š &t < ť &u < ú < ů &y < ý &z < ž"];

/// Variants of Arabic letters with their presentation forms, and Thai and Lao vowels.
const SCRIPTS: [&str; 6] = [
    "&\u{627} << \u{622} << \u{623} << \u{625} &\u{647} << \u{629} &\u{648} << \u{624}",
    "&\u{fe8e} << \u{fe82} << \u{fe84} << \u{fe88} &\u{feea} << \u{fe94} &\u{feee} << \u{fe86}",
    "&\u{fe8d} << \u{fe81} << \u{fe83} << \u{fe87} &\u{fee9} << \u{fe93} &\u{feed} << \u{fe85}",
    "&\u{64a} << \u{626} << \u{649} &\u{fef3} << \u{fe8b} << \u{fbe8} &\u{fef4} << \u{fe8c} << \u{fbe9}",
    "&\u{fef2} << \u{fe8a} << \u{fef0} &\u{fef1} << \u{fe89} << \u{feef}",
    // A rule for each of these vowels prevents its contraction with the next consonant.
    "&เ = เ &แ = แ &โ = โ &ใ = ใ &ไ = ไ &ເ = ເ &ແ = ແ &ໂ = ໂ &ໃ = ໃ &ໄ = ໄ",
];
/// Hebrew, Arabic and Thai signs that count only as accents.
const SIGNS: &str = "& << \u{5f3} << \u{5f4} << \u{640} << \u{e3a}";

/// Final and compound Korean letters, spelled with simple initial ones.
const MODERN_JAMO: &[&str] = &[
    "&ᄀ = ᆨ &ᄀᄀ = ᄁ = ᆩ &ᄀᄉ = ᆪ &ᄂ = ᆫ &ᄂᄌ = ᆬ &ᄂᄒ = ᆭ &ᄃ = ᆮ",
    "&ᄃᄃ = ᄄ &ᄅ = ᆯ &ᄅᄀ = ᆰ &ᄅᄆ = ᆱ &ᄅᄇ = ᆲ &ᄅᄉ = ᆳ &ᄅᄐ = ᆴ",
    "&ᄅᄑ = ᆵ &ᄅᄒ = ᆶ &ᄆ = ᆷ &ᄇ = ᆸ &ᄇᄇ = ᄈ &ᄇᄉ = ᆹ &ᄉ = ᆺ",
    "&ᄉᄉ = ᄊ = ᆻ &ᄋ = ᆼ &ᄌ = ᆽ &ᄌᄌ = ᄍ &ᄎ = ᆾ &ᄏ = ᆿ &ᄐ = ᇀ",
    "&ᄑ = ᇁ &ᄒ = ᇂ &ᅡᅵ = ᅢ &ᅣᅵ = ᅤ &ᅥᅵ = ᅦ &ᅧᅵ = ᅨ &ᅩᅡ = ᅪ",
    "&ᅩᅡᅵ = ᅫ &ᅩᅵ = ᅬ &ᅮᅴ = ᅯ &ᅮᅴᅵ = ᅰ &ᅮᅵ = ᅱ",
];
const ARCHAIC_JAMO: &[&str] = &[
    "&ᄀᄂ = ᇺ &ᄀᄃ = ᅚ &ᄀᄅ = ᇃ &ᄀᄇ = ᇻ &ᄀᄉᄀ = ᇄ &ᄀᄎ = ᇼ &ᄀᄏ = ᇽ",
    "&ᄀᄒ = ᇾ &ᄂᄀ = ᄓ = ᇅ &ᄂᄂ = ᄔ = ᇿ &ᄂᄃ = ᄕ = ᇆ &ᄂᄇ = ᄖ &ᄂᄉ = ᅛ = ᇇ &ᄂᄌ = ᅜ",
    "&ᄂᄐ = ᇉ &ᄂᄒ = ᅝ &ᄃᄀ = ᄗ = ᇊ &ᄃᄅ = ᅞ = ᇋ &ᄅᄀᄉ = ᇌ &ᄅᄂ = ᄘ = ᇍ &ᄅᄃ = ᇎ",
    "&ᄅᄃᄒ = ᇏ &ᄅᄅ = ᄙ = ᇐ &ᄅᄆᄀ = ᇑ &ᄅᄆᄉ = ᇒ &ᄅᄇᄉ = ᇓ &ᄅᄇᄋ = ᇕ &ᄅᄇᄒ = ᇔ",
    "&ᄅᄉᄉ = ᇖ &ᄅᄋ = ᄛ &ᄅᄏ = ᇘ &ᄅᄒ = ᄚ &ᄆᄀ = ᇚ &ᄆᄅ = ᇛ &ᄆᄇ = ᄜ = ᇜ",
    "&ᄆᄉ = ᇝ &ᄆᄉᄉ = ᇞ &ᄆᄋ = ᄝ = ᇢ &ᄆᄎ = ᇠ &ᄆᄒ = ᇡ &ᄇᄀ = ᄞ &ᄇᄂ = ᄟ",
    "&ᄇᄃ = ᄠ &ᄇᄅ = ᇣ &ᄇᄇᄋ = ᄬ &ᄇᄉ = ᄡ &ᄇᄉᄀ = ᄢ &ᄇᄉᄃ = ᄣ &ᄇᄉᄇ = ᄤ",
    "&ᄇᄉᄉ = ᄥ &ᄇᄉᄌ = ᄦ &ᄇᄋ = ᄫ = ᇦ &ᄇᄌ = ᄧ &ᄇᄎ = ᄨ &ᄇᄐ = ᄩ &ᄇᄑ = ᄪ = ᇤ",
    "&ᄇᄒ = ᇥ &ᄉᄀ = ᄭ = ᇧ &ᄉᄂ = ᄮ &ᄉᄃ = ᄯ = ᇨ &ᄉᄅ = ᄰ = ᇩ &ᄉᄆ = ᄱ &ᄉᄇ = ᄲ = ᇪ",
    "&ᄉᄇᄀ = ᄳ &ᄉᄉᄉ = ᄴ &ᄉᄋ = ᄵ &ᄉᄌ = ᄶ &ᄉᄎ = ᄷ &ᄉᄏ = ᄸ &ᄉᄐ = ᄹ",
    "&ᄉᄑ = ᄺ &ᄉᄒ = ᄻ &ᄋᄀ = ᅁ = ᇬ &ᄋᄀᄀ = ᇭ &ᄋᄃ = ᅂ &ᄋᄆ = ᅃ &ᄋᄇ = ᅄ",
    "&ᄋᄉ = ᅅ &ᄋᄋ = ᅇ = ᇮ &ᄋᄌ = ᅈ &ᄋᄎ = ᅉ &ᄋᄏ = ᇯ &ᄋᄐ = ᅊ &ᄋᄑ = ᅋ",
    "&ᄌᄋ = ᅍ &ᄎᄏ = ᅒ &ᄎᄒ = ᅓ &ᄑᄇ = ᅖ = ᇳ &ᄑᄋ = ᅗ = ᇴ &ᄒᄂ = ᇵ &ᄒᄅ = ᇶ",
    "&ᄒᄆ = ᇷ &ᄒᄇ = ᇸ &ᄒᄒ = ᅘ &ᅡᅩ = ᅶ &ᅡᅮ = ᅷ &ᅡᅳ = ᆣ &ᅣᅩ = ᅸ",
    "&ᅣᅭ = ᅹ &ᅣᅮ = ᆤ &ᅥᅩ = ᅺ &ᅥᅮ = ᅻ &ᅥᅳ = ᅼ &ᅧᅣ = ᆥ &ᅧᅩ = ᅽ",
    "&ᅧᅮ = ᅾ &ᅩᅣ = ᆦ &ᅩᅣᅵ = ᆧ &ᅩᅥ = ᅿ &ᅩᅥᅵ = ᆀ &ᅩᅧᅵ = ᆁ &ᅩᅩ = ᆂ",
    "&ᅩᅮ = ᆃ &ᅭᅣ = ᆄ &ᅭᅣᅵ = ᆅ &ᅭᅧ = ᆆ &ᅭᅩ = ᆇ &ᅭᅵ = ᆈ &ᅮᅡ = ᆉ",
    "&ᅮᅡᅵ = ᆊ &ᅮᅥᅳ = ᆋ &ᅮᅧᅵ = ᆌ &ᅮᅮ = ᆍ &ᅲᅡ = ᆎ &ᅲᅥ = ᆏ &ᅲᅥᅵ = ᆐ",
    "&ᅲᅧ = ᆑ &ᅲᅧᅵ = ᆒ &ᅲᅮ = ᆓ &ᅲᅵ = ᆔ &ᅳᅮ = ᆕ &ᅳᅳ = ᆖ &ᅴᅮ = ᆗ",
    "&ᅵᅡ = ᆘ &ᅵᅣ = ᆙ &ᅵᅩ = ᆚ &ᅵᅮ = ᆛ &ᅵᅳ = ᆜ",
];
/// Continues [`SIGNS`] with the Korean vowels and final consonants.
const JAMO_AS_ACCENTS: &str = "\
    << ᅡ << ᅢ << ᅣ << ᅤ << ᅥ << ᅦ << ᅧ << ᅨ << ᅩ << ᅪ << ᅫ << ᅬ << ᅭ << ᅮ << ᅯ << ᅰ << ᅱ << ᅲ << ᅳ << ᅴ << ᅵ \
    << ᆨ << ᆩ << ᆪ << ᆫ << ᆬ << ᆭ << ᆮ << ᆯ << ᆰ << ᆱ << ᆲ << ᆳ << ᆴ << ᆵ \
    << ᆶ << ᆷ << ᆸ << ᆹ << ᆺ << ᆻ << ᆼ << ᆽ << ᆾ << ᆿ << ᇀ << ᇁ << ᇂ";
/// A doubled consonant differs by an accent, which sorts before the vowels.
const DOUBLE_INITIALS: &str = "\
    &ᄀ\u{20e1} = ᄁ = ᄀᄀ &ᄃ\u{20e1} = ᄄ = ᄃᄃ &ᄇ\u{20e1} = ᄈ = ᄇᄇ \
    &ᄉ\u{20e1} = ᄊ = ᄉᄉ &ᄌ\u{20e1} = ᄍ = ᄌᄌ \
    &ㄱ\u{20e1} = ㄲ &ㄷ\u{20e1} = ㄸ &ㅂ\u{20e1} = ㅃ &ㅅ\u{20e1} = ㅆ &ㅈ\u{20e1} = ㅉ";
