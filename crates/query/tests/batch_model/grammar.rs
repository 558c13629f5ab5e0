//! Generates collections whose fields are mostly of one type, and queries over them.

use bson::{Bson, DateTime, Decimal128, Document, bson, doc};
use splitmix::Random;

/// `r` is a document and `l` an array of documents, both with the fields `i`, `x`, `s` and `a`.
const NUMBERS: [&str; 10] = ["i", "j", "w", "x", "y", "n", "r.i", "r.x", "l.i", "l.x"];
const OTHERS: [&str; 12] = [
    "s", "t", "d", "b", "m", "a", "c", "r", "r.s", "l.s", "l.a", "none",
];

pub struct Grammar(pub Random);

impl Grammar {
    fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        self.0.choose(choices).unwrap().clone()
    }

    fn small(&mut self) -> i32 {
        self.0.below(7) as i32 - 2
    }

    fn word(&mut self) -> Bson {
        self.one_of(&["", "a", "A", "ab", "é", "b\0c"]).into()
    }

    fn odd_value(&mut self) -> Bson {
        let decimal: Decimal128 = "1.50".parse().unwrap();
        self.one_of(&[
            Bson::Null,
            Bson::Undefined,
            Bson::MinKey,
            bson!(f64::NAN),
            bson!(f64::INFINITY),
            bson!(-0.0),
            bson!(i32::MAX),
            bson!(i64::MIN),
            bson!((1i64 << 53) + 1),
            bson!(decimal),
            bson!("a"),
            bson!([]),
            bson!([1, [2]]),
            bson!([{ "i": 1 }, 2]),
            bson!({ "i": 1.0 }),
        ])
    }

    fn member(&mut self) -> Document {
        let list: Vec<i32> = (0..self.0.below(3)).map(|_| self.small()).collect();
        doc! { "i": self.small(), "x": f64::from(self.small()) / 10.0, "s": self.word(), "a": list }
    }

    /// One value in `rarity` has an unexpected type.
    pub fn document(&mut self, id: i32, rarity: u64) -> Document {
        let members: Vec<Document> = (0..self.0.below(4)).map(|_| self.member()).collect();
        let (number, text) = (self.small(), self.word());
        let mut document = doc! {
            "_id": id,
            "i": self.small(),
            "j": self.0.next() as i32 >> 2,
            "w": self.0.next() as i64 >> self.one_of(&[1, 12, 60]),
            "x": f64::from(self.0.next() as i32) / 7.0,
            "y": self.one_of(&[0.0, -0.0, 0.1, 2.0, 1e300]),
            "n": self.one_of(&[bson!(number), bson!(i64::from(number)), bson!(f64::from(number)), Bson::Null]),
            "s": self.word(),
            "t": format!("{:x}", self.0.below(4_000)),
            "d": DateTime::from_millis(self.0.below(1 << 37) as i64),
            "b": self.0.chance(1, 2),
            "m": self.one_of(&[bson!(number), text.clone(), Bson::Null, bson!([number, 3]), bson!({ "i": number })]),
            "a": self.one_of(&[bson!([]), bson!([number, 1, text]), bson!([null]), bson!(number), Bson::Null]),
            "r": self.member(),
            "l": members,
        };
        for name in ["n", "m", "a", "r"] {
            if self.0.chance(1, 10) {
                document.remove(name);
            }
        }
        for (_, value) in document.iter_mut().skip(1) {
            if self.0.chance(1, rarity) {
                *value = self.odd_value();
            }
        }
        document
    }

    /// A path. Those inside `l` cross an array unless it has been unwound.
    fn path(&mut self, choices: &[&str], is_unwound: bool) -> String {
        loop {
            let path = self.one_of(choices);
            if is_unwound || !path.starts_with("l.") || self.0.chance(1, 20) {
                return path.to_owned();
            }
        }
    }

    fn any_path(&mut self, is_unwound: bool) -> String {
        self.path(&[&NUMBERS[..], &OTHERS].concat(), is_unwound)
    }

    fn constant(&mut self) -> Bson {
        match self.0.below(8) {
            0 => self.word(),
            1 => self.one_of(&[Bson::Null, bson!(f64::NAN), bson!(1i64 << 53), bson!("7ff")]),
            2 => DateTime::from_millis(1 << 36).into(),
            3 => bson!(f64::from(self.small()) / 2.0),
            4 => bson!(i64::from(self.small())),
            _ => bson!(self.small()),
        }
    }

    fn number(&mut self, depth: u32, unwound: bool) -> Bson {
        let inner = |this: &mut Grammar| this.number(depth - 1, unwound);
        match self.0.below(if depth == 0 { 4 } else { 14 }) {
            0 => self.one_of(&[bson!(1), bson!(-3), bson!(0.5), bson!(2i64), bson!(0)]),
            1..4 => format!("${}", self.path(&NUMBERS, unwound)).into(),
            4..7 => {
                let operands: Vec<Bson> = (0..self.0.within(1..4)).map(|_| inner(self)).collect();
                bson!({ self.one_of(&["$add", "$multiply"]): operands })
            }
            7 => bson!({ "$subtract": [inner(self), inner(self)] }),
            8 => {
                bson!({ self.one_of(&["$divide", "$mod"]): [inner(self), self.one_of(&[bson!(3), bson!(0.25), bson!("$x"), bson!("$j")])] })
            }
            9 => {
                bson!({ "$cond": [{ "$eq": ["$i", 0] }, inner(self), { "$divide": [inner(self), "$i"] }] })
            }
            10 => {
                bson!({ "$cond": [self.condition(depth - 1, unwound), inner(self), inner(self)] })
            }
            11 => bson!({ "$ifNull": ["$none", inner(self), inner(self)] }),
            12 => self.one_of(&[
                bson!({ "$hour": "$d" }),
                bson!({ "$strLenBytes": "$t" }),
                bson!({ "$toLong": "$i" }),
            ]),
            _ => {
                bson!({ "$let": { "vars": { "v": inner(self) }, "in": { "$add": ["$$v", "$i"] } } })
            }
        }
    }

    fn condition(&mut self, depth: u32, unwound: bool) -> Bson {
        let inner = |this: &mut Grammar| this.condition(depth - 1, unwound);
        let operator = self.one_of(&["$eq", "$ne", "$lt", "$lte", "$gt", "$gte"]);
        match self.0.below(if depth == 0 { 4 } else { 7 }) {
            0 => format!("${}", self.any_path(unwound)).into(),
            1 => bson!({ operator: [self.value(0, unwound), self.constant()] }),
            2 => bson!({ operator: [self.number(depth, unwound), self.number(depth, unwound)] }),
            3 => bson!({ "$in": [self.value(0, unwound), [1, "a", null]] }),
            4 => bson!({ "$not": [inner(self)] }),
            _ => bson!({ self.one_of(&["$and", "$or"]): [inner(self), inner(self)] }),
        }
    }

    fn value(&mut self, depth: u32, unwound: bool) -> Bson {
        let inner = |this: &mut Grammar| this.value(depth - 1, unwound);
        match self.0.below(if depth == 0 { 3 } else { 12 }) {
            0..3 => format!("${}", self.any_path(unwound)).into(),
            3..6 => self.number(depth, unwound),
            6 => self.condition(depth - 1, unwound),
            7 => bson!({ "$ifNull": [{ "i": inner(self), "s": inner(self) }, 1] }),
            8 => bson!([inner(self), "$$REMOVE"]),
            9 => bson!({ "$concat": ["$s", { "$toString": self.number(0, unwound) }] }),
            10 => {
                bson!({ "$dateToString": { "date": "$d", "format": "%Y", "onNull": inner(self) } })
            }
            _ => {
                let branches: Vec<Bson> = (0..2)
                    .map(|_| bson!({ "case": self.condition(0, unwound), "then": inner(self) }))
                    .collect();
                bson!({ "$switch": { "branches": branches, "default": inner(self) } })
            }
        }
    }

    pub fn filter(&mut self, depth: u32, unwound: bool) -> Document {
        let inner = |this: &mut Grammar| this.filter(depth - 1, unwound);
        let path = self.any_path(unwound);
        match self.0.below(if depth == 0 { 8 } else { 11 }) {
            0..4 => {
                doc! { path: { self.one_of(&["$eq", "$ne", "$lt", "$lte", "$gt", "$gte"]): self.constant() } }
            }
            4 => {
                doc! { path: { self.one_of(&["$in", "$nin"]): [self.constant(), self.constant()] } }
            }
            5 => doc! { path: self.one_of(&[
                doc! { "$exists": false },
                doc! { "$type": "double" },
                doc! { "$size": 2 },
                doc! { "$regex": "^a" },
                doc! { "$elemMatch": { "$gt": 1 } },
                doc! { "$not": { "$mod": [2, 0] } },
            ]) },
            6 | 7 => doc! { "$expr": self.condition(depth, unwound) },
            _ => doc! { self.one_of(&["$and", "$or", "$nor"]): [inner(self), inner(self)] },
        }
    }

    pub fn sort(&mut self) -> Document {
        let field = |this: &mut Grammar| (this.any_path(false), this.one_of(&[1, -1]).into());
        (0..self.0.within(1..3)).map(|_| field(self)).collect()
    }

    fn stage(&mut self, unwound: &mut bool) -> Document {
        let it = *unwound;
        match self.0.below(14) {
            0..3 => doc! { "$match": self.filter(2, it) },
            3..6 => {
                let path = if it {
                    self.one_of(&["$a", "$l.a", "$r.a", "$m"])
                } else {
                    "$l"
                };
                *unwound = true;
                doc! { "$unwind": { "path": path, "preserveNullAndEmptyArrays": self.0.chance(1, 3) } }
            }
            6 => {
                doc! { "$set": { self.one_of(&["i", "x", "r.i", "m.i", "l.x"]): self.number(2, it) } }
            }
            7 => {
                doc! { "$set": { "c": self.value(2, it), self.one_of(&["m", "r.s", "w"]): "$$REMOVE" } }
            }
            8 => doc! { "$set": { "r": self.value(1, it), "l": "$r", "c": "$l" } },
            9 => doc! { "$unset": [self.one_of(&["i", "r.i", "l.s"]), "t"] },
            10 => {
                doc! { "$project": { "i": 1, "s": 1, "d": 1, "t": 1, "l": 1, "r.x": 1, "r.i": self.number(1, it), "x": self.number(1, it) } }
            }
            11 => doc! { "$project": { "_id": 0, self.one_of(&["j", "r.x"]): 0 } },
            12 => {
                doc! { "$replaceWith": { "i": self.number(1, it), "l": "$l", "r": "$r", "s": "$t", "t": "$t" } }
            }
            _ => doc! { "$replaceWith": if it { "$l" } else { "$r" } },
        }
    }

    /// Per-document stages, and the specification of a `$group` that follows them.
    pub fn pipeline(&mut self) -> (Vec<Document>, Document) {
        let mut unwound = false;
        let stages = (0..self.0.below(4))
            .map(|_| self.stage(&mut unwound))
            .collect();
        let mut group = match self.0.below(6) {
            0 => doc! { "_id": null },
            1 => doc! { "_id": { "k": self.value(0, unwound) } },
            2 => doc! { "_id": { "k": self.value(0, unwound), "l": self.value(1, unwound) } },
            _ => doc! { "_id": self.value(1, unwound) },
        };
        for number in 0..self.0.below(4) {
            let accumulator = match self.0.below(8) {
                0 => doc! { "$count": {} },
                1..4 => {
                    doc! { self.one_of(&["$sum", "$avg", "$sum", "$stdDevPop"]): self.number(2, unwound) }
                }
                4 => {
                    doc! { self.one_of(&["$maxN", "$lastN"]): { "n": 2, "input": self.value(0, unwound) } }
                }
                _ => {
                    let name = self.one_of(&[
                        "$min",
                        "$max",
                        "$first",
                        "$last",
                        "$push",
                        "$addToSet",
                        "$sum",
                    ]);
                    doc! { name: { "$cond": [true, self.value(1, unwound), 0] } }
                }
            };
            group.insert(format!("f{number}"), accumulator);
        }
        (stages, group)
    }
}
