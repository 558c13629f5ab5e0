//! Random documents and queries, and their evaluation by brute force.

use std::collections::{BTreeMap, BTreeSet};

use bson::{RawArrayBuf, RawDocumentBuf, rawdoc};
use splitmix::Random;

pub fn definition() -> RawDocumentBuf {
    let fields = (0..2).fold(rawdoc! { "tag": { "type": "token" } }, |fields, _| {
        let children = rawdoc! { "type": "embeddedDocuments", "dynamic": true, "fields": fields };
        rawdoc! { "tag": { "type": "token" }, "e": children }
    });
    rawdoc! { "mappings": { "dynamic": true, "fields": fields } }
}

#[derive(Debug, Clone)]
pub struct Row {
    pub id: i32,
    /// The words of the fields `t0` and `t1`.
    texts: [Option<Vec<String>>; 2],
    pub numbers: Vec<i32>,
    pub tags: Vec<String>,
    /// The embedded documents in `e`.
    children: Vec<Row>,
}

#[derive(Debug)]
pub enum Clause {
    Text {
        field: usize,
        words: Vec<String>,
        needs_all: bool,
    },
    AnyField(String),
    Fuzzy {
        field: usize,
        word: String,
        edits: usize,
        prefix: usize,
        expansions: usize,
    },
    Phrase {
        field: usize,
        words: Vec<String>,
        slop: i32,
    },
    /// A field, and the prefix and suffix that a matching term must have.
    Wildcard(usize, String, String),
    Range(i32, i32),
    Tags(Vec<String>),
    Exists(usize),
    Near(i32),
    Boost(Box<Clause>),
    /// A clause on the descendants this many levels below, and the aggregate of their scores.
    Embedded(Box<Clause>, usize, &'static str),
    /// `must`, `filter`, `should`, `mustNot` and `minimumShouldMatch`.
    Compound([Vec<Clause>; 4], usize),
}

/// The expected score of each match, keyed by row index. NaN if the score is not modelled.
pub type Scores = BTreeMap<usize, f64>;

/// A random word, usually short. A few words share a long prefix, so that they exceed the
/// dictionary's inline key length.
fn word(random: &mut Random) -> String {
    let prefix = if random.chance(1, 20) {
        "aaaaaaaaaa"
    } else {
        ""
    };
    let length = 1 + random.index(3) * random.index(3);
    prefix
        .chars()
        .chain((0..length).map(|_| ['a', 'b', 'é'][random.index(3)]))
        .collect()
}

fn list<T>(
    random: &mut Random,
    min: usize,
    max: usize,
    mut item: impl FnMut(&mut Random) -> T,
) -> Vec<T> {
    (0..min + random.index(max - min + 1))
        .map(|_| item(random))
        .collect()
}

fn strings(words: &[String]) -> RawArrayBuf {
    words.iter().map(String::as_str).collect()
}

fn number(random: &mut Random) -> i32 {
    random.index(400) as i32 - 200
}

impl Row {
    pub fn random(random: &mut Random, id: i32) -> Row {
        Row::with_levels(random, id, 2)
    }

    fn with_levels(random: &mut Random, id: i32, levels: usize) -> Row {
        let children_max = if levels > 0 && random.chance(1, 4) {
            4
        } else {
            0
        };
        // Enough numbers to fill several blocks of a column.
        let numbers_max = if random.chance(1, 4) { 300 } else { 2 };
        Row {
            id,
            texts: [8, 70].map(|words| random.chance(4, 5).then(|| list(random, 0, words, word))),
            numbers: list(random, 0, numbers_max, number),
            tags: list(random, 0, 2, word),
            children: list(random, 0, children_max, |it| {
                Row::with_levels(it, id, levels - 1)
            }),
        }
    }

