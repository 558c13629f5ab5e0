//! Tests of equality and order under collations.

use bson::{Document, bson, doc};

use super::{Collation, Options, Table, make_portable, respelled};
use crate::order;
use crate::testing::{raw, raw_value};

fn collation(specification: Document) -> Collation {
    Collation::parse(&raw(specification))
        .expect("acceptable")
        .expect("not the simple one")
}

fn order_of(collation: &Collation, left: &str, right: &str) -> std::cmp::Ordering {
    let (left, right) = (raw_value(bson!(left)), raw_value(bson!(right)));
    let (left, right) = (
        collation.of(left.as_raw_bson_ref()).into_owned(),
        collation.of(right.as_raw_bson_ref()).into_owned(),
    );
    order::compare(left.as_raw_bson_ref(), right.as_raw_bson_ref())
}

#[test]
fn strength_selects_accent_and_case_sensitivity() {
    for (strength, accents, case) in [(1, true, true), (2, false, true), (3, false, false)] {
        let collation = collation(doc! { "locale": "en", "strength": strength });
        assert_eq!(
            order_of(&collation, "cote", "coté").is_eq(),
            accents,
            "{strength}"
        );
        assert_eq!(
            order_of(&collation, "cote", "COTE").is_eq(),
            case,
            "{strength}"
        );
        assert!(order_of(&collation, "cote", "dote").is_lt());
    }
    let case_level = collation(doc! { "locale": "en", "strength": 1, "caseLevel": true });
    assert!(order_of(&case_level, "cote", "coté").is_eq());
    assert!(order_of(&case_level, "cote", "Cote").is_ne());
}

#[test]
fn locale_and_options_determine_the_sort_order() {
    let numeric = collation(doc! { "locale": "en", "numericOrdering": true });
    assert!(order_of(&numeric, "a2", "a10").is_lt());
    assert!(order_of(&collation(doc! { "locale": "en" }), "a2", "a10").is_gt());
    assert!(order_of(&collation(doc! { "locale": "de" }), "ä", "z").is_lt());
    assert!(order_of(&collation(doc! { "locale": "sv" }), "ä", "z").is_gt());
    let phonebook = collation(doc! { "locale": "de@collation=phonebook" });
    assert!(order_of(&phonebook, "ä", "ad").is_gt());
    let upper = collation(doc! { "locale": "en", "caseFirst": "upper" });
    assert!(order_of(&upper, "A", "a").is_lt());
    assert!(order_of(&collation(doc! { "locale": "en" }), "A", "a").is_gt());
    let shifted = collation(doc! { "locale": "en", "alternate": "shifted", "strength": 2 });
    assert!(order_of(&shifted, "black-bird", "blackbird").is_eq());
    let canadian = collation(doc! { "locale": "fr_CA" });
    assert!(order_of(&canadian, "côte", "coté").is_lt());
    assert!(order_of(&collation(doc! { "locale": "fr" }), "côte", "coté").is_gt());
}

/// A respelled collation must sort as in MongoDB 8.0. The original spelling must keep its order,
/// because existing indexes depend on it.
#[test]
fn respelled_collations_sort_as_in_mongodb() {
    for (given, stored, mongodb) in [
        (doc! { "locale": "th" }, "ก ข|กก|a b|aa", "กก|ก ข|aa|a b"),
        (doc! { "locale": "da" }, "A|a|B|AA|aa", "A|a|B|AA|aa"),
        (
            doc! { "locale": "da", "caseFirst": "off" },
            "A|a|B|AA|aa",
            "a|A|B|aa|AA",
        ),
        (
            doc! { "locale": "mt", "caseFirst": "off" },
            "A|a|AA|aa|B",
            "a|A|aa|AA|B",
        ),
        (
            doc! { "locale": "th", "alternate": "non-ignorable" },
            "a b|aa",
            "a b|aa",
        ),
        (
            doc! { "locale": "en_US_POSIX" },
            "_|-|~|1|a|B|é|ez|ø|Z",
            "-|1|B|Z|_|a|é|ez|~|ø",
        ),
    ] {
        let new = respelled(&raw(given.clone())).expect("respelled");
        let new = collation(Document::try_from(&*new).expect("sound"));
        for (collation, expected) in [(collation(given), stored), (new, mongodb)] {
            let mut sorted: Vec<_> = stored.rsplit('|').collect();
            sorted.sort_by(|left, right| order_of(&collation, left, right));
            assert_eq!(sorted.join("|"), expected);
            assert_eq!(respelled(collation.document()), None);
        }
    }
    assert_eq!(respelled(&raw(doc! { "locale": "en" })), None);
}

