//! Random documents, filters, sorts, updates and indexes over a few fields with few values, so that
//! concurrent statements often meet.
//!
//! `k` holds numbers, strings, null or arrays, `a` a number, and `n` a counter. A collection may
//! have one [`Extra`] field too. Only `k` and the extra field hold arrays, and they share no index
//! or sort, so there are no parallel arrays.

use bson::{Bson, Document, bson, doc};

use crate::Random;

/// The `_id`s below this are reused.
const SHARED_IDS: u64 = 8;
const NAMES: [&str; 3] = ["ann", "bob", "eve"];
/// Not stop words, and none has another as its stem or part.
const WORDS: [&str; 3] = ["red", "green", "pink"];

/// A field with its own kinds of conditions and indexes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extra {
    None,
    /// `d`: a document with the field `x`, or an array of them.
    Nested,
    /// `s`: words.
    Text,
    /// `p`: a point.
    Point,
}

/// The data of a collection.
#[derive(Clone, Copy)]
pub(super) struct Domain {
    extra: Extra,
    /// Whether arrays are common. Otherwise only a document that is made to match a filter has one,
    /// so that indexes become multikey while they are in use.
    has_arrays: bool,
}

/// A filter and a sort.
#[derive(Clone)]
pub(super) struct Search {
    pub filter: Document,
    pub sort: Document,
    /// The fields of a document that most likely matches.
    pub witness: Document,
    /// The filter is an equality on all fields of a unique index, as is typical of upserts.
    pub is_by_key: bool,
}

pub(super) fn pick<T: Clone>(random: &mut Random, choices: &[T]) -> T {
    choices[random.index(choices.len())].clone()
}

fn number(random: &mut Random) -> i32 {
    random.below(6) as i32
}

pub(super) fn shared_id(random: &mut Random) -> i32 {
    random.below(SHARED_IDS) as i32
}

fn scalar(random: &mut Random) -> Bson {
    match random.below(12) {
        0 => Bson::Null,
        1 => (f64::from(number(random)) / 2.0).into(),
        2..=4 => pick(random, &NAMES).into(),
        _ => number(random).into(),
    }
}

/// A condition that numbers can meet, and a number that meets it.
fn number_condition(random: &mut Random) -> (Bson, Bson) {
    let (v, w) = (number(random), number(random));
    let condition = match random.below(12) {
        0..=3 => bson!(v),
        4 | 5 => bson!({ "$in": [v, w] }),
        6 => bson!({ "$gte": v }),
        7 => bson!({ "$lt": v + 1 }),
        8 => bson!({ "$gt": v - 1, "$lte": v.max(w) }),
        9 => bson!({ "$nin": [v + 1, null] }),
        10 => bson!({ "$mod": [2, v % 2] }),
        _ => bson!({ "$not": { "$gt": v }, "$exists": true }),
    };
    (condition, v.into())
}

/// A condition on `k`, and a value that meets it.
fn mixed_condition(random: &mut Random) -> (Bson, Bson) {
    let (v, w, n) = (scalar(random), scalar(random), number(random));
    match random.below(20) {
        // Only an array can meet these.
        0..=2 => (bson!({ "$all": [&v, &w] }), bson!([v, w])),
        3 | 4 => (bson!({ "$lt": n, "$gt": n + 1 }), bson!([n - 1, n + 2])),
        5 => (
            bson!({ "$elemMatch": { "$gte": n, "$lt": n + 2 } }),
            bson!([n, v]),
        ),
        6 => (bson!([&v, &w]), bson!([v, w])),
        7 => (bson!({ "$size": 1 }), bson!([v])),
        8 => (bson!({ "$regex": "^a" }), bson!("ann")),
        9 => (bson!({ "$type": "string" }), bson!("bob")),
        10 => (bson!({ "$ne": v }), w),
        11 => (bson!({ "$in": [&v, w] }), v),
        12..=14 => (v.clone(), v),
        _ => number_condition(random),
    }
}

