//! Compares the replies, the stored documents and the log bytes of fixed workloads with a recording.
//!
//! A difference means that clients or members of another release would notice a change. If that is
//! intended, `CSTORE_ACCEPT=1` rewrites the recording.

use std::fmt::Write;

use query::Hint;
use writes::{FindAndModifyOperation, FindAndModifyRequest};

use super::*;

/// The number of generated requests for each kind of collection and each [`Mode`].
const REQUESTS: i64 = 12;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Mode {
    Ordered,
    Unordered,
    /// Each request is sent twice in a session.
    Retried,
    Transaction,
}

/// Generates statements from a fixed sequence of numbers.
struct Generator(u64);

impl Generator {
    fn below(&mut self, limit: u64) -> i32 {
        self.0 += 1;
        (splitmix::number_at(7, self.0) % limit) as i32
    }

    fn document(&mut self) -> RawDocumentBuf {
        let time = bson::DateTime::from_millis(self.below(900).into());
        let text = ["a", "A", "b"][self.below(3) as usize];
        rawdoc! {
            "_id": self.below(40), "k": self.below(6), "u": self.below(90), "n": 0, "t": time,
            "s": text, "list": [1, 2],
        }
    }

    fn filter(&mut self) -> RawDocumentBuf {
        match self.below(16) {
            0..4 => rawdoc! { "_id": self.below(40) },
            4..6 => rawdoc! { "_id": { "$in": [self.below(40), self.below(40)] } },
            6..11 => rawdoc! { "k": self.below(8) },
            11..13 => rawdoc! { "u": { "$gt": 60 + self.below(30) } },
            13..15 => rawdoc! { "s": "a", "list": 2 },
            _ => rawdoc! { "k": { "$unknown": 1 } },
        }
    }

    fn update(&mut self) -> RawBson {
        match self.below(10) {
            0..3 => rawbson!({ "$inc": { "n": 1 } }),
            3..5 => rawbson!({ "$set": { "k": self.below(8) } }),
            5 => rawbson!({ "$set": { "u": self.below(90) } }),
            6 => rawbson!({ "$push": { "list": 3 }, "$unset": { "u": 1 } }),
            7 => rawbson!([{ "$set": { "n": { "$add": ["$k", 1] }, "now": "$$NOW" } }]),
            8 => rawbson!({ "k": self.below(8), "n": 0 }),
            _ => rawbson!({ "$mul": { "s": 2 }, "$currentDate": { "at": true } }),
        }
    }

    fn statement(&mut self) -> BulkStatement {
        let Some(kind) = [0, 0, 0, 1, 1, 2, 3, 4].get(self.below(12) as usize) else {
            return BulkStatement::Insert(self.document());
        };
        let mut statement = Kind::ALL[*kind].of(self.filter(), self.update());
        if let BulkStatement::Update(update, _) = &mut statement {
            match self.below(10) {
                0 => update.hint = Some(Hint::Name("u".to_owned())),
                1 => update.collation = Some(rawdoc! { "locale": "en", "strength": 1 }),
                2 => update.sort = Some(rawdoc! { "u": -1, "_id": 1 }),
                _ => {}
            }
            // How many ObjectIds a write draws and discards is not part of its behavior.
            if update.upsert {
                update.update =
                    rawbson!({ "$inc": { "n": 1 }, "$setOnInsert": { "_id": self.below(80) } });
            }
        }
        statement
    }

    fn request(&mut self, options: WriteOptions) -> WritePlanner {
        if self.below(4) > 0 {
            let statements = (0..=self.below(8)).map(|_| self.statement());
            return WritePlanner::bulk(options, statements.collect());
        }
        let operation = match self.below(3) {
            0 => FindAndModifyOperation::Remove,
            choice => FindAndModifyOperation::Update {
                update: self.update(),
                array_filters: Vec::new(),
                upsert: false,
                return_new: choice == 1,
            },
        };
        let request = FindAndModifyRequest {
            filter: self.filter(),
            sort: (self.below(2) == 0).then(|| rawdoc! { "n": -1, "_id": 1 }),
            projection: (self.below(2) == 0).then(|| rawdoc! { "sum": { "$add": ["$k", "$n"] } }),
            operation,
            hint: None,
            collation: None,
        };
        WritePlanner::find_and_modify(options, request)
    }
}

