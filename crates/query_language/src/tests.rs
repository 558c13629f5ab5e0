//! Fingerprints of everything outside this repository that decides what a log entry writes or an index
//! stores: math functions, time zones, regular expressions, collations, stemmers and Unicode tables.
//!
//! A failure after updating a dependency or the compiler means that two builds would apply the same
//! entry differently. Keep the old version, or introduce the new data with a new edition; do not just
//! accept the new fingerprint.

use bson::{RawBson, RawDocumentBuf, rawdoc};
use document::text::{Language, TextRules};
use document::value_order::ValueOrder;
use document::{Collation, Edition, work};
use md5::{Digest, Md5};

use crate::Context;
use crate::expression::Expression;
use crate::filter::Filter;
use crate::pattern::Pattern;
use crate::update::{Update, UpdateContext};

const UPDATING: UpdateContext<'_> = UpdateContext {
    now_ms: 0,
    timestamps: None,
    inserting: false,
    matched_element: None,
};

fn fingerprint(digest: Md5) -> String {
    hex::encode(digest.finalize())
}

fn evaluate(expression: RawDocumentBuf, edition: Edition) -> Option<f64> {
    let context = Context::checking().in_edition(edition);
    let parsed = Expression::parse((&*expression).into(), &context).unwrap();
    let nothing = RawDocumentBuf::new();
    parsed.evaluate(&nothing).ok()??.as_ref().as_f64()
}

/// The first two Unicode planes, which hold all scripts with case, marks or digits.
fn characters() -> impl Iterator<Item = char> {
    '\u{1}'..='\u{1ffff}'
}

#[test]
fn math_fingerprint() {
    let operators = "$sin $cos $tan $asin $acos $atan $sinh $cosh $tanh $asinh $acosh $atanh $exp $ln \
        $log10 $sqrt $degreesToRadians $radiansToDegrees $atan2 $log $pow $mod";
    let mut digest = Md5::new();
    for name in operators.split_whitespace() {
        for sample in 0..600 {
            let fraction =
                (splitmix::number_at(1, sample) >> 11) as f64 / (1u64 << 52) as f64 - 1.0;
            let mut operands = vec![fraction * [1.0, 30.0, 1e12][sample as usize % 3]];
            if matches!(name, "$atan2" | "$log" | "$pow" | "$mod") {
                operands.push(2.0 + fraction);
            }
            let expression = RawDocumentBuf::try_from(bson::doc! { name: operands }).unwrap();
            digest.update(
                evaluate(expression, Edition::Third)
                    .unwrap_or(0.0)
                    .to_le_bytes(),
            );
        }
    }
    assert_eq!(fingerprint(digest), "2dc20200b8e75030ba3677ede5bf5262");
    assert_eq!(
        evaluate(rawdoc! { "$exp": 1 }, Edition::Third),
        Some(std::f64::consts::E)
    );
}

#[test]
fn earlier_editions_keep_the_system_math_library() {
    for x in (1..200).map(f64::from) {
        assert_eq!(
            evaluate(rawdoc! { "$exp": x }, Edition::Second),
            Some(x.exp())
        );
        assert_eq!(
            evaluate(rawdoc! { "$degreesToRadians": x }, Edition::Second),
            Some(x.to_radians())
        );
        assert_eq!(
            evaluate(rawdoc! { "$radiansToDegrees": x }, Edition::Second),
            Some(x.to_degrees())
        );
    }
}

#[test]
fn a_computed_nan_has_the_same_bits_on_every_cpu() {
    let payload = f64::from_bits(0xfff8_0000_0000_1234);
    let set = |value: RawDocumentBuf| bson::rawbson!([{ "$set": { "x": value } }]);
    for update in [
        RawBson::from(rawdoc! { "$inc": { "x": f64::NEG_INFINITY } }),
        RawBson::from(rawdoc! { "$mul": { "x": 0 } }),
        set(rawdoc! { "$subtract": ["$x", "$x"] }),
        set(rawdoc! { "$divide": ["$x", "$x"] }),
        set(rawdoc! { "$mod": ["$x", 2] }),
        set(rawdoc! { "$pow": [-1, 0.5] }),
        set(rawdoc! { "$sum": ["$x", f64::NEG_INFINITY] }),
        set(rawdoc! { "$add": ["$kept", 1] }),
        set(rawdoc! { "$sqrt": "$kept" }),
    ] {
        let parsed = Update::parse(update.as_raw_bson_ref(), &[]).unwrap();
        let before = rawdoc! { "x": f64::INFINITY, "kept": payload };
        let after = parsed.apply(&before, &UPDATING).unwrap().unwrap();
        let bits = ["x", "kept"].map(|name| after.get_f64(name).unwrap().to_bits());
        assert_eq!(bits, [0x7ff8 << 48, payload.to_bits()], "{update:?}");
    }
}

