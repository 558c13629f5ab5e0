//! Seeded comparisons with a model, through files, removals and merges, and corrupt files.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use splitmix::Random;

use crate::postings::encode_length;
use crate::*;

#[derive(Clone)]
struct Row {
    key: Vec<u8>,
    children: u32,
    words: Vec<String>,
    values: Vec<Vec<u8>>,
}

/// For each term, the row, norm and positions of each posting.
type Inverted = BTreeMap<Vec<u8>, Vec<(u32, u8, Vec<u32>)>>;

impl ReadAt for Vec<u8> {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        io::Read::read_exact(&mut &self[offset as usize..], buffer)
    }
}

fn rows(random: &mut Random, count: usize, shape: usize) -> Vec<Row> {
    let row = |at: usize| {
        let words = (0..random.index(9)).map(|_| match random.index(300) {
            0 => format!("{}{}", random.index(99), "long".repeat(count / 9)),
            spread => format!("w{}", random.index(1 << (spread % 13))),
        });
        let mut words: Vec<_> = words.collect();
        // These positions end a chunk within a pack.
        words.resize(
            words.len() + usize::from(at == 5_000) * 140_000,
            "w0".into(),
        );
        let values = (0..[1, 1, 1, random.index(4)][shape]).map(|_| match shape {
            0 => (at as u64).to_be_bytes().to_vec(),
            1 => vec![0; random.index(20)],
            _ => random.index(3_000).to_string().into_bytes(),
        });
        Row {
            values: values.collect(),
            key: random.next().to_string().into_bytes(),
            children: u32::from(shape == 3) * random.index(3) as u32,
            words,
        }
    };
    (0..count).map(row).collect()
}

fn builder(rows: &[Row]) -> Builder {
    let mut builder = Builder::default();
    for row in rows {
        (0..row.children).for_each(|_| builder.end_child());
        let text = builder.field("text", Layout::Terms(Detail::Positions));
        for (word, at) in row.words.iter().zip(0..) {
            builder.add_term(text, word.as_bytes(), at * 50);
        }
        for value in &row.values {
            let field = builder.field("value", Layout::Values);
            builder.add_value(field, value);
        }
        builder.end_document(&row.key, row.words.len() as u64);
    }
    builder
}

fn built(rows: &[Row]) -> Vec<u8> {
    let mut bytes = Vec::new();
    builder(rows).finish(&mut bytes).unwrap();
    bytes
}

fn on_disk(bytes: Vec<u8>, cache: &Arc<Cache>) -> io::Result<Part> {
    let len = bytes.len() as u64;
    Segment::on_disk(Arc::new(bytes), len, cache).map(Part::new)
}

fn inverted(field: Field<'_>) -> Inverted {
    let (mut all, mut terms) = (Inverted::new(), field.terms_from(b""));
    while let Some(term) = terms.term() {
        let list = all.entry(term.to_vec()).or_default();
        let (mut cursor, mut next) = (terms.postings().cursor(), 0);
        while let Some(number) = cursor.seek(next) {
            let mut positions = Vec::new();
            cursor.read_positions(&mut positions);
            list.push((number, cursor.details().1, positions));
            next = number + 1;
        }
        terms.advance();
    }
    all
}

fn selected(field: Field<'_>, rows: std::ops::Range<u32>, ranges: &[ValueRange]) -> Vec<u32> {
    let (mut found, poll) = (Vec::new(), |_| Ok::<_, Infallible>(()));
    assert!(field.column().estimate(rows.clone(), ranges) <= rows.len());
    let Ok(()) = (field.column()).select(rows, ranges, poll, |it| found.push(it));
    found
}

