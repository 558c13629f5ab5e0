//! Measures the size, build time, recall@10 and search time of an index, in CPU time of one thread.
//!
//! ```text
//! recall BASE QUERIES DIMENSIONS [cosine|dotProduct|euclidean [CANDIDATES,... [FORM,...]]]
//! ```
//!
//! | Form | Index |
//! |---|---|
//! | `scalar` (the default), `binary` | a graph with int8 codes, or with one-bit codes from 1,000 vectors on |
//! | `shrunk` | the graph of the form before, after `Index::shrink` |
//! | `segments` | four segments in memory |
//! | `files` | those segments in files beside `BASE`, with a cache of a tenth of their size |
//!
//! The inputs hold little-endian float32 vectors without a header. For each form, the output has one
//! JSON line for the build and one per candidate count. Search times include rescoring, from
//! documents in memory.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::sync::Arc;

use bson::raw::RawDocumentBuf;
use bson::spec::BinarySubtype;
use bson::{Binary, rawdoc};
use rustix::time::{ClockId, clock_gettime};
use search_segments::{Builder, Cache, Part, ReadAt, Segment};
use vector_search::{BoundQuery, Definition, Index, Query};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const USAGE: &str =
    "usage: recall BASE QUERIES DIMENSIONS [SIMILARITY [CANDIDATES,... [FORM,...]]]";
const LIMIT: usize = 10;
const SEGMENTS: usize = 4;

enum Form {
    Graph(Index),
    Segments(Vec<Part>),
}

/// Only one thread reads it.
struct SegmentFile(File);

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [base, queries, dimensions, rest @ ..] = &arguments[..] else {
        return Err(USAGE.into());
    };
    let optional = |at: usize, default| rest.get(at).map_or(default, String::as_str);
    let dimensions: usize = dimensions.parse()?;
    let define = |quantization: &str| {
        let field = rawdoc! {
            "type": "vector", "path": "v", "numDimensions": dimensions as i32,
            "similarity": optional(0, "cosine"), "quantization": quantization,
        };
        Definition::parse(&rawdoc! { "fields": [field] }).map(Arc::new)
    };
    let mut definition = define("scalar")?;
    let (vectors, queries) = (read(base, dimensions)?, read(queries, dimensions)?);
    let documents = Vec::from_iter(vectors.into_iter().map(|it| rawdoc! { "v": it }));
    let exact = bind(&queries, &definition, LIMIT as i32)?;
    let exact = Vec::from_iter(exact.iter().map(|it| best_scores(it, &documents)));

    let mut previous = None;
    for name in optional(2, "scalar").split(',') {
        let start = cpu_seconds();
        let form = match (name, previous) {
            ("scalar" | "binary", _) => {
                definition = define(name)?;
                let mut index = Index::new(definition.clone());
                for (number, document) in (1..).zip(&documents) {
                    index.insert(index.prepare(document));
                    if number == 1_000 && index.requests_shrinking() {
                        index.shrink(&|| false);
                    }
                }
                Form::Graph(index)
            }
            ("shrunk", Some(Form::Graph(mut index))) => {
                index.shrink(&|| false);
                Form::Graph(index)
            }
            ("segments", _) => Form::segments(&definition, &documents, None)?,
            ("files", _) => Form::segments(&definition, &documents, Some(base))?,
            _ => return Err(USAGE.into()),
        };
        let (seconds, bytes) = (cpu_seconds() - start, form.bytes() / documents.len());
        println!(
            r#"{{"form": "{name}", "build_cpu_seconds": {seconds:.3}, "bytes_per_vector": {bytes}}}"#
        );
        for candidates in optional(1, "20,50,100,200,400").split(',') {
            let queries = bind(&queries, &definition, candidates.parse()?)?;
            let figures = form.measure(&documents, &queries, &exact);
            println!(r#"{{"candidates": {candidates}, {figures}}}"#);
        }
        previous = Some(form);
    }
    Ok(())
}