#[test]
fn time_zone_fingerprint() {
    const YEAR_2050: i64 = 2_524_608_000;
    let database = jiff::tz::TimeZoneDatabase::bundled();
    let mut names: Vec<String> = database.available().map(|name| name.to_string()).collect();
    names.sort();
    assert!(names.len() > 500);
    let mut digest = Md5::new();
    for name in names {
        let zone = database.get(&name).unwrap();
        digest.update(name);
        digest.update(zone.to_offset(jiff::Timestamp::MIN).seconds().to_le_bytes());
        let transitions = zone.following(jiff::Timestamp::MIN);
        for transition in transitions.take_while(|next| next.timestamp().as_second() < YEAR_2050) {
            digest.update(transition.timestamp().as_second().to_le_bytes());
            digest.update(transition.offset().seconds().to_le_bytes());
        }
    }
    assert_eq!(fingerprint(digest), "84427320fc78617fae3eaa232d7e00ae");
}

#[test]
fn regular_expression_fingerprint() {
    let text: String = characters().collect();
    let mut digest = Md5::new();
    for (class, options) in [
        ("L", ""),
        ("Lu", "i"),
        ("M", ""),
        ("N", ""),
        ("S", ""),
        ("Latin", ""),
    ] {
        let pattern =
            Pattern::compile_capturing(&format!(r"\p{{{class}}}+"), options, Edition::Third)
                .unwrap();
        for found in pattern.captures(&text) {
            digest.update(format!("{:?}", found.unwrap()[0].clone().unwrap()));
        }
    }
    assert_eq!(fingerprint(digest), "f9f3d9c7c489a247d9b80688aecd1492");
}

#[test]
fn standard_library_unicode_fingerprint() {
    let mut table = String::new();
    for c in characters() {
        table.extend(c.to_lowercase());
        let classes = [c.is_alphabetic(), c.is_alphanumeric(), c.is_whitespace()];
        table.extend(classes.map(|is_member| if is_member { '1' } else { '0' }));
    }
    assert_eq!(char::UNICODE_VERSION, (17, 0, 0));
    assert_eq!(
        fingerprint(Md5::new_with_prefix(table)),
        "a58f83179f5dc87aa6bbf1b82766a329"
    );
}

#[test]
fn collation_fingerprint() {
    let mut digest = Md5::new();
    for locale in ["en", "cs", "es", "fr_CA", "ja", "sv", "tr", "zh"] {
        let collation = Collation::parse(&rawdoc! { "locale": locale }).unwrap();
        let stride = if locale == "en" { 1 } else { 37 };
        let text: String = characters()
            .take(0x500)
            .chain(characters().step_by(stride))
            .collect();
        digest.update(ValueOrder::new(collation.as_ref()).key(text.as_str().into()));
    }
    assert_eq!(fingerprint(digest), "38be2881fa935c96462c68a50fe7e8a9");
}

#[test]
fn text_index_fingerprint() {
    let words = "the will just und der les des och ikke het että hogy che não și это ve running \
        generously Häusern continuellement hablábamos abbandonarono lichamelijke klokkerne taloissa \
        házakban informações copiilor красивейшая kitaplarımızdan İSTANBUL";
    let every_character: String = characters().collect();
    let mut digest = Md5::new();
    for name in "none da nl en fi fr de hu it nb pt ro ru es sv tr".split(' ') {
        let language = Language::named(name).unwrap();
        let rules = TextRules::new([].into(), Some(1.0), language, "language".to_owned());
        let text = if name == "none" {
            &every_character
        } else {
            words
        };
        for (term, score) in rules.terms(&rawdoc! { "text": text }).unwrap() {
            digest.update(term);
            digest.update(score.to_le_bytes());
        }
    }
    assert_eq!(fingerprint(digest), "46759e1a5eec1af7376380c34ef6d500");
}