impl Domain {
    pub fn draw(random: &mut Random) -> Domain {
        use Extra::{Nested, None, Point, Text};
        Domain {
            extra: pick(random, &[None, None, None, Nested, Text, Point]),
            has_arrays: random.chance(1, 3),
        }
    }

    fn k(self, random: &mut Random) -> Bson {
        if self.has_arrays && random.chance(1, 3) {
            return Bson::Array((0..random.below(4)).map(|_| scalar(random)).collect());
        }
        scalar(random)
    }

    fn extra_field(self, random: &mut Random) -> Document {
        let (v, w) = (number(random), number(random));
        match self.extra {
            Extra::None => doc! {},
            Extra::Nested if self.has_arrays && v < w => doc! { "d": [{ "x": v }, { "x": w }] },
            Extra::Nested => doc! { "d": { "x": v } },
            Extra::Text => {
                doc! { "s": format!("{} {}", pick(random, &WORDS), pick(random, &WORDS)) }
            }
            Extra::Point => doc! { "p": [v, w] },
        }
    }

    /// A document without an `_id`, in which any field may be missing.
    pub fn fields(self, random: &mut Random) -> Document {
        let mut fields = doc! { "k": self.k(random), "a": number(random), "n": number(random) };
        fields.extend(self.extra_field(random));
        fields.into_iter().filter(|_| random.chance(7, 8)).collect()
    }

    /// A filter with one condition, and the fields that meet it.
    fn condition(self, random: &mut Random) -> (Document, Document) {
        let on = |field: &str, (condition, value): (Bson, Bson)| {
            (doc! { field: condition }, doc! { field: value })
        };
        let (v, w) = (number(random), number(random));
        match (random.below(16), self.extra) {
            (0..=5, Extra::Nested) if random.chance(1, 3) => (
                doc! { "d.x": { "$all": [v, w] } },
                doc! { "d": [{ "x": v }, { "x": w }] },
            ),
            (0..=5, Extra::Nested) => {
                let (condition, value) = number_condition(random);
                (doc! { "d.x": condition }, doc! { "d": { "x": value } })
            }
            (0..=5, Extra::Point) => {
                let (x, y) = (f64::from(v), f64::from(w));
                let shape = match random.chance(1, 2) {
                    true => doc! { "$box": [[x - 1.5, y - 1.5], [x + 1.5, y + 1.5]] },
                    false => doc! { "$centerSphere": [[x, y], 0.03] },
                };
                (doc! { "p": { "$geoWithin": shape } }, doc! { "p": [v, w] })
            }
            (0..=9, _) => on("k", mixed_condition(random)),
            (10..=12, _) => on("a", number_condition(random)),
            (13, _) => on("n", number_condition(random)),
            (14, _) if random.chance(1, 3) => {
                (doc! { "$expr": { "$eq": ["$a", v] } }, doc! { "a": v })
            }
            _ => {
                let (id, other) = (shared_id(random), shared_id(random));
                let listed = bson!({ "$in": [id, other] });
                let range = bson!({ "$gte": id, "$lte": id + 2 });
                on(
                    "_id",
                    (pick(random, &[id.into(), listed, range]), id.into()),
                )
            }
        }
    }

    pub fn search(self, random: &mut Random) -> Search {
        let (mut filter, mut witness) = self.condition(random);
        match random.below(12) {
            0..=2 => {
                let (second, more) = self.condition(random);
                filter = doc! { "$and": [filter, second] };
                witness.extend(more);
            }
            3 => filter = doc! { "$or": [filter, self.condition(random).0] },
            4..=7 if self.extra == Extra::Text => {
                let word = pick(random, &WORDS);
                filter = doc! { "$text": { "$search": word } };
                witness = doc! { "s": word };
            }
            4 if random.chance(1, 2) => filter.clear(),
            _ => {}
        }
        let fields: &[&[&str]] = &[
            &["k"],
            &["a"],
            &["n"],
            &["n"],
            &["_id"],
            &["a", "k"],
            &["n", "_id"],
        ];
        let fields = pick(random, fields).iter();
        let sort = fields.map(|field| ((*field).to_owned(), pick(random, &[1, -1]).into()));
        Search {
            sort: sort.collect(),
            filter,
            witness,
            is_by_key: false,
        }
    }