fn check(random: &mut Random, part: &Part, rows: &[Row]) {
    let segment = part.segment();
    let [text, value] = ["text", "value"].map(|name| segment.field(name).unwrap());
    let (mut expected, mut numbers, mut start) = (Inverted::new(), Vec::new(), 0);
    let (mut keys, mut values) = (segment.keys(), value.column());
    for row in rows {
        let (number, document) = (start + row.children, part.find(&row.key).unwrap());
        assert_eq!(document.rows, start..number + 1);
        assert_eq!(document.fingerprint, row.words.len() as u64);
        assert_eq!(keys.next_row(start), Some(number));
        assert!(keys.values_of(number).eq([&row.key]));
        assert!(
            values
                .values_of(number)
                .eq(BTreeSet::from_iter(&row.values))
        );
        for (word, at) in row.words.iter().zip(0..) {
            let list = expected.entry(word.clone().into_bytes()).or_default();
            if list.last().is_none_or(|it| it.0 != number) {
                list.push((number, encode_length(row.words.len() as u32), Vec::new()));
            }
            list.last_mut().unwrap().2.push(at * 50);
        }
        numbers.push(number);
        start = number + 1;
    }
    assert!(inverted(text) == expected);
    let mut terms = text.terms_from(b"");
    for _ in 0..40 {
        let spread = 1 << random.index(13);
        let sought = format!("w{}", random.index(spread)).into_bytes();
        terms.seek(&sought);
        let entry = expected.range(sought..).next();
        assert_eq!(terms.term(), entry.map(|it| &it.0[..]));
        if let Some((_, list)) = entry {
            let (mut cursor, mut positions) = (terms.postings().cursor(), Vec::new());
            for posting in list.iter().step_by(1 + random.index(list.len())) {
                assert_eq!(cursor.seek(posting.0), Some(posting.0));
                cursor.read_positions(&mut positions);
                assert!(positions == posting.2);
            }
        }
        let bounds = (0..random.index(7)).flat_map(|_| &rows[random.index(rows.len())].values);
        let bounds = Vec::from_iter(BTreeSet::from_iter(bounds.cloned()));
        let ranges = Vec::from_iter(bounds.chunks(2).map(|pair| ValueRange {
            start: pair[0].clone(),
            end: pair.get(1).cloned(),
        }));
        let first = random.below(start.into()) as u32;
        let window = first..first + random.below(start.into()) as u32;
        let matching = rows.iter().zip(&numbers).filter(|(row, number)| {
            let is_selected = |value: &Vec<u8>| ranges.iter().any(|it| it.contains(value));
            window.contains(number) && row.values.iter().any(is_selected)
        });
        let matching = Vec::from_iter(matching.map(|it| *it.1));
        assert_eq!(selected(value, window, &ranges), matching);
    }
    assert_eq!(segment.fault(), None);
}

#[test]
fn segments_equal_the_model_through_removals_and_merges() {
    for shape in 0..4 {
        let (random, cache) = (&mut Random::new(shape as u64), Cache::new(256 << 10));
        let (mut parts, mut kept) = (Vec::new(), Vec::new());
        for count in [5, 128, 9_000, 700] {
            let mut rows = rows(random, count, shape);
            let mut part = on_disk(built(&rows), &cache).unwrap();
            check(random, &part, &rows);
            let mut versions = Vec::new();
            for rarity in [500, 5] {
                for row in rows.extract_if(.., |_| random.chance(1, rarity)) {
                    part.remove(&part.find(&row.key).unwrap());
                }
                versions.push((part.clone(), rows.clone()));
            }
            for (part, rows) in versions.iter().cycle().take(3) {
                let text = part.segment().field("text").unwrap();
                let lengths = rows.iter().map(|it| it.words.len() as u64);
                let documents = lengths.clone().filter(|it| *it > 0).count() as u64;
                let terms = lengths.sum();
                assert_eq!(part.totals(&text), Totals { documents, terms });
                let count = text.postings(b"w0").map_or(0, |it| part.count(&it));
                let with_word = rows.iter().filter(|it| it.words.contains(&"w0".into()));
                assert_eq!(count as usize, with_word.count());
            }
            parts.push(part);
            kept.extend(rows);
        }
        let mut bytes = Vec::new();
        merge(&parts, &mut bytes, &mut || false).unwrap();
        assert!(merge(&parts, &mut io::sink(), &mut || true).is_err());
        assert!(merge(&parts, &mut &mut [0; 9_000][..], &mut || false).is_err());
        let mut merged = Part::new(Segment::in_memory(bytes.clone()).unwrap());
        check(random, &merged, &kept);

        let (mut later, key) = (parts[3].clone(), &kept.last().unwrap().key);
        later.remove(&later.find(key).unwrap());
        merged.repeat_removals(&parts[3], &later);
        let restore = |it: &Part| Part::restore(Segment::in_memory(bytes.clone())?, &it.removals());
        assert!(restore(&later).is_err());
        let restored = restore(&merged).unwrap();
        assert_eq!(restored.find(key), None);
        assert_eq!(restored.documents() as usize, kept.len() - 1);
        assert!((1..=256 << 10).contains(&cache.bytes()));
        drop((parts, later));
        cache.evict_closed_files();
        assert_eq!(cache.bytes(), 0);
    }
}