/// The `document::work` charges decide which log entries fail and where an entry stops, so an
/// optimization must not change them.
#[test]
fn work_charges_of_the_third_edition() {
    let member = |n: i32| rawdoc! { "n": n, "s": "x".repeat(100), "l": [{ "v": 2 }, { "v": 1 }] };
    let document = rawdoc! { "_id": 1, "a": (0..50).map(member).collect::<bson::RawArrayBuf>() };
    let context = Context::checking().in_edition(Edition::Third);
    let steps = |run: &dyn Fn()| work::metered(work::Limits::for_input(0), run).1;
    let filters = [
        rawdoc! { "$or": [{ "a.n": -1 }, { "a.s": { "$regex": "y" } }] },
        rawdoc! { "$or": (60..160).map(|n| rawdoc! { "a.n": n }).collect::<bson::RawArrayBuf>() },
        rawdoc! { "a.n": { "$all": (0..50).collect::<bson::RawArrayBuf>() } },
        rawdoc! { "a": { "$elemMatch": { "n": { "$in": [49, 60] } } } },
        rawdoc! { "$jsonSchema": { "properties": { "a": { "items": { "required": ["l"] } } } } },
    ];
    let filters = filters.map(|filter| {
        steps(&|| {
            Filter::parse_in(&filter, &context)
                .unwrap()
                .try_matches(&document)
                .unwrap();
        })
    });
    let updates = [
        bson::rawbson!({ "$inc": { "a.$[].n": 1 }, "$set": { "a.$[].l.9": 1 } }),
        bson::rawbson!({ "$push": { "a.$[].l": { "$each": [{}], "$sort": { "v": 1 } } } }),
        bson::rawbson!({ "$pull": { "a": { "n": { "$gt": 5 } } } }),
        bson::rawbson!([{ "$set": { "a.m": { "$max": "$a.n" } } }, { "$unset": "a.s" }]),
        bson::rawbson!([{ "$project": { "a": { "$filter": { "input": "$a", "cond": "$$this.n" } } } }]),
        bson::rawbson!([{ "$set": { "a": { "$reduce": {
            "input": "$a", "initialValue": [], "in": { "$setUnion": ["$$value", "$$this.l"] },
        } } } }]),
    ];
    let updates = updates.map(|update| {
        steps(&|| {
            let parsed = Update::parse_in(update.as_raw_bson_ref(), &[], &context).unwrap();
            parsed.apply(&document, &UPDATING).unwrap();
        })
    });
    assert_eq!(filters, [1744, 280, 280, 330, 558]);
    assert_eq!(updates, [901, 801, 217, 5833, 404, 260]);
}

#[test]
fn expressions_that_divide_decimals_drop_trailing_zeros_only_in_frozen_editions() {
    let decimal = |text: &str| text.parse::<bson::Decimal128>().expect("a decimal");
    for operator in [bson::raw::cstr!("$divide"), bson::raw::cstr!("$atan2")] {
        let mut written = bson::RawDocumentBuf::new();
        written.append(
            operator,
            bson::rawbson!([decimal("1E-40"), decimal("16094592")]),
        );
        for (edition, expected) in [
            (
                document::Edition::LAST_FROZEN,
                "6.21326716452333802559269598135821E-48",
            ),
            (
                document::Edition::CURRENT,
                "6.213267164523338025592695981358210E-48",
            ),
        ] {
            let context = crate::Context::none().in_edition(edition);
            let expression = crate::expression::Expression::parse(
                bson::RawBsonRef::Document(&written),
                &context,
            );
            let (expression, input) = (expression.expect("valid"), bson::rawdoc! {});
            let value = expression
                .evaluate(&input)
                .expect("no error")
                .expect("a value");
            assert_eq!(value.into_owned(), decimal(expected).into(), "{operator:?}");
        }
    }
}