    pub fn document(&self) -> RawDocumentBuf {
        let numbers: RawArrayBuf = self.numbers.iter().copied().collect();
        let mut document = rawdoc! { "_id": self.id, "n": numbers, "tag": strings(&self.tags) };
        for (name, words) in [bson::cstr!("t0"), bson::cstr!("t1")]
            .into_iter()
            .zip(&self.texts)
        {
            words
                .iter()
                .for_each(|words| document.append(name, words.join(" ")));
        }
        document.append(
            bson::cstr!("e"),
            RawArrayBuf::from_iter(self.children.iter().map(Row::document)),
        );
        document
    }

    fn descendants(&self, levels: usize) -> Vec<Row> {
        if levels == 0 {
            return vec![self.clone()];
        }
        self.children
            .iter()
            .flat_map(|it| it.descendants(levels - 1))
            .collect()
    }

    fn words(&self, field: usize) -> &[String] {
        self.texts[field].as_deref().unwrap_or_default()
    }
}

impl Clause {
    pub fn random(random: &mut Random, depth: usize) -> Clause {
        Clause::with_levels(random, depth, 2)
    }

    fn with_levels(random: &mut Random, depth: usize, levels: usize) -> Clause {
        if levels > 0 && random.chance(1, 5) {
            let down = 1 + random.index(levels);
            let inner = Box::new(Clause::with_levels(random, depth, levels - down));
            return Clause::Embedded(
                inner,
                down,
                ["sum", "maximum", "minimum", "mean"][random.index(4)],
            );
        }
        let field = random.index(2);
        match random.index(if depth == 0 { 9 } else { 16 }) {
            0 => Clause::Text {
                field,
                words: list(random, 1, 3, word),
                needs_all: random.chance(1, 2),
            },
            1 => Clause::AnyField(word(random)),
            2 => Clause::Fuzzy {
                field,
                word: word(random),
                edits: 1 + random.index(2),
                prefix: random.index(2),
                expansions: [1, 3, 500][random.index(3)],
            },
            3 => Clause::Phrase {
                field,
                words: list(random, 2, 3, word),
                slop: [0, 0, 1, 3][random.index(4)],
            },
            4 => Clause::Wildcard(field, word(random), list(random, 0, 1, word).concat()),
            5 => Clause::Range(number(random), [1, 5, 200][random.index(3)]),
            6 => Clause::Tags(list(random, 1, 3, word)),
            7 => Clause::Exists(field),
            8 => Clause::Near(number(random)),
            9 => Clause::Boost(Box::new(Clause::with_levels(random, depth - 1, levels))),
            _ => {
                let mut clauses = [2, 1, 3, 1].map(|max| {
                    let max = max * random.index(2);
                    list(random, 0, max, |random| {
                        Clause::with_levels(random, depth - 1, levels)
                    })
                });
                clauses[[0, 1, 2, 2, 3][random.index(5)]].push(Clause::with_levels(
                    random,
                    depth - 1,
                    levels,
                ));
                let should_min = random.index(clauses[2].len() + 1);
                Clause::Compound(clauses, should_min)
            }
        }
    }

    pub fn any_words(random: &mut Random) -> Clause {
        let text = |random: &mut Random| Clause::Text {
            field: random.index(2),
            words: list(random, 1, 4, word),
            needs_all: false,
        };
        let should = list(random, 1, 2, text);
        let should_min = random.index(should.len() + 1);
        Clause::Compound(
            [
                vec![],
                vec![],
                should,
                list(random, 0, 1, |it| Clause::Tags(vec![word(it)])),
            ],
            should_min,
        )
    }

    pub fn specification(&self) -> RawDocumentBuf {
        self.below("")
    }