/// FNV-1a, which no dependency's upgrade can change.
fn digest(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

struct Recorder<'a> {
    members: &'a mut Members,
    replies: String,
    lines: String,
}

impl Recorder<'_> {
    fn run<T: std::fmt::Debug>(&mut self, request: impl Future<Output = Result<T, Error>>) {
        let reply = complete(self.members, request).map_err(|error| error.to_string());
        write!(self.replies, "{reply:?}").expect("a string grows");
    }

    /// Ends a workload with one line for what clients see, and one for what members see.
    fn finish(&mut self, name: &str, collection: &Collection) {
        let request = FindRequest::new(collection.1.clone(), rawdoc! {});
        let rows = query::find(&collection.0.local_snapshot(), request).expect("a valid query");
        let rows = Vec::from_iter(rows.map(|row| row.expect("no fault").as_bytes().to_vec()));
        let log = self.members.log.replace(Default::default());
        let log = Vec::from_iter(log.expect("it is recorded").into_values());
        self.lines += &format!(
            "{name}: replies {:016x}, {} documents {:016x}\n{name}: log of {} entries {:016x}\n",
            digest(std::mem::take(&mut self.replies).as_bytes()),
            rows.len(),
            digest(&rows.concat()),
            log.len(),
            digest(&log.concat()),
        );
    }

    fn generated(&mut self, name: &str, options: RawDocumentBuf, generator: &mut Generator) {
        let collection = Collection::create(self.members, name, options);
        let (database, namespace) = (&collection.0, collection.1.clone());
        assert!(
            database.catalog().collection(&namespace).is_some(),
            "{name}"
        );
        let specs =
            vec![rawdoc! { "key": { "u": 1 }, "name": "u", "unique": true, "sparse": true }];
        self.run(proposals::propose(
            database,
            &Command::CreateIndexes { namespace, specs },
        ));
        for mode in [
            Mode::Ordered,
            Mode::Unordered,
            Mode::Retried,
            Mode::Transaction,
        ] {
            let mut options = WriteOptions {
                ordered: false,
                ..collection.options()
            };
            let inserts = (0..20).map(|_| BulkStatement::Insert(generator.document()));
            self.run(write(
                database.clone(),
                WritePlanner::bulk(options.clone(), inserts.collect()),
            ));
            options.ordered = mode != Mode::Unordered;
            let context = match mode {
                Mode::Transaction => collection.begin(self.members, Vec::new()),
                _ => OperationContext::new(database, &Uninterrupted),
            };
            for _ in 0..REQUESTS {
                if mode == Mode::Retried {
                    options.session = Some(SessionStamp {
                        lsid: vec![2; 16],
                        txn_number: generator.0 as i64,
                    });
                    self.run(write(
                        database.clone(),
                        Generator(generator.0).request(options.clone()),
                    ));
                }
                self.run(write_path::run(
                    &context,
                    generator.request(options.clone()),
                ));
            }
            if mode == Mode::Transaction {
                commit(self.members, &context);
            }
            self.finish(&format!("{name} {mode:?}"), &collection);
        }
    }

    /// Statements that need several entries, and one that waits for a transaction.
    fn large(&mut self, level: u32) {
        let collection = Collection::create(self.members, "large", rawdoc! {});
        let request = |statement| write(collection.0.clone(), collection.planner([statement]));
        collection.fill(
            self.members,
            (0..1_100).map(|id| rawdoc! { "_id": id, "n": 0 }),
        );
        self.run(request(Kind::UpdateMany.increment(rawdoc! {})));
        self.run(request(
            Kind::DeleteMany.increment(rawdoc! { "_id": { "$gte": 50 } }),
        ));
        let holder = collection.begin(self.members, vec![set(20, rawdoc! { "n": 7 })]);
        let mut blocked = pin!(request(Kind::UpdateMany.increment(rawdoc! {})));
        assert!(self.members.drive(blocked.as_mut()).is_pending());
        commit(self.members, &holder);
        self.run(blocked);
        let empty = bson::Timestamp {
            time: 0,
            increment: 0,
        };
        if level >= 9 {
            let random = rawbson!([{ "$set": { "r": { "$rand": {} } } }]);
            self.run(request(Kind::UpdateMany.of(rawdoc! {}, random)));
            self.run(request(BulkStatement::Insert(rawdoc! { "stamp": empty })));
            self.run(request(Kind::Upsert.increment(rawdoc! { "k": "new" })));
        }
        self.finish("large", &collection);
        let context = OperationContext::new(&collection.0, &Uninterrupted);
        self.run(crate::capped::convert_to_capped(
            &context,
            &collection.1,
            RawBson::Int64(600),
        ));
        self.finish("converted", &collection);
    }

    /// The server's own writes, as of users and settings.
    fn internal(&mut self) {
        let database = self.members.all[0].database.clone();
        let users = Collection(database, Namespace::new("admin", "system.users"));
        let context = OperationContext::new(&users.0, &Uninterrupted);
        for statement in [
            write_path::replacement("a", rawdoc! { "_id": "a", "n": 1 }),
            write_path::replacement("a", rawdoc! { "n": 2 }),
            write_path::replacement("b", rawdoc! { "$inc": { "n": 1 } }),
            write_path::replacement("b", rawdoc! { "_id": "other" }),
            write_path::removal("a"),
            write_path::removal("missing"),
        ] {
            self.run(write_path::write_one(&context, users.1.clone(), statement));
        }
        self.run(write(
            users.0.clone(),
            users.planner([set(1, rawdoc! { "n": 1 })]),
        ));
        self.finish("internal", &users);
    }
}

