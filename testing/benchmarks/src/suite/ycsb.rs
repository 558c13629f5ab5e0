//! YCSB's core workloads A to F: records of ten 100-byte fields under hashed keys. Reads return
//! all fields, updates write one, and a scan returns 1 to 100 records.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bson::raw::{CStr, RawDocumentBuf, cstr};
use bson::spec::BinarySubtype;
use bson::{RawBinaryRef, rawdoc};
use splitmix::Random;

use super::zipfian::{self, Zipfian};
use crate::load::LoadError;
use crate::mongo::{Script, Session};

pub(super) const COLLECTION: &str = "usertable";
/// Records at scale 1.
pub(super) const RECORDS: f64 = 20_000.0;
const FIELD_BYTES: usize = 100;
const SCAN_LENGTH_MAX: u32 = 100;
#[rustfmt::skip]
const FIELDS: [&CStr; 10] = [
    cstr!("field0"), cstr!("field1"), cstr!("field2"), cstr!("field3"), cstr!("field4"),
    cstr!("field5"), cstr!("field6"), cstr!("field7"), cstr!("field8"), cstr!("field9"),
];

/// D and E come last, because they add records.
pub(super) const MIXES: [(&str, Mix); 6] = [
    (
        "A: 50% reads, 50% updates",
        Mix(50, Step::Read, Step::Update),
    ),
    (
        "B: 95% reads, 5% updates",
        Mix(95, Step::Read, Step::Update),
    ),
    ("C: reads only", Mix(100, Step::Read, Step::Read)),
    (
        "F: 50% reads, 50% read-modify-write",
        Mix(50, Step::Read, Step::ReadModifyWrite),
    ),
    (
        "D: 95% reads of the latest, 5% inserts",
        Mix(95, Step::ReadLatest, Step::Insert),
    ),
    (
        "E: 95% short scans, 5% inserts",
        Mix(95, Step::Scan, Step::Insert),
    ),
];

/// The percentage of the first step, the first step, and the step that makes up the rest.
#[derive(Clone, Copy)]
pub(super) struct Mix(u64, Step, Step);

#[derive(Clone, Copy)]
enum Step {
    Read,
    ReadLatest,
    Scan,
    Update,
    ReadModifyWrite,
    Insert,
}

/// The records that exist; shared by all workloads on one cluster.
pub(super) struct Table {
    loaded: u64,
    next: AtomicU64,
    inserted: Mutex<Inserted>,
}

struct Inserted {
    /// Over the records before the first unacknowledged insert.
    readable: Zipfian,
    /// Acknowledged inserts after that one.
    ahead: BTreeSet<u64>,
}

/// One workload.
pub(super) struct Ycsb {
    pub table: Arc<Table>,
    pub mix: Mix,
}

impl Table {
    pub fn new(loaded: u64) -> Table {
        Table {
            loaded,
            next: AtomicU64::new(loaded),
            inserted: Mutex::new(Inserted {
                readable: Zipfian::new(loaded),
                ahead: BTreeSet::new(),
            }),
        }
    }

    pub fn acknowledge(&self, number: u64) {
        let Inserted { readable, ahead } = &mut *self.inserted();
        ahead.insert(number);
        while ahead.remove(&readable.items()) {
            readable.grow();
        }
    }

    pub fn latest(&self, random: &mut Random) -> u64 {
        self.inserted().readable.latest(random)
    }

    fn inserted(&self) -> MutexGuard<'_, Inserted> {
        self.inserted.lock().expect("no holder panics")
    }
}

impl Script for Ycsb {
    async fn operate(&self, session: &mut Session, random: &mut Random) -> Result<(), LoadError> {
        let Mix(percent, first, second) = self.mix;
        let step = if random.chance(percent, 100) {
            first
        } else {
            second
        };
        let number = match step {
            Step::ReadLatest => self.table.latest(random),
            Step::Insert => self.table.next.fetch_add(1, Ordering::Relaxed),
            _ => zipfian::scrambled(random, self.table.loaded),
        };
        let key = key(number);
        match step {
            Step::Read | Step::ReadLatest => read(session, &key).await,
            Step::Scan => scan(session, &key, random.between(1, SCAN_LENGTH_MAX)).await,
            Step::Update => update(session, &key, random).await,
            Step::ReadModifyWrite => {
                read(session, &key).await?;
                update(session, &key, random).await
            }
            Step::Insert => {
                let insert = rawdoc! { "insert": COLLECTION, "documents": [record(number)] };
                session.write_one(insert).await?;
                self.table.acknowledge(number);
                Ok(())
            }
        }
    }
}

pub(super) fn record(number: u64) -> RawDocumentBuf {
    let mut random = Random::new(splitmix::mix64(number));
    let mut record = rawdoc! { "_id": key(number) };
    for field in FIELDS {
        append_field(&mut record, field, &mut random);
    }
    record
}

fn key(number: u64) -> String {
    format!("user{}", zipfian::hash(number))
}

fn append_field(document: &mut RawDocumentBuf, field: &CStr, random: &mut Random) {
    let mut bytes = [0; FIELD_BYTES];
    random.fill(&mut bytes);
    let (subtype, bytes) = (BinarySubtype::Generic, &bytes);
    document.append(field, RawBinaryRef { subtype, bytes });
}

async fn read(session: &mut Session, key: &str) -> Result<(), LoadError> {
    let find =
        rawdoc! { "find": COLLECTION, "filter": { "_id": key }, "limit": 1, "singleBatch": true };
    match session.find(find).await?[..] {
        [found]
            if found.get_str("_id").is_ok_and(|id| id == key)
                && found.iter().count() == 1 + FIELDS.len() =>
        {
            Ok(())
        }
        _ => Err(LoadError::Wrong(format!(
            "record {key} is missing or incomplete"
        ))),
    }
}

async fn scan(session: &mut Session, key: &str, length: u32) -> Result<(), LoadError> {
    let find = rawdoc! {
        "find": COLLECTION, "filter": { "_id": { "$gte": key } }, "sort": { "_id": 1 }, "limit": length as i32,
    };
    let found = session.find(find).await?;
    let keys: Vec<&str> = found.iter().flat_map(|it| it.get_str("_id")).collect();
    if keys.first() == Some(&key)
        && keys.len() <= length as usize
        && keys.is_sorted_by(|a, b| a < b)
    {
        return Ok(());
    }
    Err(LoadError::Wrong(format!(
        "a scan of {length} from {key} returned {keys:?}"
    )))
}

async fn update(session: &mut Session, key: &str, random: &mut Random) -> Result<(), LoadError> {
    let mut fields = RawDocumentBuf::new();
    append_field(&mut fields, FIELDS[random.index(FIELDS.len())], random);
    let statement = rawdoc! { "q": { "_id": key }, "u": { "$set": fields } };
    session
        .write_one(rawdoc! { "update": COLLECTION, "updates": [statement] })
        .await
}
