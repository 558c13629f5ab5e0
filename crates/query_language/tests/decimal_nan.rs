//! Arithmetic keeps the sign of a decimal NaN as MongoDB 8.0 does; the frozen editions drop it.
//! Extended JSON does not show that sign, so this is not a golden script.

use bson::{Decimal128, RawBson, RawBsonRef, RawDocumentBuf, rawbson, rawdoc};
use document::Edition;
use query_language::Context;
use query_language::aggregation::Pipeline;
use query_language::expression::Expression;
use query_language::update::{Update, UpdateContext};

const EDITIONS: [Edition; 4] = [
    Edition::First,
    Edition::Second,
    Edition::Third,
    Edition::Fourth,
];

fn nan(negative: bool) -> Decimal128 {
    Decimal128::from_bytes((u128::from(negative) << 127 | 0x1f << 122).to_le_bytes())
}

fn input() -> RawDocumentBuf {
    rawdoc! { "_id": 1, "minus": nan(true), "plus": nan(false), "one": 1 }
}

fn evaluate(operator: &str, operands: RawBson, edition: Edition) -> RawBson {
    let mut written = RawDocumentBuf::new();
    written.append(
        bson::raw::CString::try_from(operator).expect("a valid name"),
        operands,
    );
    let context = Context::none().in_edition(edition);
    let expression =
        Expression::parse(RawBsonRef::Document(&written), &context).expect("a valid expression");
    expression
        .evaluate(&input())
        .expect("no error")
        .expect("a value")
        .into_owned()
}

#[test]
fn expressions_return_their_first_nan() {
    let unary = "$ceil $floor $round $trunc $sqrt $exp $sin $cos $tan $asin $acos $atan $sinh $cosh \
                 $tanh $asinh $acosh $atanh $degreesToRadians $radiansToDegrees";
    let binary = "$add $subtract $multiply $divide $mod $pow $atan2 $sum $avg";
    for edition in EDITIONS {
        let [positive, signed] =
            [false, edition >= Edition::Fourth].map(|it| RawBson::from(nan(it)));
        for operator in unary.split(' ') {
            let result = evaluate(operator, rawbson!("$minus"), edition);
            assert_eq!(result, signed, "{operator} in {edition:?}");
        }
        for operator in binary.split(' ') {
            for (operands, expected) in [
                (rawbson!(["$minus", 2]), &signed),
                (rawbson!([2, "$minus"]), &signed),
                (rawbson!(["$minus", "$plus"]), &signed),
                (rawbson!(["$plus", "$minus"]), &positive),
            ] {
                let result = evaluate(operator, operands, edition);
                assert_eq!(&result, expected, "{operator} in {edition:?}");
            }
        }
        assert_eq!(evaluate("$abs", rawbson!("$minus"), edition), positive);
    }
}

#[test]
fn updates_prefer_the_nan_of_their_operand() {
    for edition in [Edition::Third, Edition::Fourth] {
        let signed = nan(edition >= Edition::Fourth);
        let operands =
            rawdoc! { "minus": nan(false), "plus": nan(true), "one": nan(true), "z": nan(true) };
        let expected =
            rawdoc! { "_id": 1, "minus": nan(false), "plus": signed, "one": signed, "z": signed };
        for written in [
            rawdoc! { "$inc": operands.clone() },
            rawdoc! { "$mul": operands },
        ] {
            let update =
                Update::parse_in(&written, &[], &Context::none().in_edition(edition)).unwrap();
            let updated = update.apply(&input(), &UpdateContext::default()).unwrap();
            assert_eq!(
                updated.as_ref(),
                Some(&expected),
                "{written:?} in {edition:?}"
            );
        }
    }
}

#[test]
fn only_windows_that_do_not_slide_keep_the_sign() {
    let (growing, sliding) = (
        rawdoc! { "documents": ["unbounded", 0] },
        rawdoc! { "documents": [-1, 0] },
    );
    for (window, negative) in [(growing, true), (sliding, false)] {
        let output = rawdoc! {
            "sum": { "$sum": "$minus", "window": window.clone() },
            "avg": { "$avg": "$minus", "window": window },
        };
        let stages =
            rawbson!([{ "$setWindowFields": { "sortBy": { "_id": 1 }, "output": output } }]);
        let pipeline = Pipeline::parse(stages.as_array().unwrap(), &Context::none()).unwrap();
        let row = pipeline
            .run(Box::new([Ok(input())].into_iter()))
            .next()
            .unwrap()
            .unwrap();
        for name in ["sum", "avg"] {
            assert_eq!(
                row.get(name).unwrap(),
                Some(RawBsonRef::Decimal128(nan(negative))),
                "{name}"
            );
        }
    }
}
