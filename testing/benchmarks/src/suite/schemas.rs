//! Schemas beside the shop, and their queries: a feed with arrays of recipients and tags, attributes
//! under a wildcard index, a time series, and the chunks of GridFS.

use bson::raw::{RawArrayBuf, RawDocumentBuf};
use bson::spec::BinarySubtype;
use bson::{Binary, DateTime, rawdoc};
use splitmix::Random;

use super::answers::Order::{Any, Sorted};
use super::queries::{Parameters, Query, query};
use super::shop::{self, Shop};
use super::target::Target;
use crate::load::LoadError;

const USERS: u64 = 20;
const DEVICES: u64 = 100;
const SECONDS_PER_READING: u64 = 10;
const CHUNKS_PER_FILE: u64 = 32;
const FILES: u64 = 4;
/// GridFS's default.
const CHUNK_BYTES: usize = 255 << 10;

impl Shop {
    fn posts(&self) -> u64 {
        self.orders / 2
    }

    fn readings(&self) -> u64 {
        self.orders * 5
    }
}

pub(super) fn load(target: &Target, shop: Shop) -> Result<(), LoadError> {
    target.load("posts", shop.posts(), post)?;
    let keys = [
        rawdoc! { "to": 1, "at": -1 },
        rawdoc! { "tags": 1 },
        rawdoc! { "attributes.$**": 1 },
    ];
    target.create_indexes("posts", keys)?;
    target.command(
        rawdoc! { "create": "readings", "timeseries": { "timeField": "t", "metaField": "device" } },
    )?;
    // MongoDB closes a bucket when a reading arrives out of order.
    target.load_in_order("readings", shop.readings(), reading)?;
    target.create_indexes("chunks", [rawdoc! { "files_id": 1, "n": 1 }])?;
    target.load_in_order("chunks", FILES * CHUNKS_PER_FILE, chunk)
}

fn post(number: u64) -> RawDocumentBuf {
    let mut random = shop::generator(6, number);
    let first = random.below(USERS);
    let to: RawArrayBuf = (0..3).map(|it| ((first + 7 * it) % USERS) as i32).collect();
    let mut attributes =
        rawdoc! { "weight": random.below(100_000) as i32, "colors": ["red", "blue"] };
    if random.below(2_000) == 0 {
        attributes.append(bson::raw::cstr!("recalled"), true);
    }
    rawdoc! {
        "_id": shop::id(number), "to": to, "at": shop::time_of(number),
        "tags": [format!("common{}", random.below(2)), format!("rare{}", random.below(2_000))],
        "attributes": attributes,
    }
}

/// A daily cycle with noise, in steps of 0.1.
fn reading(number: u64) -> RawDocumentBuf {
    let mut random = shop::generator(7, number);
    let step = number / DEVICES;
    let is_spike = random.below(100_000) == 0 || number == 1;
    let tenths = if is_spike {
        900
    } else {
        100 + (step % 8_640).abs_diff(4_320) / 40 + random.below(20)
    };
    rawdoc! {
        "t": time_of_step(step), "device": { "id": (number % DEVICES) as i32, "site": format!("site{}", number % 10) },
        "_id": shop::id(number), "temperature": tenths as f64 / 10.0, "load": random.below(100) as i32,
    }
}

fn time_of_step(step: u64) -> DateTime {
    DateTime::from_millis(
        shop::time_of(0).timestamp_millis() + (step * SECONDS_PER_READING * 1_000) as i64,
    )
}

fn chunk(number: u64) -> RawDocumentBuf {
    let mut random = Random::new(number);
    let bytes = (0..CHUNK_BYTES / 8)
        .flat_map(|_| random.next().to_le_bytes())
        .collect();
    rawdoc! {
        "_id": shop::id(number), "files_id": (number / CHUNKS_PER_FILE) as i32, "n": (number % CHUNKS_PER_FILE) as i32,
        "data": Binary { subtype: BinarySubtype::Generic, bytes },
    }
}

impl Parameters {
    /// A condition on `t` that matches so many readings of each device.
    fn steps(&mut self, count: u64) -> RawDocumentBuf {
        let all = self.shop.readings() / DEVICES;
        let first = self.random.below(all.saturating_sub(count).max(1));
        rawdoc! { "$gte": time_of_step(first), "$lt": time_of_step(first + count) }
    }
}

#[rustfmt::skip]
pub(super) static QUERIES: &[Query] = &[
    query("page of a feed", Sorted, |it| rawdoc! {
        "find": "posts",
        "filter": { "to": it.random.below(USERS) as i32, "at": { "$lt": shop::time_of(it.random.below(it.shop.posts())) } },
        "sort": { "at": -1 }, "limit": 20,
    }),
    query("$all of a common and a rare tag", Any, |it| rawdoc! {
        "find": "posts", "filter": { "tags": { "$all": ["common0", format!("rare{}", it.random.below(2_000))] } },
    }),
    query("range of an attribute", Any, |it| {
        let from = it.random.below(99_000) as i32;
        rawdoc! { "find": "posts", "filter": { "attributes.weight": { "$gte": from, "$lt": from + 50 } } }
    }),
    query("$exists of an attribute", Any, |_| rawdoc! { "find": "posts", "filter": { "attributes.recalled": { "$exists": true } } }),
    query("hourly average per device", Any, |_| rawdoc! { "aggregate": "readings", "pipeline": [{ "$group": {
        "_id": { "device": "$device.id", "hour": { "$dateTrunc": { "date": "$t", "unit": "hour" } } },
        "mean": { "$avg": "$temperature" },
    } }] }),
    query("list of devices", Any, |_| rawdoc! { "aggregate": "readings", "pipeline": [{ "$group": { "_id": "$device.id" } }] }),
    query("last reading per device", Any, |_| rawdoc! { "aggregate": "readings", "pipeline": [
        { "$sort": { "device": 1, "t": -1 } },
        { "$group": { "_id": "$device", "temperature": { "$first": "$temperature" } } },
    ] }),
    // MongoDB returns the fields of a reading in an order of its own.
    query("readings above a threshold", Any, |_| rawdoc! { "aggregate": "readings", "pipeline": [
        { "$match": { "temperature": { "$gt": 80 } } }, { "$project": { "at": "$t", "value": "$temperature" } },
    ] }),
    query("one hour of one device", Any, |it| rawdoc! { "aggregate": "readings", "pipeline": [
        { "$match": { "device.id": it.random.below(DEVICES) as i32, "t": it.steps(360) } },
        { "$project": { "at": "$t", "value": "$temperature" } },
    ] }),
    query("five minutes of all devices", Any, |it| rawdoc! { "aggregate": "readings", "pipeline": [
        { "$match": { "t": it.steps(30) } }, { "$project": { "at": "$t", "value": "$temperature" } },
    ] }),
    query("scan that matches one document", Any, |_| rawdoc! { "find": "posts", "filter": { "at": shop::time_of(0) } }),
    query("return a whole collection", Any, |_| rawdoc! { "find": "posts" }),
    query("GridFS file of 8 MiB", Sorted, |it| rawdoc! {
        "find": "chunks", "filter": { "files_id": it.random.below(FILES) as i32 }, "sort": { "n": 1 },
    }),
];
