//! Seeded tests against the model, and of the independence of results from an index's history.

use std::cell::Cell;
use std::collections::BTreeMap;

use bson::{RawDocument, RawDocumentBuf, cstr, rawdoc};
use search_segments::{Part, Segment, merge};
use splitmix::Random;
use text_search::Wanted;

use crate::fixture::{EVERYTHING, Fixture, key, part, search_all};
use crate::model::{Clause, Row, definition};

fn rows(random: &mut Random, seed: u64) -> Vec<Row> {
    let count = [3, 40, 260][seed as usize % 3];
    (0..count).map(|id| Row::random(random, id)).collect()
}

fn fixture(rows: &[Row]) -> Fixture {
    Fixture::new(&definition(), rows.iter().map(Row::document))
}

#[test]
fn matches_and_scores_equal_the_model() {
    let mut matches = 0;
    for seed in 0..6 {
        let random = &mut Random::new(seed);
        let rows = rows(random, seed);
        let fixture = fixture(&rows);
        for _ in 0..80 {
            let clause = Clause::random(random, 2);
            let expected = clause.scores(&rows);
            let hits = fixture.search(&clause.specification()).unwrap().hits;
            assert!(hits.is_sorted_by(|a, b| (b.score, a.number) < (a.score, b.number)));
            let found: BTreeMap<_, _> = hits
                .iter()
                .map(|hit| (fixture.position(hit.number), f64::from(hit.score)))
                .collect();
            assert!(found.keys().eq(expected.keys()), "seed {seed}: {clause:?}");
            for (found, expected) in found.values().zip(expected.values()) {
                let is_close = (found - expected).abs() <= 1e-5 * expected;
                assert!(
                    is_close || expected.is_nan(),
                    "seed {seed}: {found} != {expected}: {clause:?}"
                );
            }
            matches += hits.len();
        }
    }
    assert!(matches > 5000, "the queries are too selective to test much");
}

/// Distributes the rows over several segments in random order, mixed with removed documents.
fn scattered(random: &mut Random, rows: &[Row]) -> Vec<Fixture> {
    let (mut groups, mut rows) = (vec![Vec::new(); 1 + random.index(4)], rows.to_vec());
    random.shuffle(&mut rows);
    let rarity = [2, 70][random.index(2)];
    for row in rows {
        let at = random.index(groups.len());
        if random.chance(1, rarity) {
            groups[at].push(Row::random(random, -1 - row.id));
        }
        groups[at].push(row);
    }
    let mut fixtures: Vec<Fixture> = Vec::new();
    for rows in groups {
        let mut next = fixture(&rows);
        (0..rows.len())
            .filter(|it| rows[*it].id < 0)
            .for_each(|it| next.remove(it));
        if let Some(last) = fixtures.pop_if(|_| random.chance(1, 3)) {
            let mut bytes = Vec::new();
            merge(&[next.part, last.part], &mut bytes, &mut || false).unwrap();
            next.part = part(bytes);
            next.documents.extend(last.documents);
            next.documents
                .retain(|it| next.part.find(&key(it)).is_some());
        }
        fixtures.push(next);
    }
    fixtures
}

fn with_facets(operator: RawDocumentBuf) -> RawDocumentBuf {
    rawdoc! { "facet": { "operator": operator, "facets": {
        "tags": { "type": "string", "path": "tag", "numBuckets": 4 },
        "numbers": { "type": "number", "path": "n", "boundaries": [-50, 0, 50.5], "default": "other" },
    } } }
}

fn random_sort(random: &mut Random) -> RawDocumentBuf {
    match random.index(4) {
        0 => rawdoc! { "n": -1 },
        1 => {
            rawdoc! { "tag": { "order": 1, "noData": "highest" }, "score": { "$meta": "searchScore", "order": 1 } }
        }
        _ => rawdoc! { "score": { "$meta": "searchScore" } },
    }
}

/// Runs a search and returns everything about its results that a client can observe.
fn outcome(
    parts: &[Fixture],
    specification: &RawDocument,
    hits: usize,
) -> impl PartialEq + std::fmt::Debug + use<> {
    let wanted = Wanted {
        hits: Some(hits),
        ..EVERYTHING
    };
    let results = search_all(parts, specification, wanted, &|| false).unwrap();
    let hits = results.hits.into_iter().map(|hit| {
        let document = &parts[hit.part].documents[parts[hit.part].position(hit.number)];
        let highlights = results.presenter.highlights(document);
        (
            parts[hit.part].id(hit.number),
            hit.score.to_bits(),
            hit.sequence_token,
            hit.score_details,
            highlights,
        )
    });
    (hits.collect::<Vec<_>>(), results.meta)
}