#[test]
fn a_portable_collation_uses_the_mongodb_locale_name() {
    let new = respelled(&raw(doc! { "locale": "en_US_POSIX" })).expect("respelled");
    let new = collation(Document::try_from(&*new).expect("sound"));
    let mut listed = Document::try_from(new.document()).expect("sound");
    make_portable(&mut listed);
    assert_eq!(listed.get("locale"), Some(&bson!("en_US_POSIX")));
    let restored = respelled(&raw(listed)).expect("it has no version");
    assert_eq!(Collation::parse(&restored).expect("acceptable"), Some(new));
}

#[test]
fn a_portable_collation_states_the_case_order_that_is_in_effect() {
    let off = doc! { "locale": "da", "caseFirst": "off" };
    let new = respelled(&raw(off.clone())).expect("respelled");
    let listing = |given| Document::try_from(collation(given).document()).expect("sound");
    let mut of_mongodb = listing(off.clone());
    of_mongodb.insert("version", "57.1");
    for (mut listed, expected) in [
        (listing(off), "upper"),
        (listing(Document::try_from(new).expect("sound")), "off"),
        (listing(doc! { "locale": "da", "strength": 2 }), "off"),
        (of_mongodb, "off"),
    ] {
        make_portable(&mut listed);
        assert_eq!(listed.get("locale"), Some(&bson!("da")));
        assert_eq!(listed.get("caseFirst"), Some(&bson!(expected)));
    }
}

#[test]
fn the_simple_collation_is_none() {
    for simple in [doc! {}, doc! { "locale": "simple" }] {
        assert_eq!(Collation::parse(&raw(simple)).expect("acceptable"), None);
    }
}

#[test]
fn invalid_collations_are_rejected() {
    for (specification, code) in [
        (doc! { "strength": 2 }, 40414),
        (doc! { "locale": "xx" }, 2),
        (doc! { "locale": 5 }, 14),
        (doc! { "locale": "en", "strength": 6 }, 2),
        (doc! { "locale": "en", "strength": 0 }, 2),
        (doc! { "locale": "en", "caseFirst": "sideways" }, 2),
        (
            doc! { "locale": "en", "caseFirst": "upper", "strength": 2 },
            2,
        ),
        (doc! { "locale": "en", "colour": 1 }, 40415),
        (doc! { "locale": "en", "backwards": true }, 115),
    ] {
        let error = Collation::parse(&raw(specification.clone())).expect_err("no collation");
        assert_eq!(error.kind.code(), code, "{specification}: {error}");
    }
}

#[test]
fn the_collation_document_includes_default_options() {
    let shown = collation(doc! { "locale": "en", "strength": 2.0 });
    let shown = Document::try_from(shown.document()).expect("sound");
    assert_eq!(shown.get("strength"), Some(&bson!(2)));
    assert_eq!(shown.get("alternate"), Some(&bson!("non-ignorable")));
    assert_eq!(shown.len(), 10);
}

