//! The data that the queries read: orders, customers, products, reviews, and a scheduler's jobs.
//! Each document is a function of its number and the scale, so both systems get the same data.

use bson::oid::ObjectId;
use bson::raw::{RawArrayBuf, RawDocumentBuf};
use bson::{DateTime, RawBson, rawdoc};
use splitmix::Random;

pub(super) const PRODUCTS: u64 = 2_000;
pub(super) const CITIES: u64 = 200;
pub(super) const TAGS: u64 = 50;
pub(super) const STATUSES: [&str; 7] = [
    "new",
    "paid",
    "paid",
    "shipped",
    "shipped",
    "shipped",
    "cancelled",
];
/// Jobs that are still scheduled; they follow the finished ones.
const PENDING_JOBS: u64 = 100;
const WORDS: u64 = 3_000;
/// 2025-01-01, the time of the first order.
const EPOCH_SECONDS: u64 = 1_735_689_600;
const SECONDS_PER_ORDER: u64 = 100;

/// The number of documents in each collection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shop {
    pub orders: u64,
    pub customers: u64,
    pub reviews: u64,
    pub jobs: u64,
}

impl Shop {
    pub fn new(scale: f64) -> Shop {
        let scaled = |count: f64| (count * scale).round() as u64;
        Shop {
            orders: scaled(200_000.0),
            customers: scaled(10_000.0),
            reviews: scaled(20_000.0),
            jobs: scaled(100_000.0).min(100_000) + PENDING_JOBS,
        }
    }

    /// About 370 bytes. `created` is unique and ascends with the number.
    pub fn order(&self, number: u64) -> RawDocumentBuf {
        let mut random = generator(1, number);
        let (mut items, mut cents) = (RawArrayBuf::new(), 0);
        for _ in 0..random.between(1, 4) {
            let (quantity, price) = (random.between(1, 5), random.between(100, 20_000));
            cents += quantity * price;
            items.push(rawdoc! {
                "sku": random.below(PRODUCTS) as i32, "qty": quantity as i32, "price": f64::from(price) / 100.0,
            });
        }
        let delay_ms = random.below(SECONDS_PER_ORDER * 1_000) as i64;
        let tag = random.below(TAGS);
        rawdoc! {
            "_id": id(number),
            "number": number as i32,
            "customer": random.below(self.customers) as i32,
            "status": STATUSES[random.index(STATUSES.len())],
            "created": DateTime::from_millis(time_of(number).timestamp_millis() + delay_ms),
            "total": f64::from(cents) / 100.0,
            "items": items,
            "tags": [word(tag), word((tag + random.within(1..TAGS)) % TAGS)],
            "address": {
                "city": format!("city{}", random.below(CITIES)), "zip": format!("{:05}", random.below(100_000)),
            },
            "note": sentence(&mut random, 8),
        }
    }

    /// Referrals form a tree in which a customer has ten children.
    pub fn customer(&self, number: u64) -> RawDocumentBuf {
        let mut random = generator(2, number);
        rawdoc! {
            "_id": number as i32,
            "email": format!("{}.{number}@example.com", word(number % TAGS)),
            "name": format!("Name {}", random.below(1_000_000)),
            "tier": random.below(5) as i32,
            "referrer": number as i32 / 10 - 1,
        }
    }

    pub fn product(&self, number: u64) -> RawDocumentBuf {
        rawdoc! {
            "_id": id(number),
            "sku": number as i32,
            "category": format!("category{}", number % 40),
            "title": sentence(&mut generator(3, number), 3),
        }
    }

    pub fn review(&self, number: u64) -> RawDocumentBuf {
        let mut random = generator(4, number);
        rawdoc! {
            "_id": id(number),
            "sku": random.below(PRODUCTS) as i32,
            "stars": random.between(1, 5) as i32,
            "text": sentence(&mut random, 8),
        }
    }

    /// A job as Agenda stores it; a finished one has no `nextRunAt`.
    pub fn job(&self, number: u64) -> RawDocumentBuf {
        let next_run = if number + PENDING_JOBS < self.jobs {
            RawBson::Null
        } else {
            RawBson::DateTime(time_of(number))
        };
        rawdoc! {
            "_id": id(number),
            "name": format!("job{}", number % 3),
            "priority": generator(5, number).below(3) as i32,
            "lockedAt": null,
            "disabled": false,
            "nextRunAt": next_run,
            "data": { "n": number as i32 },
        }
    }
}

/// The key patterns of the four secondary indexes of the orders.
pub(super) fn order_indexes() -> [RawDocumentBuf; 4] {
    [
        rawdoc! { "customer": 1, "created": -1 },
        rawdoc! { "status": 1, "created": -1 },
        rawdoc! { "created": 1 },
        rawdoc! { "items.sku": 1 },
    ]
}

/// Ascending with the number, as the ids that a driver generates do.
pub(super) fn id(number: u64) -> ObjectId {
    let mut bytes = [0x65, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    bytes[4..].copy_from_slice(&number.to_be_bytes());
    ObjectId::from_bytes(bytes)
}

/// The earliest time at which the order with this number can have been created.
pub(super) fn time_of(number: u64) -> DateTime {
    DateTime::from_millis(((EPOCH_SECONDS + number * SECONDS_PER_ORDER) * 1_000) as i64)
}

/// The vocabulary, most frequent word first.
pub(super) fn word(rank: u64) -> String {
    let letter = char::from(b'a' + (rank % 7) as u8);
    format!("w{rank}{letter}{letter}{letter}")
}

fn sentence(random: &mut Random, words: usize) -> String {
    let skewed = |_| word(random.below(WORDS).pow(3) / WORDS.pow(2));
    (0..words).map(skewed).collect::<Vec<_>>().join(" ")
}

pub(super) fn generator(collection: u64, number: u64) -> Random {
    Random::new(splitmix::number_at(collection, number))
}
