//! Random collections survive a round trip, except for the documented losses.

use bson::oid::ObjectId;
use bson::raw::CString;
use bson::{
    Binary, Bson, DateTime, Decimal128, Document, JavaScriptCodeWithScope, RawDocumentBuf, Regex,
    Timestamp, doc,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::Union;
use proptest::test_runner::RngSeed;

use super::{read, write};
use crate::extended_json;

type Values = BoxedStrategy<Bson>;

fn decimal(text: String) -> Bson {
    Bson::Decimal128(text.parse::<Decimal128>().expect("a number"))
}

fn binary(subtype: u8, bytes: Vec<u8>) -> Bson {
    let subtype = subtype.into();
    Bson::Binary(Binary { subtype, bytes })
}

/// One strategy for each kind of scalar.
fn scalars() -> Vec<Values> {
    let date = |at| Bson::DateTime(DateTime::from_millis(at));
    let c_string = |text: &str| CString::try_from(text).expect("no NUL");
    let others = vec![
        Bson::MinKey,
        Bson::MaxKey,
        Bson::Undefined,
        Bson::Symbol("s".to_owned()),
        Bson::JavaScriptCode("f()".to_owned()),
        Bson::Timestamp(Timestamp {
            time: u32::MAX,
            increment: 1,
        }),
        Bson::RegularExpression(Regex {
            pattern: c_string("^\"a"),
            options: c_string("im"),
        }),
        Bson::JavaScriptCodeWithScope(JavaScriptCodeWithScope {
            code: "x".to_owned(),
            scope: doc! { "$oid": 5_i64 },
        }),
        Bson::Double(f64::NAN),
        Bson::Double(f64::NEG_INFINITY),
        Bson::Double(-0.0),
        decimal("NaN".to_owned()),
        decimal("-0".to_owned()),
        decimal("0E+99".to_owned()),
    ];
    vec![
        any::<bool>().prop_map(Bson::Boolean).boxed(),
        any::<i32>().prop_map(Bson::Int32).boxed(),
        any::<i64>().prop_map(Bson::Int64).boxed(),
        (-9_i64..9).prop_map(Bson::Int64).boxed(),
        any::<f64>().prop_map(Bson::Double).boxed(),
        (any::<i64>(), -12..4)
            .prop_map(|(digits, exponent)| decimal(format!("{digits}E{exponent}")))
            .boxed(),
        (any::<i64>(), -45..45)
            .prop_map(|(digits, exponent)| decimal(format!("{digits}E{exponent}")))
            .boxed(),
        vec(any::<char>(), 0..6)
            .prop_map(|text| Bson::String(String::from_iter(text)))
            .boxed(),
        any::<[u8; 12]>()
            .prop_map(|bytes| Bson::ObjectId(ObjectId::from_bytes(bytes)))
            .boxed(),
        (-1_i64 << 45..1 << 47).prop_map(date).boxed(),
        any::<i64>().prop_map(date).boxed(),
        vec(any::<u8>(), 16).prop_map(|it| binary(4, it)).boxed(),
        vec(any::<u8>(), 0..4).prop_map(|it| binary(2, it)).boxed(),
        (any::<u8>(), vec(any::<u8>(), 0..4))
            .prop_map(|(subtype, bytes)| binary(subtype, bytes))
            .boxed(),
        proptest::sample::select(others).boxed(),
    ]
}

fn name() -> impl Strategy<Value = &'static str> {
    const NAMES: &[&str] = &["a", "b", "c", "d.e", "list", "element", "array", "ü"];
    const AWKWARD: &[&str] = &["A", "", "$date", "$code", "$numberLong", "_other_fields"];
    prop_oneof![8 => proptest::sample::select(NAMES), 1 => proptest::sample::select(AWKWARD)]
}