/// As MongoDB 8.0 sorts them. The number of `<` is the lowest strength at which two texts differ.
#[rustfmt::skip]
const SUPPLEMENTED_ORDERS: &[(&str, &str)] = &[
    ("haw", "a < az < e << É < i < O < u < b < w < wz < ʻ < x"),
    ("kl", "d << đ <<< Đ << ð < e < q << ĸ < th <<< þ <<< Th <<< Þ < y << ü << ű < z < æ << ä < ø << ö << œ < å <<< Å"),
    ("lkt", "c < cz < č <<< Č < d < ệ < gz < ǧ < hz < ȟ < sz < š < zz < z\u{ffff} < ž"),
    ("lv", "a << ā < b < cz < č < d < i << ī << y < iz < j < k < ķ < l"),
    ("ln", "e < ez < ɛ <<< Ɛ < f < o << ó << ɔ <<< Ɔ < oz"),
    ("ln@collation=phonetic", "g < gz < gb <<< gB <<< Gb <<< GB < h < n < no < nd < ng < ngz < ngb < nk < nz < o"),
    ("se", "a < az < á << ạ\u{301} < b < cz < č < ʒ < ǯ < d < n < ŋ << ń << ñ < z < ž < ø << œ < æ < å << ȧ < ä << ã < ö <<< Ö << ô"),
    ("smn", "az < â << à < b < n < ŋ << ñ < z < ž < æ < ø < å < ã < ä < á < ö"),
    ("sv@collation=standard", "va << wa < wb < vc < x < z < å < ä < ö"),
    ("zh@collation=standard", "a < z < 一 < 丁 < 啊 < 阿"),
    ("zh@collation=big5han", "ā << a < z < 一 < 乙 < 丁 < 阿 < 啊 < 丂"),
    ("zh@collation=gb2312han", "a < z < 啊 < 阿 < 埃 < 丁 < 一 < 丂"),
    ("yi", "\u{5d1} < \u{5d1}\u{5ea} < \u{5d1}\u{5bf} < \u{5d2} < \u{5d9} < \u{5db}\u{5bc} < \u{5db} < \u{5e4}\u{5bc} < \u{5e4} << \u{5e4}\u{5bf} <<< \u{5e3} < a"),
    ("de@collation=search", "= < ≠ < > < ad < ae << ä <<< Ä < af < az"),
    ("cs@collation=search", "az < á < b < cg < ch < ci < č < d < h < i"),
    ("sv@collation=search", "va << wa < wb < vc < z < å"),
    ("pl@collation=search", "a << ą < az < b < l << ł < lz"),
    ("da@collation=search", "a <<< A < z < æ < ø << œ < å <<< aa"),
    ("ar@collation=search", "\u{627} << \u{622} << \u{623} << \u{625} < \u{627}\u{628} < \u{628} < \u{647} << \u{647}\u{640} << \u{629}"),
    ("he@collation=search", "\u{5d2} << \u{5d2}\u{5f3} << \u{5d2}' < \u{5d2}\u{5d0}"),
    ("th@collation=search", "ก < ข < ฮ < เก < เข"),
    ("ko@collation=search", "까 = \u{1100}가 < 가 < 각 = 가\u{1100} < 개 < 갸 < 나"),
    ("ko@collation=searchjl", "ㄱㅊ << ㄲㅊ << 까치 < ㅆ << 쌀"),
    ("kl", "qa << ĸa <<< K'a"),
    ("ko@collation=searchjl", "\u{1100} << 까 << 가 << 각 << 고 < 가나 << 고노 < 나"),
];

fn supplemented(locale: &str, strength: i32) -> Collation {
    let given = raw(doc! { "locale": locale, "strength": strength });
    let parsed = Collation::parse(&respelled(&given).expect(locale)).unwrap();
    parsed.expect("not the simple one")
}

#[test]
fn supplemented_collations_have_mongodbs_order() {
    for (locale, order) in SUPPLEMENTED_ORDERS {
        let words: Vec<_> = order.split(' ').collect();
        for strength in [1, 2, 3, 5] {
            let collation = supplemented(locale, strength);
            for pair in words.windows(3).step_by(2) {
                let found = order_of(&collation, pair[0], pair[2]);
                let is_right = match pair[1] {
                    "=" => found.is_eq() == (strength < 5),
                    sign if sign.len() as i32 <= strength => found.is_lt(),
                    _ => found.is_eq(),
                };
                assert!(is_right, "{locale} at {strength}: {pair:?} is {found:?}");
            }
        }
    }
}

#[test]
fn a_stored_collation_keeps_its_order_with_and_without_the_supplement() {
    for version in [doc! {}, doc! { "version": "icu4x-2.4" }] {
        let mut stored = doc! { "locale": "se" };
        stored.extend(version);
        assert!(order_of(&collation(stored), "ä", "z").is_lt());
    }
    let listed = Document::try_from(supplemented("se", 3).document()).unwrap();
    assert_eq!(listed.get_str("locale").unwrap(), "se");
    assert!(order_of(&collation(listed), "ä", "z").is_gt());
    let english = raw(doc! { "locale": "en", "version": "icu4x-2.4+2" });
    assert_eq!(Collation::parse(&english).unwrap_err().kind.code(), 2);
}

#[test]
fn text_has_the_same_key_when_it_is_decomposed() {
    let others = ["ca", "hr", "sk", "th"].map(|it| format!("{it}@collation=search"));
    let locales = SUPPLEMENTED_ORDERS.iter().map(|it| it.0);
    let nfd = icu_normalizer::DecomposingNormalizerBorrowed::new_nfd();
    for locale in locales.chain(others.iter().map(String::as_str)) {
        let collation = supplemented(locale, 3);
        let characters = (' '..'\u{700}').chain('\u{1e00}'..'\u{1f00}');
        let ideographs = ('\u{f900}'..'\u{fb50}').chain('\u{2f800}'..'\u{2fa20}');
        for character in characters.chain(ideographs).chain(('가'..'힣').step_by(41)) {
            let text = format!("d{character}h{character}{character}\u{323}");
            let decomposed = collation.key(&nfd.normalize(&text));
            assert_eq!(collation.key(&text), decomposed, "{locale}: {text}");
        }
    }
}