fn compare_with_recording(level: u32) {
    with_cluster_at(level, |members| {
        members.log = Some(Default::default());
        let mut recorder = Recorder {
            members,
            replies: String::new(),
            lines: String::new(),
        };
        let mut generator = Generator(0);
        for (name, first_level, options) in [
            ("plain", 6, rawdoc! {}),
            (
                "validated",
                6,
                rawdoc! { "validator": { "n": { "$lt": 3 } } },
            ),
            (
                "collated",
                6,
                rawdoc! { "collation": { "locale": "en", "strength": 2 } },
            ),
            (
                "numbered",
                6,
                rawdoc! { "cstore": { "autoIncrement": { "field": "number" }, "timestamps": { "updatedAt": "changed" } } },
            ),
            (
                "capped",
                8,
                rawdoc! { "capped": true, "size": 4096, "max": 15 },
            ),
            (
                "series",
                8,
                rawdoc! { "timeseries": { "timeField": "t", "metaField": "k" } },
            ),
        ] {
            if level >= first_level {
                recorder.generated(name, options, &mut generator);
            }
        }
        recorder.large(level);
        recorder.internal();
        let path = format!(
            "{}/recordings/level_{level}.txt",
            env!("CARGO_MANIFEST_DIR")
        );
        if std::env::var_os("CSTORE_ACCEPT").is_some() {
            std::fs::write(&path, &recorder.lines).expect("writable");
        }
        let recorded = std::fs::read_to_string(&path).expect("readable");
        for (actual, expected) in recorder.lines.lines().zip(recorded.lines()) {
            assert_eq!(actual, expected, "{path}");
        }
        assert_eq!(recorder.lines.len(), recorded.len(), "{path}");
    });
}

#[test]
fn level_6_matches_its_recording() {
    compare_with_recording(6);
}

#[test]
fn level_8_matches_its_recording() {
    compare_with_recording(8);
}

#[test]
fn level_9_matches_its_recording() {
    compare_with_recording(9);
}

#[test]
fn level_10_matches_its_recording() {
    compare_with_recording(10);
}