#[test]
fn results_do_not_depend_on_parts_removals_or_merges() {
    for seed in 100..109 {
        let random = &mut Random::new(seed);
        let rows = rows(random, seed);
        let (plain, scattered) = ([fixture(&rows)], scattered(random, &rows));
        for _ in 0..16 {
            let clause = Clause::random(random, 2);
            let mut specification = with_facets(clause.specification());
            specification.append(cstr!("sort"), random_sort(random));
            let hits = [4, 1000][random.index(2)];
            if hits == 4 {
                specification.append(cstr!("scoreDetails"), true);
                specification.append(cstr!("highlight"), rawdoc! { "path": "t0" });
            }
            assert_eq!(
                outcome(&plain, &specification, hits),
                outcome(&scattered, &specification, hits),
                "seed {seed}: {clause:?}"
            );
        }
    }
}

#[test]
fn pruning_does_not_change_the_top_hits() {
    let random = &mut Random::new(150);
    let rows = Vec::from_iter((0..4_000).map(|id| Row::random(random, id)));
    let (parts, mut collected) = (scattered(random, &rows), [0, 0]);
    for round in 0..240 {
        let clause = match round % 3 {
            0 => Clause::any_words(random),
            _ => Clause::random(random, 2),
        };
        let wanted = Wanted {
            hits: Some(1 + random.index(12)),
            ..EVERYTHING
        };
        let mut hits = |meta| {
            let wanted = Wanted { meta, ..wanted };
            let results = search_all(&parts, &clause.specification(), wanted, &|| false).unwrap();
            collected[usize::from(meta)] += results.collected;
            results.hits
        };
        assert_eq!(hits(true), hits(false), "{clause:?}");
    }
    assert!(collected[0] < collected[1] * 3 / 4, "{collected:?}");
}

#[test]
fn a_filter_changes_no_score() {
    let text = |id: i32| ["a b", "b c c", "d", "a", "c b a"][id as usize % 5];
    let fixture = Fixture::new(
        &definition(),
        (0..5000).map(|id| rawdoc! { "_id": id, "t0": text(id) }),
    );
    let words = rawdoc! { "text": { "path": "t0", "query": "a b c" } };
    let filtered =
        rawdoc! { "compound": { "must": words.clone(), "filter": { "exists": { "path": "t0" } } } };
    let hits = fixture.search(&words).unwrap().hits;
    assert_eq!(hits.len(), 4000);
    assert_eq!(hits, fixture.search(&filtered).unwrap().hits);
}

#[test]
fn pages_are_slices_of_the_whole_result() {
    let random = &mut Random::new(200);
    let fixture = [fixture(&rows(random, 1))];
    for _ in 0..100 {
        let mut specification = Clause::random(random, 1).specification();
        specification.append(cstr!("sort"), random_sort(random));
        let all = fixture[0].search(&specification).unwrap().hits;
        if all.is_empty() {
            continue;
        }
        let at = random.index(all.len());
        let page = |option: &bson::raw::CStr| {
            let mut specification = specification.clone();
            specification.append(option, all[at].sequence_token.clone().unwrap());
            search_all(
                &fixture,
                &specification,
                Wanted {
                    hits: Some(5),
                    ..EVERYTHING
                },
                &|| false,
            )
            .unwrap()
            .hits
        };
        assert!(
            page(cstr!("searchAfter"))
                .iter()
                .eq(all[at + 1..].iter().take(5))
        );
        assert!(
            page(cstr!("searchBefore"))
                .iter()
                .eq(all[..at].iter().rev().take(5))
        );
    }
}

#[test]
fn sorts_and_facets_equal_the_model() {
    let random = &mut Random::new(300);
    let rows = rows(random, 2);
    let fixture = fixture(&rows);
    for _ in 0..20 {
        let clause = Clause::random(random, 1);
        let mut matching: Vec<_> = clause.scores(&rows).keys().map(|at| &rows[*at]).collect();
        let mut specification = with_facets(clause.specification());
        specification.append(cstr!("sort"), rawdoc! { "tag": 1, "n": -1 });
        matching.sort_by_key(|row| {
            (
                row.tags.iter().min(),
                std::cmp::Reverse(row.numbers.iter().max()),
            )
        });
        assert!(
            fixture
                .ids(&specification)
                .into_iter()
                .eq(matching.iter().map(|row| row.id))
        );

        let count =
            |test: &dyn Fn(&Row) -> bool| matching.iter().filter(|row| test(row)).count() as i64;
        let mut tags: Vec<_> = matching
            .iter()
            .flat_map(|row| &row.tags)
            .map(|tag| (-count(&|row| row.tags.contains(tag)), tag))
            .collect();
        tags.sort();
        tags.dedup();
        let tags: bson::RawArrayBuf = tags
            .iter()
            .take(4)
            .map(|(count, tag)| rawdoc! { "_id": &***tag, "count": -count })
            .collect();
        let numbers = |test: fn(&i32) -> bool| count(&|row| row.numbers.iter().any(test));
        let expected = rawdoc! {
            "count": { "lowerBound": matching.len() as i64 },
            "facet": { "tags": { "buckets": tags }, "numbers": { "buckets": [
                { "_id": -50, "count": numbers(|it| (-50..0).contains(it)) },
                { "_id": 0, "count": numbers(|it| (0..=50).contains(it)) },
                { "_id": "other", "count": numbers(|it| it.abs() > 50) },
            ] } },
        };
        assert_eq!(fixture.search(&specification).unwrap().meta, Some(expected));
    }
}