#[test]
fn impacts_bound_every_posting_of_their_pack() {
    let segment = Segment::in_memory(built(&rows(&mut Random::new(5), 4_000, 0))).unwrap();
    let postings = segment.field("text").unwrap().postings(b"w0").unwrap();
    let (mut cursor, impacts) = (postings.cursor(), std::cell::Cell::new(None));
    let mut packs = 0;
    while cursor.next_pack(0..u32::MAX, |it| impacts.replace(Some(it)).is_none())
        && let Some(impacts) = impacts.take()
    {
        let [_, frequencies, norms] = cursor.pack();
        for (frequency, norm) in frequencies.iter().zip(norms) {
            assert!((impacts.iter()).any(|it| it.0 >= *frequency && u32::from(it.1) <= *norm));
        }
        packs += 1;
    }
    assert_eq!(packs, postings.count() as usize / PACK);
}

#[test]
fn corruption_is_detected_in_files_and_causes_no_panic_without_checksums() {
    let (random, cache) = (&mut Random::new(6), Cache::new(1 << 20));
    let rows = rows(random, 330, 3);
    let bytes = built(&rows);
    let copy = |part: Part| merge(&[part], &mut io::sink(), &mut || false);
    for _ in 0..400 {
        let mut corrupt = bytes.clone();
        corrupt[random.index(bytes.len())] ^= 1 << random.index(8);
        assert!(on_disk(corrupt.clone(), &cache).and_then(copy).is_err());
        assert!(on_disk(bytes[..random.index(bytes.len())].to_vec(), &cache).is_err());
        (0..40).for_each(|_| corrupt[random.index(bytes.len())] = random.next() as u8);
        let Ok(mut part) = Segment::in_memory(corrupt).map(Part::new) else {
            continue;
        };
        if let Some(document) = part.find(&rows[7].key) {
            part.remove(&document);
        }
        let segment = part.segment();
        for field in ["text", "value"].iter().filter_map(|it| segment.field(it)) {
            part.totals(&field);
            assert!((inverted(field).values().flatten()).all(|it| it.0 < segment.rows()));
            assert!(selected(field, 0..segment.rows(), &[ValueRange::ALL]).is_sorted());
        }
        drop(copy(part));
    }
}

#[test]
fn a_builder_knows_its_memory_and_a_merge_needs_little() {
    let (random, cache) = (&mut Random::new(7), Cache::new(0));
    let sets = Vec::from_iter((0..12).map(|_| rows(random, 4_000, 2)));
    let mut estimate = 0;
    let measured = allocation_counter::measure(|| {
        let builder = builder(&sets[0]);
        estimate = builder.memory_bytes();
        builder.finish(&mut io::sink()).unwrap();
    });
    let ratio = measured.bytes_max as f64 / estimate as f64;
    assert!((0.6..1.4).contains(&ratio), "{ratio}");
    let halves = sets.chunks(6).map(|it| it.concat());
    let parts = Vec::from_iter(halves.map(|it| on_disk(built(&it), &cache).unwrap()));
    let measured =
        allocation_counter::measure(|| merge(&parts, &mut io::sink(), &mut || false).unwrap());
    let bytes: u64 = parts.iter().map(|it| it.segment().bytes()).sum();
    assert!(measured.bytes_max < bytes / 8, "{measured:?} for {bytes}");
}