    fn below(&self, prefix: &str) -> RawDocumentBuf {
        let path = |field: &usize| format!("{prefix}t{field}");
        let [n, tag] = ["n", "tag"].map(|name| format!("{prefix}{name}"));
        match self {
            Clause::Embedded(inner, levels, aggregate) => {
                let prefix = prefix.to_owned() + &"e.".repeat(*levels);
                let (path, operator) = (prefix.trim_end_matches('.'), inner.below(&prefix));
                let score = rawdoc! { "embedded": { "aggregate": *aggregate } };
                rawdoc! { "embeddedDocument": { "path": path, "operator": operator, "score": score } }
            }
            Clause::Text {
                field,
                words,
                needs_all,
            } => {
                let criteria = if *needs_all { "all" } else { "any" };
                rawdoc! { "text": { "path": path(field), "query": words.join(" "), "matchCriteria": criteria } }
            }
            Clause::AnyField(word) => {
                rawdoc! { "text": { "path": { "wildcard": "*t*" }, "query": &**word } }
            }
            Clause::Fuzzy {
                field,
                word,
                edits,
                prefix,
                expansions,
            } => {
                let [edits, prefix, expansions] = [edits, prefix, expansions].map(|it| *it as i32);
                let fuzzy = rawdoc! { "maxEdits": edits, "prefixLength": prefix, "maxExpansions": expansions };
                rawdoc! { "text": { "path": path(field), "query": &**word, "fuzzy": fuzzy } }
            }
            Clause::Phrase { field, words, slop } => {
                rawdoc! { "phrase": { "path": path(field), "query": words.join(" "), "slop": *slop } }
            }
            Clause::Wildcard(field, prefix, suffix) => {
                let query = format!("{prefix}*{suffix}");
                rawdoc! { "wildcard": { "path": path(field), "query": query, "allowAnalyzedField": true } }
            }
            Clause::Range(low, width) => {
                rawdoc! { "range": { "path": n, "gt": *low, "lte": low + width } }
            }
            Clause::Tags(tags) => rawdoc! { "in": { "path": tag, "value": strings(tags) } },
            Clause::Exists(field) => rawdoc! { "exists": { "path": path(field) } },
            Clause::Near(origin) => {
                rawdoc! { "near": { "path": n, "origin": *origin, "pivot": 7 } }
            }
            Clause::Boost(inner) => {
                rawdoc! { "compound": { "must": inner.below(prefix), "score": { "boost": { "value": 3 } } } }
            }
            Clause::Compound(clauses, should_min) => {
                let mut body = rawdoc! { "minimumShouldMatch": *should_min as i32 };
                let names = [
                    bson::cstr!("must"),
                    bson::cstr!("filter"),
                    bson::cstr!("should"),
                    bson::cstr!("mustNot"),
                ];
                for (name, clauses) in names.into_iter().zip(clauses).filter(|it| !it.1.is_empty())
                {
                    body.append(
                        name,
                        RawArrayBuf::from_iter(clauses.iter().map(|it| it.below(prefix))),
                    );
                }
                rawdoc! { "compound": body }
            }
        }
    }