#[test]
fn corruption_that_passes_the_checksums_causes_no_panic() {
    let random = &mut Random::new(400);
    let mut fixtures = [fixture(&rows(random, 2))];
    let (bytes, mut faults) = (fixtures[0].part.segment().resident().unwrap().to_vec(), 0);
    for _ in 0..600 {
        let mut corrupt = bytes.clone();
        for _ in 0..1 << random.index(8) {
            corrupt[random.index(bytes.len())] = random.next() as u8;
        }
        let Ok(segment) = Segment::in_memory(corrupt) else {
            continue;
        };
        fixtures[0].part = Part::new(segment);
        let mut specification = with_facets(Clause::random(random, 2).specification());
        specification.append(cstr!("sort"), random_sort(random));
        let polls = Cell::new(0);
        let stop = || polls.replace(polls.get() + 1) > 50;
        if let Ok(results) = search_all(&fixtures, &specification, EVERYTHING, &stop) {
            assert!((results.hits.iter()).all(|hit| hit.score.is_finite() && hit.score >= 0.0));
        }
        faults += usize::from(fixtures[0].part.segment().fault().is_some());
    }
    assert!((10..500).contains(&faults), "{faults}");
}

#[test]
fn random_patterns_and_query_strings_give_results_or_errors() {
    let random = &mut Random::new(500);
    let fixture = fixture(&rows(random, 0));
    let symbols: Vec<_> = r#"a é t0: * ? \ ( ) [ ] { } " / ~ ^ 2 , - + | < > . @ # : AND NOT TO"#
        .split(' ')
        .chain([" "; 4])
        .collect();
    let mut valid = 0;
    for _ in 0..3000 {
        let query: String = (0..=random.index(6))
            .map(|_| symbols[random.index(symbols.len())])
            .collect();
        for specification in [
            rawdoc! { "queryString": { "defaultPath": "t1", "query": &*query } },
            rawdoc! { "regex": { "path": "t1", "query": &*query, "allowAnalyzedField": true } },
        ] {
            match fixture.search(&specification) {
                Ok(_) => valid += 1,
                Err(error) => assert_eq!(error.kind.code(), 8),
            }
        }
    }
    assert!(valid > 1000);
}

#[test]
fn a_path_with_two_mappings_scores_alike_in_any_order() {
    let definition = rawdoc! { "analyzer": "lucene.french", "mappings": {
        "dynamic": true, "fields": { "a.b": { "type": "string", "indexOptions": "docs" } },
    } };
    let documents = [
        rawdoc! { "_id": 1, "a.b": "blé" },
        rawdoc! { "_id": 2, "a": { "b": "blé blé" } },
    ];
    let reversed = [Fixture::new(&definition, documents.iter().rev().cloned())];
    let forward = [Fixture::new(&definition, documents)];
    let text = rawdoc! { "text": { "path": "a.b", "query": "blé" } };
    assert_eq!(outcome(&forward, &text, 2), outcome(&reversed, &text, 2));
    assert_eq!(forward[0].definition.dotted_name(), Some("a.b"));
    let range = rawdoc! { "queryString": { "defaultPath": "a.b", "query": "[blé TO blé]" } };
    assert_eq!(forward[0].ids(&range), [1, 2]);
    let german = rawdoc! { "analyzer": "lucene.german", "mappings": { "dynamic": true } };
    let german = Fixture::new(
        &german,
        [
            rawdoc! { "_id": 1, "t": "Ball" },
            rawdoc! { "_id": 2, "t": "Zug" },
        ],
    );
    assert_eq!(
        german.ids(&rawdoc! { "queryString": { "defaultPath": "t", "query": "[a TO ö]" } }),
        [1]
    );
}