#[test]
fn a_new_letter_takes_a_few_bytes_of_a_key() {
    for (locale, letter) in [("lv", "č"), ("kl", "å"), ("zh@collation=big5han", "丂")] {
        let key = supplemented(locale, 3).key(&letter.repeat(1000));
        assert!(key.len() < 6100, "{locale}: {}", key.len());
    }
}

#[test]
fn a_contraction_is_found_behind_a_long_run_of_accents() {
    let collation = supplemented("se@collation=search", 1);
    let text = format!("a{}\u{30a}", "\u{e3a}\u{323}".repeat(50_000));
    assert!(order_of(&collation, &text, "å").is_eq());
}

/// Indexes store these keys: a change needs a new version of the supplement.
#[test]
fn supplemented_sort_keys_fingerprint() {
    use md5::{Digest, Md5};
    let mut digest = Md5::new();
    let others = ["ca", "fi", "sk"].map(|it| format!("{it}@collation=search"));
    let locales = SUPPLEMENTED_ORDERS.iter().map(|it| it.0);
    for locale in locales.chain(others.iter().map(String::as_str)) {
        let last = if locale.ends_with("han") {
            '\u{9fff}'
        } else {
            '\u{11ff}'
        };
        let text: String = (' '..=last).chain('\u{fb00}'..='\u{feff}').collect();
        digest.update(supplemented(locale, 3).key(&text));
    }
    let text =
        "Čaka-0012 9 Ärzte, côté\u{fffe}Ярд 각 😀\u{20000}\u{f0000}\0".repeat(9) + &"7".repeat(300);
    for mut options in [
        doc! { "locale": "lv", "numericOrdering": true, "strength": 2 },
        doc! { "locale": "lv", "alternate": "shifted", "strength": 4 },
        doc! { "locale": "kl", "alternate": "shifted", "maxVariable": "space", "strength": 5 },
        doc! { "locale": "se", "caseLevel": true, "strength": 1 },
        doc! { "locale": "se", "caseLevel": true, "caseFirst": "upper" },
        doc! { "locale": "hr@collation=search", "caseFirst": "upper" },
        doc! { "locale": "ko@collation=searchjl", "caseFirst": "lower" },
        doc! { "locale": "fr_CA@collation=search", "backwards": true },
    ] {
        options.insert("version", super::supplement::VERSION);
        digest.update(collation(options).key(&text));
    }
    assert_eq!(
        digest.finalize()[..8],
        [223, 229, 162, 97, 55, 142, 32, 213]
    );
}

/// Members must compute the same keys, whatever each has cached or shares with the root collation.
#[test]
fn keys_do_not_depend_on_what_is_cached() {
    super::prepare();
    let specification = raw(doc! { "locale": "en" });
    let options = Options::parse(&specification).unwrap().key_options();
    let ranges = [
        '\0'..'\u{700}',
        '\u{b00}'..'\u{1000}',
        '\u{1e00}'..'\u{1f00}',
    ];
    let eastern = ["각\u{1100}", "重庆\u{f900}\u{2f800}"];
    let others = || eastern.iter().flat_map(|it| it.chars());
    let characters = || ranges.iter().cloned().flatten().chain(others());
    let run = "\u{301}".repeat(70);
    let mut texts = Vec::from_iter(
        characters()
            .map(|it| format!("{it}\u{30c}{it}\u{323}\u{301}{it}·{it}h{it}{it}d{it}\u{cd5}a{it}")),
    );
    texts.extend(['\u{344}', '\u{f73}', 'č'].map(|it| format!("a{run}{it}\u{323}")));
    texts.extend(eastern.iter().chain(&["dž"]).map(|it| it.repeat(70)));
    let mut seen = std::collections::BTreeSet::new();
    for supplement in super::warm_up::supplements() {
        if !seen.insert(std::ptr::from_ref(supplement.table().unwrap())) {
            continue;
        }
        let rules = || supplement.rules().unwrap();
        let full = Table::unshared(rules());
        full.prepare(characters());
        for text in &texts {
            let key = Table::new(rules()).key(text, &options);
            assert_eq!(
                key,
                full.key(text, &options),
                "{}: {text:?}",
                supplement.base
            );
        }
    }
}