    pub fn scores(&self, rows: &[Row]) -> Scores {
        let constant = |test: &dyn Fn(&Row) -> bool| each(rows, |row| test(row).then_some(1.0));
        match self {
            Clause::Text {
                field,
                words,
                needs_all,
            } => {
                let terms = words
                    .iter()
                    .map(|word| term(rows, *field, word, idf(rows, *field, word)));
                sum(terms, if *needs_all { words.len() } else { 1 })
            }
            Clause::AnyField(word) => sum(
                (0..2).map(|field| term(rows, field, word, idf(rows, field, word))),
                1,
            ),
            Clause::Fuzzy {
                field,
                word,
                edits,
                prefix,
                expansions,
            } => {
                let mut similar = similar(rows, *field, word, *edits, *prefix);
                similar.truncate(*expansions);
                let idf = similar
                    .iter()
                    .map(|it| idf(rows, *field, it.1))
                    .fold(f64::MAX, f64::min);
                sum(
                    similar
                        .iter()
                        .map(|(boost, word)| term(rows, *field, word, idf * boost.max(0.0))),
                    1,
                )
            }
            Clause::Phrase {
                field,
                words,
                slop: 0,
            } => {
                let idf = words.iter().map(|word| idf(rows, *field, word)).sum();
                bm25(rows, *field, idf, |text| {
                    text.windows(words.len()).filter(|it| it == words).count()
                })
            }
            Clause::Phrase { field, words, slop } => each(rows, |row| {
                has_phrase(row.words(*field), words, *slop, &[]).then_some(f64::NAN)
            }),
            Clause::Wildcard(field, prefix, suffix) => constant(&|row| {
                row.words(*field).iter().any(|it| {
                    it.strip_prefix(prefix)
                        .is_some_and(|it| it.ends_with(suffix))
                })
            }),
            Clause::Range(low, width) => constant(&|row| {
                row.numbers
                    .iter()
                    .any(|it| (low + 1..=low + width).contains(it))
            }),
            Clause::Tags(tags) => constant(&|row| row.tags.iter().any(|it| tags.contains(it))),
            Clause::Exists(field) => constant(&|row| row.texts[*field].is_some()),
            Clause::Near(origin) => each(rows, |row| {
                Some(7.0 / f64::from(7 + row.numbers.iter().map(|it| it.abs_diff(*origin)).min()?))
            }),
            Clause::Embedded(inner, levels, aggregate) => embedded(rows, inner, *levels, aggregate),
            Clause::Boost(inner) => inner
                .scores(rows)
                .into_iter()
                .map(|(row, score)| (row, score * 3.0))
                .collect(),
            Clause::Compound(clauses, should_min) => compound(rows, clauses, *should_min),
        }
    }
}

fn embedded(rows: &[Row], inner: &Clause, levels: usize, aggregate: &str) -> Scores {
    let (mut parents, mut children) = (Vec::new(), Vec::new());
    for (at, row) in rows.iter().enumerate() {
        children.extend(row.descendants(levels));
        parents.resize(children.len(), at);
    }
    let mut groups = BTreeMap::<usize, Vec<f64>>::new();
    for (child, score) in inner.scores(&children) {
        groups.entry(parents[child]).or_default().push(score);
    }
    let combine = |scores: Vec<f64>| match (aggregate, scores.iter().sum::<f64>()) {
        (_, sum) if sum.is_nan() => sum,
        ("maximum", _) => scores.into_iter().fold(0.0, f64::max),
        ("minimum", sum) => scores.into_iter().fold(sum, f64::min),
        ("mean", sum) => sum / scores.len() as f64,
        (_, sum) => sum,
    };
    groups
        .into_iter()
        .map(|(row, scores)| (row, combine(scores)))
        .collect()
}

fn compound(rows: &[Row], clauses: &[Vec<Clause>; 4], should_min: usize) -> Scores {
    let [must, filter, should, must_not] = clauses
        .each_ref()
        .map(|it| Vec::from_iter(it.iter().map(|it| it.scores(rows))));
    let only_should = must.is_empty() && filter.is_empty() && !should.is_empty();
    let matching = (0..rows.len()).filter(|row| {
        let count = |clauses: &[Scores]| clauses.iter().filter(|it| it.contains_key(row)).count();
        count(&must) + count(&filter) == must.len() + filter.len()
            && count(&must_not) == 0
            && count(&should) >= should_min.max(only_should.into())
    });
    matching
        .map(|row| {
            (
                row,
                must.iter()
                    .chain(&should)
                    .filter_map(|it| it.get(&row))
                    .sum(),
            )
        })
        .collect()
}

fn each(rows: &[Row], score: impl Fn(&Row) -> Option<f64>) -> Scores {
    rows.iter()
        .enumerate()
        .filter_map(|(at, row)| Some((at, score(row)?)))
        .collect()
}

fn sum(clauses: impl Iterator<Item = Scores>, count_min: usize) -> Scores {
    let mut all = BTreeMap::<usize, Vec<f64>>::new();
    clauses
        .flatten()
        .for_each(|(row, score)| all.entry(row).or_default().push(score));
    all.into_iter()
        .filter(|it| it.1.len() >= count_min)
        .map(|(row, scores)| (row, scores.iter().sum()))
        .collect()
}

fn with_field(rows: &[Row], field: usize) -> f64 {
    rows.iter()
        .filter(|row| !row.words(field).is_empty())
        .count() as f64
}

fn idf(rows: &[Row], field: usize, word: &String) -> f64 {
    let with_word = rows
        .iter()
        .filter(|row| row.words(field).contains(word))
        .count() as f64;
    (1.0 + (with_field(rows, field) - with_word + 0.5) / (with_word + 0.5)).ln()
}

fn term(rows: &[Row], field: usize, word: &String, weight: f64) -> Scores {
    bm25(rows, field, weight, |text| {
        text.iter().filter(|it| *it == word).count()
    })
}

fn bm25(rows: &[Row], field: usize, weight: f64, frequency: impl Fn(&[String]) -> usize) -> Scores {
    let average = rows.iter().map(|row| row.words(field).len()).sum::<usize>() as f64
        / with_field(rows, field);
    each(rows, |row| {
        // Model the one-byte length encoding: the excess over 24 keeps four significant bits.
        let length = row.words(field).len();
        let excess = length.saturating_sub(24);
        let length = (length - excess % (1 << ((excess | 8).ilog2() - 3))) as f64;
        let frequency = frequency(row.words(field)) as f64;
        (frequency > 0.0)
            .then(|| weight * frequency / (frequency + 1.2 * (0.25 + 0.75 * length / average)))
    })
}

/// Whether the phrase occurs within `slop`, by backtracking. `chosen` holds the positions already
/// assigned to the first words.
fn has_phrase(text: &[String], words: &[String], slop: i32, chosen: &[usize]) -> bool {
    let starts = || {
        chosen
            .iter()
            .enumerate()
            .map(|(slot, at)| *at as i32 - slot as i32)
    };
    if starts().max().unwrap_or(0) - starts().min().unwrap_or(0) > slop {
        return false;
    }
    words.get(chosen.len()).is_none_or(|word| {
        let mut free = (0..text.len()).filter(|at| text[*at] == *word && !chosen.contains(at));
        free.any(|at| has_phrase(text, words, slop, &[chosen, &[at]].concat()))
    })
}

fn similar<'a>(
    rows: &'a [Row],
    field: usize,
    word: &str,
    edits: usize,
    prefix: usize,
) -> Vec<(f64, &'a String)> {
    let word: Vec<char> = word.chars().collect();
    let terms: BTreeSet<_> = rows.iter().flat_map(|row| row.words(field)).collect();
    let boosted = terms.into_iter().filter_map(|term| {
        let chars: Vec<char> = term.chars().collect();
        let rest = chars.strip_prefix(&word[..prefix])?;
        let distance = (0..=edits).find(|edits| is_within(rest, &word[prefix..], *edits))?;
        Some((
            1.0 - distance as f64 / chars.len().min(word.len()) as f64,
            term,
        ))
    });
    let mut boosted: Vec<_> = boosted.collect();
    boosted.sort_by(|a, b| b.0.total_cmp(&a.0));
    boosted
}

fn is_within(a: &[char], b: &[char], edits: usize) -> bool {
    match (a, b) {
        ([], rest) | (rest, []) => rest.len() <= edits,
        ([x, a @ ..], [y, b @ ..]) if x == y => is_within(a, b, edits),
        _ if edits == 0 => false,
        ([x, y, c @ ..], [z, w, d @ ..]) if (x, y) == (w, z) && is_within(c, d, edits - 1) => true,
        _ => [(1, 0), (0, 1), (1, 1)]
            .iter()
            .any(|(i, j)| is_within(&a[*i..], &b[*j..], edits - 1)),
    }
}
