use bson::oid::ObjectId;
use bson::{Bson, DateTime, Document, RawDocument, RawDocumentBuf, bson, doc};
use byte_fields::Fields;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::*;

fn value() -> impl Strategy<Value = Bson> {
    prop_oneof![
        any::<i32>().prop_map(Bson::Int32),
        prop_oneof![any::<i64>(), select(vec![i64::MIN, i64::MAX, 0])].prop_map(Bson::Int64),
        (-500..500).prop_map(|it| Bson::Double(f64::from(it) / 100.0)),
        any::<u64>().prop_map(|bits| Bson::Double(f64::from_bits(bits))),
        any::<[u8; 12]>().prop_map(|bytes| ObjectId::from_bytes(bytes).into()),
        "[ab]{0,3}".prop_map(Bson::from),
        select(vec![
            bson!(-0.0),
            bson!(f64::NAN),
            bson!(true),
            bson!(false),
            Bson::Null
        ]),
        select(vec![bson!({ "s": 1 }), bson!([1, 2]), bson!(DateTime::MIN)]),
    ]
}

/// Rows whose fields draw from few values, so that constant and single-typed columns are common.
fn rows() -> impl Strategy<Value = Vec<Document>> {
    let pools = prop::collection::vec(
        prop::collection::vec(prop::option::weighted(0.9, value()), 1..5),
        0..5,
    );
    let picks = prop::collection::vec(any::<[Index; 5]>(), 16..300);
    (pools, picks).prop_map(|(pools, picks)| {
        let row = |picks: [Index; 5]| {
            let fields = pools.iter().zip(picks).enumerate();
            fields
                .filter_map(|(at, (pool, pick))| Some((format!("f{at}"), pick.get(pool).clone()?)))
                .collect()
        };
        picks.into_iter().map(row).collect()
    })
}

fn builder(rows: impl IntoIterator<Item = Document>) -> Builder {
    let mut builder = Builder::default();
    for (fields, row) in rows.into_iter().zip(0..) {
        let time = (row / 2 - 5) * 1_000;
        let mut document = doc! { "t": DateTime::from_millis(time) };
        document.extend(fields);
        let key = [&b"series"[..], &position(time, row * 100)].concat();
        let value = RawDocumentBuf::try_from(&document).unwrap().into_bytes();
        assert!(Builder::is_measurement(&key, &value) && builder.accepts(&key, &value));
        builder.push(&key, row.cast_unsigned() / 10, &value);
    }
    builder
}

proptest! {
    #[test]
    fn integer_lists_round_trip(values in prop::collection::vec(any::<i64>(), 1..300), shift in 0..64) {
        let values: Vec<i64> = values.iter().map(|it| it >> shift).collect();
        let sums = values.iter().scan(0_i64, |sum, it| { *sum = sum.wrapping_add(*it); Some(*sum) });
        for values in [sums.collect(), values] {
            let mut encoded = Vec::new();
            integers::put_list(&mut encoded, &values);
            prop_assert_eq!(integers::BlockFields::list(&mut Fields(&encoded), values.len()), Some(values));
        }
    }

    #[test]
    fn entries_and_columns_round_trip(rows in rows()) {
        let builder = builder(rows);
        let block = Block::parse(builder.encode().unwrap()).unwrap();
        let mut expected = builder.entries();
        block.for_each_entry(|key, version, value| assert_eq!(Some((key, version, value)), expected.next())).unwrap();
        prop_assert!(expected.next().is_none());
        for (row, (key, version, value)) in builder.entries().enumerate().step_by(37) {
            prop_assert_eq!(block.rows_before(key), Some(row));
            let mut found = None;
            block.find(key, |version, value| found = Some((version, value.to_vec()))).unwrap();
            prop_assert_eq!(found, Some((version, value.to_vec())));
            block.find(&[key, &[0]].concat(), |_, _| panic!("no row has this key")).unwrap();
        }
        for name in ["t", "f0", "f1", "f4"] {
            let values: Vec<_> = builder.entries().map(|it| RawDocument::from_bytes(it.2).unwrap().get(name).unwrap()).collect();
            if let Some(numbers) = block.numbers(name) {
                prop_assert_eq!(format!("{numbers:?}"), format!("{values:?}"));
            }
            if block.append_constant(name, &mut Vec::new()).is_some() {
                let first = format!("{:?}", values[0]);
                for value in &values {
                    prop_assert_eq!(&format!("{value:?}"), &first);
                }
            }
            for value in values.iter().flatten() {
                let is_inside = |[least, greatest]: &[bson::RawBsonRef<'_>; 2]| {
                    let integer = |it: &bson::RawBsonRef<'_>| it.as_i64().or(it.as_i32().map(i64::from)).or(it.as_datetime().map(|it| it.timestamp_millis()));
                    let [least, own, greatest] = [least, value, greatest].map(|it| (it.element_type() as u8, it.as_f64(), integer(it)));
                    least <= own && own <= greatest
                };
                prop_assert!(block.extremes(name).is_none_or(|all| all.iter().any(is_inside)));
            }
        }
    }

    #[test]
    fn a_corrupt_block_neither_panics_nor_grows_past_the_limit(
        rows in rows(), changes in prop::collection::vec(any::<(Index, u8)>(), 1..4),
    ) {
        let mut bytes = builder(rows).encode().unwrap();
        for (at, byte) in changes {
            *at.get_mut(&mut bytes) = byte;
        }
        if let Some(block) = Block::parse(bytes) {
            let mut total = 0;
            block.for_each_entry(|key, _, value| total += key.len() + value.len());
            prop_assert!(total <= PLAIN_BYTES_MAX);
            let _ = (block.numbers("f0"), block.extremes("f0"), block.find(&block.last_key(), |_, _| {}));
        }
    }
}

#[test]
fn a_sensor_reading_takes_a_few_bytes() {
    let rows = (0..1_000_u32).map(|row| {
        let id = ObjectId::from_parts(row / 400, *b"fixed", (row * 100).to_be_bytes()[1..].try_into().unwrap());
        doc! { "m": { "sensor": 7 }, "_id": id, "v": f64::from(row * 7_919 % 400) / 10.0, "n": row % 50 }
    });
    let bytes = builder(rows).encode().unwrap().len();
    assert!(bytes < 4_500, "{bytes}");
}

#[test]
fn documents_that_cannot_round_trip_are_not_encoded_as_columns() {
    let mut twice = bson::rawdoc! { "t": DateTime::from_millis(9_000), "a": 1 };
    twice.append(bson::raw::cstr!("a"), 1.5);
    let renamed = bson::rawdoc! { "u": DateTime::from_millis(9_000) };
    let rare = bson::rawdoc! { "t": DateTime::from_millis(9_000), "a": bson::RawBson::MinKey };
    let mut longer = renamed.clone().into_bytes();
    longer.push(0);
    for value in [
        twice.into_bytes(),
        renamed.into_bytes(),
        rare.into_bytes(),
        longer,
    ] {
        let mut builder = builder(vec![doc! {}; 20]);
        builder.push(&[&b"series"[..], &position(9_000, 0)].concat(), 1, &value);
        assert!(builder.encode().is_none());
    }
}