impl Form {
    fn segments(
        definition: &Definition,
        documents: &[RawDocumentBuf],
        beside: Option<&str>,
    ) -> Result<Form> {
        let mut encoded = Vec::new();
        for documents in documents.chunks(documents.len().div_ceil(SEGMENTS)) {
            let (mut builder, mut bytes) = (Builder::default(), Vec::new());
            for (document, key) in documents.iter().zip(0_u32..) {
                definition.add_fields(&mut builder, document);
                builder.end_document(&key.to_be_bytes(), 0);
            }
            builder.finish(&mut bytes)?;
            encoded.push(bytes);
        }
        let cache = Cache::new(encoded.iter().map(|it| it.len() as u64 / 10).sum());
        let open = |bytes: Vec<u8>| {
            let Some(path) = beside.map(|it| format!("{it}.segment")) else {
                return Segment::in_memory(bytes);
            };
            fs::write(&path, &bytes)?;
            let file = SegmentFile(File::open(&path)?);
            fs::remove_file(path)?;
            Segment::on_disk(Arc::new(file), bytes.len() as u64, &cache)
        };
        let parts = encoded.into_iter().map(|it| open(it).map(Part::new));
        Ok(Form::Segments(parts.collect::<io::Result<_>>()?))
    }

    fn bytes(&self) -> usize {
        match self {
            Form::Graph(index) => index.memory_bytes(),
            Form::Segments(parts) => parts.iter().map(|it| it.segment().bytes() as usize).sum(),
        }
    }

    fn candidates(&self, query: &BoundQuery) -> Vec<u32> {
        match self {
            Form::Graph(index) => query.candidates(index, &[]),
            Form::Segments(parts) => (query.candidates_in(parts, &|| false).into_iter())
                .map(|(part, number)| part as u32 * parts[0].documents() + number)
                .collect(),
        }
    }

    fn measure(
        &self,
        documents: &[RawDocumentBuf],
        queries: &[BoundQuery],
        exact: &[Vec<f32>],
    ) -> String {
        let (start, mut hits, mut rescored) = (cpu_seconds(), 0, 0);
        for (query, exact) in queries.iter().zip(exact) {
            let numbers = self.candidates(query);
            let found = best_scores(query, numbers.iter().map(|it| &documents[*it as usize]));
            // Compare scores rather than numbers, so that any of several tied documents is a hit.
            hits += found.iter().filter(|it| Some(*it) >= exact.last()).count();
            rescored += numbers.len();
        }
        let microseconds = (cpu_seconds() - start) * 1e6 / queries.len() as f64;
        let recall = hits as f64 / exact.iter().map(Vec::len).sum::<usize>() as f64;
        let rescored = rescored / queries.len();
        format!(
            r#""recall_at_10": {recall:.4}, "rescored": {rescored}, "query_cpu_microseconds": {microseconds:.1}"#
        )
    }
}

impl ReadAt for SegmentFile {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        (&self.0).seek(SeekFrom::Start(offset))?;
        (&self.0).read_exact(buffer)
    }
}

fn bind(
    vectors: &[Binary],
    definition: &Arc<Definition>,
    candidates: i32,
) -> Result<Vec<BoundQuery>> {
    let bind = |vector: &Binary| {
        let specification = rawdoc! {
            "index": "i", "path": "v", "queryVector": vector.clone(),
            "numCandidates": candidates, "limit": LIMIT as i32,
        };
        Ok(Query::parse(&specification)?.bind(definition)?)
    };
    vectors.iter().map(bind).collect()
}

fn best_scores<'d>(
    query: &BoundQuery,
    documents: impl IntoIterator<Item = &'d RawDocumentBuf>,
) -> Vec<f32> {
    let mut scores = Vec::from_iter(documents.into_iter().filter_map(|it| query.score(it)));
    scores.sort_unstable_by(|a, b| b.total_cmp(a));
    scores[..LIMIT.min(scores.len())].to_vec()
}

fn read(path: &str, dimensions: usize) -> Result<Vec<Binary>> {
    const FLOAT32_HEADER: &[u8] = &[0x27, 0];
    let bytes = fs::read(path).map_err(|error| format!("{path}: {error}"))?;
    if bytes.is_empty() || !bytes.len().is_multiple_of(4 * dimensions) {
        return Err(format!("{path} does not hold vectors of {dimensions} dimensions").into());
    }
    let vector = |elements| Binary {
        subtype: BinarySubtype::Vector,
        bytes: [FLOAT32_HEADER, elements].concat(),
    };
    Ok(bytes.chunks(4 * dimensions).map(vector).collect())
}

fn cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