    /// A search for one key of an index, if that is unique.
    pub fn search_by_key(self, random: &mut Random, index: &Document) -> Option<Search> {
        let key = index.get_document("key").ok();
        let fields = key.filter(|_| index.contains_key("unique"))?.keys();
        let filter: Document = fields
            .map(|it| (it.clone(), number(random).into()))
            .collect();
        Some(Search {
            witness: filter.clone(),
            filter,
            is_by_key: true,
            ..self.search(random)
        })
    }

    /// Update operators. Some fail on a value of the wrong type, or change nothing.
    pub fn operators(self, random: &mut Random, search: &Search) -> Document {
        let mut witness = search.witness.clone();
        witness.remove("_id");
        let mut update = match random.below(12) {
            0 | 1 if !witness.is_empty() => doc! { "$set": witness },
            2 | 3 => doc! { "$set": { "k": self.k(random) } },
            4 => doc! { "$set": { "a": number(random) } },
            5 => doc! { "$inc": { "a": 1 } },
            6 => doc! { "$unset": { pick(random, &["k", "a"]): 1 } },
            7 if self.has_arrays => {
                doc! { pick(random, &["$push", "$addToSet", "$pull"]): { "k": scalar(random) } }
            }
            8 => doc! { pick(random, &["$min", "$max"]): { "a": number(random) } },
            9 if self.extra != Extra::None => doc! { "$set": self.extra_field(random) },
            10 => doc! { "$setOnInsert": { "a": number(random) } },
            _ => return doc! { "$inc": { "n": pick(random, &[-1, 1, 2]) } },
        };
        let sets_n = update
            .get_document("$set")
            .is_ok_and(|it| it.contains_key("n"));
        if random.chance(1, 2) && !sets_n && !update.contains_key("$inc") {
            update.insert("$inc", doc! { "n": 1 });
        }
        update
    }

    /// The index that the extra field's conditions use.
    pub fn extra_index(self, random: &mut Random) -> Option<Document> {
        Some(match self.extra {
            Extra::None => return None,
            Extra::Nested => doc! { "name": "d", "key": { "d.x": 1 } },
            Extra::Text => doc! { "name": "text", "key": { "s": "text" } },
            Extra::Point => {
                let kind = pick(random, &["2d", "2dsphere"]);
                doc! { "name": kind, "key": { "p": kind } }
            }
        })
    }

    pub fn index(self, random: &mut Random) -> Document {
        let partial = doc! { "n": { "$gte": 3 } };
        match random.below(20) {
            0 => doc! { "name": "k_descending", "key": { "k": -1 } },
            1 => doc! { "name": "k_sparse", "key": { "k": 1 }, "sparse": true },
            2 => {
                doc! { "name": "k_partial", "key": { "k": 1 }, "partialFilterExpression": partial }
            }
            3 => doc! { "name": "k_unique", "key": { "k": 1 }, "unique": true },
            4 => {
                doc! { "name": "k_sparse_unique", "key": { "k": -1 }, "unique": true, "sparse": true }
            }
            5 => doc! { "name": "k_n", "key": { "k": 1, "n": -1 } },
            6 => doc! { "name": "a_k", "key": { "a": 1, "k": 1 } },
            7 => doc! { "name": "k_a_unique", "key": { "k": 1, "a": 1 }, "unique": true },
            8 => doc! { "name": "a", "key": { "a": 1 } },
            9 => doc! { "name": "a_hashed", "key": { "a": "hashed" } },
            10 | 14 | 15 => doc! {
                "name": "a_partial_unique", "key": { "a": 1 }, "unique": true,
                "partialFilterExpression": partial,
            },
            11 => doc! { "name": "n", "key": { "n": 1 } },
            12 => doc! { "name": "wildcard", "key": { "$**": 1 } },
            13 if let Some(index) = self.extra_index(random) => index,
            _ => doc! { "name": "k", "key": { "k": 1 } },
        }
    }
}
