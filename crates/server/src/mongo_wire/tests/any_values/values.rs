//! Values of every BSON type, including boundary values.

use bson::oid::ObjectId;
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, DateTime, Decimal128, JavaScriptCodeWithScope, Regex, Timestamp, doc};

/// A seeded random number generator.
pub(super) struct Random(u64);

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Random(seed)
    }

    fn next(&mut self) -> u64 {
        platform::splitmix64(&mut self.0)
    }

    /// A random number in `0..end`.
    pub(super) fn below(&mut self, end: usize) -> usize {
        (self.next() % end as u64) as usize
    }

    /// True with a probability of `part` percent.
    pub(super) fn percent(&mut self, part: usize) -> bool {
        self.below(100) < part
    }

    pub(super) fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }
}

/// A value nested `levels` deep.
pub(super) fn nested(levels: usize, is_array: bool) -> Bson {
    (0..levels).fold(Bson::Int32(1), |inner, _| match is_array {
        true => Bson::Array(vec![inner]),
        false => doc! { "a": inner }.into(),
    })
}

fn decimal(text: &str) -> Bson {
    let number: Decimal128 = text.parse().expect("a decimal");
    number.into()
}

fn binary(subtype: BinarySubtype, bytes: usize) -> Bson {
    let bytes = vec![7; bytes];
    Binary { subtype, bytes }.into()
}

/// All test values.
pub(super) fn all() -> Vec<Bson> {
    let mut values: Vec<Bson> = Vec::new();
    let doubles = [
        0.0,
        -0.0,
        0.5,
        -1.5,
        1e15,
        9.3e18,
        -9.3e18,
        1e308,
        -1e308,
        5e-324,
        f64::NAN,
        f64::INFINITY,
        f64::NEG_INFINITY,
    ];
    values.extend(doubles.map(Bson::Double));
    values.extend([0, 1, 2, -1, 7, 101, 1_000_000, i32::MIN, i32::MAX].map(Bson::Int32));
    let longs = [
        0,
        1,
        -1,
        1 << 53,
        i64::MIN,
        i64::MIN + 1,
        i64::MAX,
        253_402_300_800_000,
    ];
    values.extend(longs.map(Bson::Int64));
    let decimals = [
        "0",
        "-0",
        "1.5",
        "NaN",
        "Infinity",
        "-Infinity",
        "9.999999999999999999999999999999999E6144",
        "-9.999999999999999999999999999999999E6144",
        "1E-6176",
        "0E+6111",
        "9223372036854775808",
        "1E20",
    ];
    values.extend(decimals.map(decimal));
    let strings = [
        "",
        "a",
        "b",
        "$a",
        "$",
        "$$",
        "$$ROOT",
        "$$nothing",
        "$$NOW",
        "a.b",
        ".",
        "a..b",
        "a.",
        "$a.b.c",
        "0",
        "_id",
        "\0",
        "a\0b",
        "ä€𝄞",
        "c",
        "day",
        "UTC",
        "+24:61",
        "Europe/Berlin",
        "2024-02-30",
        "%Y-%m-%dT%H:%M:%S.%LZ",
        "%",
        "(",
        "(a)|b*",
        "[[:alpha:]]",
        "a{1000}",
        "18446744073709551616",
        "1e400",
        "en",
        "text",
        "hashed",
        "0123456789abcdef01234567",
    ];
    values.extend(strings.map(Bson::from));
    values.push("x".repeat(70_000).into());
    values.push("a.".repeat(300).into());
    let documents = [
        doc! {},
        doc! { "a": 1 },
        doc! { "a": -1, "b": 1 },
        doc! { "a.b": 1 },
        doc! { "": 1 },
        doc! { "$a": 1 },
        doc! { "$literal": 1 },
        doc! { "$ref": "c", "$id": 1 },
        doc! { "$date": 1 },
        doc! { "a": 1, "$inc": 1 },
        doc! { "$meta": "textScore" },
    ];
    values.extend(documents.map(Bson::from));
    let arrays = [
        vec![],
        vec![Bson::Null],
        vec![1.into(), "a".into(), Bson::Null],
        vec![vec![Bson::from(1)].into(), vec![Bson::from(2)].into()],
        vec![
            doc! { "k": "a", "v": 1 }.into(),
            doc! { "k": "b", "v": 2 }.into(),
        ],
        vec![doc! { "a": 1 }.into(), doc! { "a": 2 }.into()],
        (0..2_000).map(Bson::Int32).collect(),
        vec!["$a".into(), "$b".into()],
    ];
    values.extend(arrays.map(Bson::Array));
    for levels in [20, 99, 100, 101, 150] {
        values.push(nested(levels, levels % 2 == 0));
        values.push(nested(levels, levels % 2 == 1));
    }
    values.extend([
        binary(BinarySubtype::Generic, 0),
        binary(BinarySubtype::Generic, 300),
        binary(BinarySubtype::Uuid, 16),
        binary(BinarySubtype::Uuid, 3),
        binary(BinarySubtype::BinaryOld, 5),
        binary(BinarySubtype::Vector, 1),
        binary(BinarySubtype::Vector, 9),
        binary(BinarySubtype::UserDefined(200), 5),
    ]);
    values.extend(
        [
            0,
            1,
            -1,
            i64::MIN,
            i64::MAX,
            253_402_300_800_000,
            -62_167_219_200_001,
        ]
        .map(|ms| DateTime::from_millis(ms).into()),
    );
    values.extend([
        Bson::Undefined,
        Bson::Null,
        Bson::MinKey,
        Bson::MaxKey,
        Bson::Boolean(true),
        Bson::Boolean(false),
        Bson::ObjectId(ObjectId::from_bytes([0; 12])),
        Bson::ObjectId(ObjectId::from_bytes([255; 12])),
        Bson::Symbol("a".to_owned()),
        Bson::JavaScriptCode("a".to_owned()),
        Bson::JavaScriptCodeWithScope(JavaScriptCodeWithScope {
            code: "a".to_owned(),
            scope: doc! { "a": 1 },
        }),
    ]);
    for (time, increment) in [(0, 0), (1, 1), (u32::MAX, u32::MAX)] {
        values.push(Timestamp { time, increment }.into());
    }
    for (pattern, options) in [("a", ""), ("(?i)^a", "imsx"), ("(", ""), ("a", "zz")] {
        values.push(Bson::RegularExpression(Regex {
            pattern: pattern.try_into().expect("no zero byte"),
            options: options.try_into().expect("no zero byte"),
        }));
    }
    values
}
