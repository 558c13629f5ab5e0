//! Without rules, a table must order texts exactly as ICU4X's collator does.

use bson::doc;
use icu_normalizer::DecomposingNormalizerBorrowed as Normalizer;
use proptest::prelude::*;
use proptest::sample::select;

use super::contractions::{Letters, Spelled, decompose};
use super::{Base, KeyOptions, Rules, Table};
use crate::collation::options::Options;
use crate::collation::{Collation, Collator};
use crate::testing::raw;

/// Each base of a supplement, and a locale for which ICU4X's collator uses it.
const BASES: [(&str, &str); 19] = [
    ("az", "az"),
    ("bs", "bs"),
    ("ca", "ca"),
    ("da", "da@collation=standard-kf-false"),
    ("de-u-co-phonebk", "de@collation=phonebook"),
    ("en", "en"),
    ("en", "fr_CA"),
    ("es", "es"),
    ("fi-u-co-trad", "fi@collation=traditional"),
    ("fo", "fo"),
    ("gl", "gl"),
    ("he", "he"),
    ("hr", "hr"),
    ("is", "is"),
    ("nb", "nb"),
    ("nn", "nn"),
    ("sv-u-co-trad", "sv@collation=traditional"),
    ("tr", "tr"),
    ("zh", "zh"),
];

/// Characters that interact with each other.
const ALPHABETS: [&str; 9] = [
    "aAåÅäÄe\u{30a}\u{308}\u{323}\u{301}\u{304}āüǖ",
    "dDzZžŽlLjJnN·\u{30c}ŀǅ",
    "aA -_'\u{301}\0\u{fffe}\u{ffff}$ß",
    "00019٣a.\u{301}\0²",
    "иИйая\u{306}\u{323}αΆאaz ",
    "เแกข\u{e48}\u{e38}a",
    "\u{cc6}\u{cc2}\u{cd5}\u{cca}\u{ccb}ಕ\u{dd9}\u{dcf}\u{dca}\u{ddc}",
    "가각\u{1100}\u{1161}\u{11a8}ㄱ一重庆\u{2f800}\u{2f803}\u{301}\u{20000}\u{f0000}😀a",
    "\u{627}\u{653}\u{654}\u{655}\u{622}\u{64e}\u{640}\u{fe8e}\u{628}",
];

fn pair(base: usize, mut specification: bson::Document) -> (Table, KeyOptions, Collation) {
    let (tag, locale) = BASES[base];
    let table = Table::new(Rules::new(Base::load(tag).expect(tag), [None; 2]));
    // The suffix that turns `caseFirst` off would override the option.
    let has_case_first = specification
        .get_str("caseFirst")
        .is_ok_and(|it| it != "off");
    specification.insert(
        "locale",
        if tag == "da" && has_case_first {
            tag
        } else {
            locale
        },
    );
    let specification = raw(specification);
    let options = Options::parse(&specification).unwrap().key_options();
    (
        table,
        options,
        Collation::parse(&specification).unwrap().unwrap(),
    )
}

/// The collator's keys and its comparison disagree in two cases. The keys misorder the case of long words
/// under `caseLevel`, and the comparison counts an accent on ignored punctuation that both texts start with.
fn assert_same_order(texts: Vec<String>, (table, options, icu): (Table, KeyOptions, Collation)) {
    let Collator::Icu(collator) = &icu.inner.collator else {
        panic!("{icu:?} has a supplement");
    };
    let keyed = |text: String| {
        let decomposed = Normalizer::new_nfd().normalize(&text).into_owned();
        (table.key(&text, &options), decomposed)
    };
    let mut texts: Vec<_> = texts.into_iter().map(keyed).collect();
    texts.sort();
    for [left, right] in texts.array_windows() {
        let order = left.0.cmp(&right.0);
        assert!(
            order == collator.compare(&left.1, &right.1)
                || order == icu.key(&left.1).cmp(&icu.key(&right.1)),
            "{}: {:?} and {:?}",
            crate::display::document(icu.document()),
            left.1,
            right.1,
        );
    }
}

#[test]
fn every_character_has_the_collators_place() {
    for (base, (tag, _)) in BASES.into_iter().enumerate() {
        // The other bases change only Latin letters and the order of scripts.
        let step = if matches!(tag, "en" | "zh") { 1 } else { 37 };
        let assigned = ('\0'..'\u{300}').chain(('\u{300}'..'\u{32400}').step_by(step));
        let characters = assigned.chain(('\u{32400}'..=char::MAX).step_by(101));
        let texts = characters.map(String::from).collect();
        assert_same_order(texts, pair(base, doc! { "caseFirst": "lower" }));
    }
}

#[test]
fn no_contraction_is_longer_than_the_part_of_a_cluster_that_is_kept() {
    for (tag, _) in BASES {
        let base = Base::load(tag).unwrap();
        for character in '\0'..'\u{20000}' {
            let longest = base.mapping(character).contractions.into_iter().next();
            assert!(longest.is_none_or(|it| it.suffix.len() <= super::table::SUFFIX_LENGTH_MAX));
        }
    }
}

#[test]
fn a_character_decomposes_as_in_the_normal_form() {
    let rules = Rules::new(Base::load("en").unwrap(), [None; 2]);
    for character in '\0'..=char::MAX {
        let (text, mut letters) = (character.to_string(), Letters::new());
        Spelled::of(&text).for_each(|it| decompose(it, &mut letters));
        let expected = Normalizer::new_nfd().normalize(&text);
        assert!(expected.chars().eq(letters.iter().map(|it| it.character)));
        if rules.is_plain(character) {
            assert!(expected == text && letters[0].class == 0, "{text:?}");
        } else {
            assert!(character < '\u{30000}', "{text:?} is beyond the cache");
        }
    }
}

#[test]
fn characters_beyond_the_cache_are_plain_in_every_base() {
    for (tag, _) in BASES {
        let rules = Rules::new(Base::load(tag).unwrap(), [None; 2]);
        assert!(
            ('\u{30000}'..=char::MAX).all(|it| rules.is_plain(it)),
            "{tag}"
        );
    }
}

/// Short texts of one alphabet, some of them after a long start.
fn texts() -> impl Strategy<Value = Vec<String>> {
    select(&ALPHABETS[..]).prop_flat_map(|alphabet| {
        let text = |lengths| {
            let character = select(alphabet.chars().collect::<Vec<_>>());
            prop::collection::vec(character, lengths).prop_map(String::from_iter)
        };
        let ends = prop::collection::vec(text(0..5), 200);
        (text(1..3), 0..300_usize, ends).prop_map(|(unit, count, ends)| {
            let start = unit.repeat(count);
            let long = ends[..20]
                .iter()
                .flat_map(|end| [format!("{start}{end}"), format!("{end}{start}")]);
            long.chain(ends.iter().cloned()).collect()
        })
    })
}

proptest! {
    #[test]
    fn texts_have_the_collators_order(
        base in 0..BASES.len(),
        texts in texts(),
        strength in 1..=5,
        (case_level, is_numeric) in any::<(bool, bool)>(),
        case_first in select(&["off", "upper", "lower"][..]),
        alternate in select(&["non-ignorable", "shifted"][..]),
        max_variable in select(&["punct", "space"][..]),
    ) {
        let specification = doc! {
            "strength": strength,
            "caseLevel": case_level,
            "caseFirst": if case_level || strength > 2 { case_first } else { "off" },
            "numericOrdering": is_numeric,
            "alternate": alternate,
            "maxVariable": max_variable,
        };
        assert_same_order(texts, pair(base, specification));
    }
}