/// Documents with these fields, each of which may be missing.
fn documents(fields: Vec<(&'static str, Values)>) -> impl Strategy<Value = Document> {
    let fields = fields.into_iter().map(|(name, values)| {
        proptest::option::weighted(0.85, values.prop_map(move |it| (name.to_owned(), it)))
    });
    let fields: Vec<_> = fields.collect();
    fields.prop_map(|fields| fields.into_iter().flatten().collect())
}

/// Generates strategies whose values all have one shape. Independent random values would mix types,
/// so every column would become JSON.
fn shape() -> impl Strategy<Value = Values> {
    let nullable = |values: Values| prop_oneof![6 => values, 1 => Just(Bson::Null)].boxed();
    let leaf = proptest::sample::select(scalars()).prop_map(nullable);
    leaf.prop_recursive(5, 24, 3, move |inner| {
        prop_oneof![
            3 => inner.clone().prop_map(|it| vec(it, 0..4).prop_map(Bson::Array).boxed()),
            3 => vec((name(), inner.clone()), 0..4)
                .prop_map(|it| documents(it).prop_map(Bson::Document).boxed()),
            1 => vec(inner, 2).prop_map(|it| Union::new(it).boxed()),
        ]
        .prop_map(nullable)
    })
}

fn collection() -> impl Strategy<Value = Vec<Document>> {
    vec((name(), shape()), 0..6).prop_flat_map(|fields| vec(documents(fields), 0..12))
}

/// The exact value of a finite number, as digits without trailing zeros and an exponent.
fn exact(number: &Bson) -> Option<(String, i64)> {
    let text = match number {
        Bson::Int32(it) => it.to_string(),
        Bson::Int64(it) => it.to_string(),
        Bson::Double(it) if it.fract() == 0.0 => format!("{it:.0}"),
        Bson::Decimal128(it) => it.to_string(),
        _ => return None,
    };
    let (mantissa, exponent) = text.split_once('E').unwrap_or((&text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}")
        .parse::<i128>()
        .ok()?
        .to_string();
    let kept = digits.trim_end_matches('0');
    let shift = (digits.len() - kept.len()) as i64 - fraction.len() as i64;
    let exponent = exponent.parse::<i64>().ok()? + shift;
    Some((kept.to_owned(), if kept.is_empty() { 0 } else { exponent }))
}

fn bytes(value: &Bson) -> Vec<u8> {
    doc! { "": value }.to_vec().expect("valid BSON")
}

fn is_kept(written: &Bson, read: &Bson) -> bool {
    use Bson::{Array, Decimal128, Double, Int32, Int64, Null};
    match (written, read) {
        (Bson::Document(written), Bson::Document(read)) => {
            let mut fields = written.iter();
            read.keys().all(|name| written.contains_key(name))
                && fields.all(|(name, value)| is_kept(value, read.get(name).unwrap_or(&Null)))
        }
        (Array(written), Array(read)) => {
            written.len() == read.len() && written.iter().zip(read).all(|(a, b)| is_kept(a, b))
        }
        _ if bytes(written) == bytes(read) => true,
        (Int32(_), Int64(_))
        | (Int32(_) | Int64(_), Double(_))
        | (Int32(_) | Int64(_) | Decimal128(_), Decimal128(_)) => {
            exact(written).is_some() && exact(written) == exact(read)
        }
        _ => false,
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_value_is_read_back(documents in collection(), row_group_bytes in 1_usize..2000) {
        let (file, _) = write(&documents, row_group_bytes);
        let read = read(&file).expect("readable");
        prop_assert!(is_kept(&documents.into(), &read.clone().into()), "{:?}", read);
    }

    #[test]
    fn document_ids_are_read_back_exactly(ids in collection()) {
        let documents: Vec<Document> = ids.into_iter().map(|id| doc! { "_id": id }).collect();
        let read = read(&write(&documents, usize::MAX).0).expect("readable");
        prop_assert!(bytes(&documents.into()) == bytes(&read.clone().into()), "{:?}", read);
    }

    #[test]
    fn json_text_keeps_every_type(documents in collection()) {
        let value = Bson::from(documents);
        let raw = RawDocumentBuf::try_from(&doc! { "v": &value }).expect("valid BSON");
        let mut text = Vec::new();
        let raw_value = raw.get("v").expect("valid BSON").expect("present");
        extended_json::write(raw_value, &mut text).expect("valid BSON");
        let text = String::from_utf8(text).expect("UTF-8");
        let parsed = extended_json::parse(&text).expect("valid JSON");
        prop_assert!(bytes(&parsed) == bytes(&value), "{}", text);
    }
}

#[test]
fn rows_span_batches_pages_and_row_groups() {
    let documents: Vec<Document> = (0..25_000)
        .map(|id| doc! { "_id": id, "tags": vec![doc! { "n": id }; id as usize % 3] })
        .collect();
    for row_group_bytes in [100_000, usize::MAX] {
        assert!(read(&write(&documents, row_group_bytes).0).as_ref() == Ok(&documents));
    }
}

#[test]
fn null_is_restored_unless_the_field_is_also_missing() {
    let written = [
        doc! { "null": null, "both": null, "missing": 1 },
        doc! { "null": 1, "both": 1 },
        doc! { "null": 1 },
    ];
    let mut expected = written.to_vec();
    expected[0].remove("both");
    assert_eq!(read(&write(&written, usize::MAX).0), Ok(expected));
}
