//! Compares analyzers with the tokens that `testing/end_to_end/analyzers` records from Lucene.
//!
//! A recorded line has a label, a text and its tokens, separated by tabs. A token is
//! `POSITION START-END TERM`, with offsets in UTF-16 code units.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use text_analysis::{
    Analyzer, CharFilter, Delimiters, Edit, Filter, GramSizes, Pattern, Stemmer, Tokenizer, WordSet,
};

pub const SAMPLE: &str = include_str!("lucene.tsv");
const PERCENT_MIN: f64 = 99.0;

#[test]
fn the_recorded_sample_has_lucenes_terms_positions_and_offsets() {
    let lines = SAMPLE.lines().map(|line| Line::new(line, None));
    let differences: Vec<_> = lines.filter_map(|line| line.difference()).collect();
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
#[ignore = "needs the recordings in LUCENE_RECORDED; .ci/release runs it"]
fn queries_have_lucenes_hits() {
    let files = std::fs::read_dir(std::env::var("LUCENE_RECORDED").unwrap()).unwrap();
    let mut failed = Vec::new();
    for path in files
        .map(|file| file.unwrap().path())
        .collect::<BTreeSet<_>>()
    {
        let name = path.file_name().unwrap().to_str().unwrap();
        let (analyzer, recorded) = (analyzer(name), std::fs::read_to_string(&path).unwrap());
        let lines = recorded
            .lines()
            .map(|line| Line::new(line, Some(&analyzer)));
        let (queries, documents): (Vec<_>, Vec<_>) = lines.partition(|it| it.label == "query");
        let (ours, lucenes) = (
            hits(&documents, &queries, |it| &it.ours),
            hits(&documents, &queries, |it| &it.lucenes),
        );
        let same_hits = percent(ours.zip(lucenes).map(|(ours, lucenes)| ours == lucenes));
        let same_tokens = percent(documents.iter().map(|it| it.ours == it.lucenes));
        println!(
            "{name:22} {same_hits:6.2}% of {:5} queries, {same_tokens:6.2}% of {} texts",
            queries.len(),
            documents.len()
        );
        for line in queries
            .iter()
            .chain(&documents)
            .filter_map(Line::difference)
            .take(3)
        {
            println!("    {line}");
        }
        if same_hits < PERCENT_MIN {
            failed.push(name.to_owned());
        }
    }
    assert!(failed.is_empty(), "below {PERCENT_MIN}%: {failed:?}");
}

/// The counterpart of an analyzer in `Oracle.java`.
pub fn analyzer(name: &str) -> Analyzer {
    let spaces = || Tokenizer::Whitespace(255);
    let filters = |filters| Analyzer::custom(vec![], spaces(), filters);
    let tokenizer = |tokenizer| Analyzer::custom(vec![], tokenizer, vec![]);
    if let Some(stemmer) = name.strip_prefix("snowball.").and_then(Stemmer::snowball) {
        let edits = [Edit::Lowercase, Edit::Stem(stemmer)];
        return Analyzer::custom(
            vec![],
            Tokenizer::Standard(255),
            edits.map(Filter::Edit).into(),
        );
    }
    match name {
        "htmlStrip" => Analyzer::custom(
            vec![CharFilter::HtmlStrip(WordSet::new([""; 0], true))],
            Tokenizer::Standard(255),
            vec![],
        ),
        "icuNormalize" => Analyzer::custom(vec![CharFilter::IcuNormalize], spaces(), vec![]),
        "uaxUrlEmail" => tokenizer(Tokenizer::UrlEmail(255)),
        "regexSplit" => tokenizer(Tokenizer::RegexSplit(
            Pattern::new(r"\W+|(?<=\p{Lower})(?=\p{Upper})").unwrap(),
        )),
        "asciiFolding" => filters(vec![Filter::AsciiFolding {
            keeps_original: true,
        }]),
        "daitchMokotoffSoundex" => filters(vec![Filter::Soundex {
            keeps_original: true,
        }]),
        "edgeGram" => filters(vec![Filter::Grams {
            sizes: GramSizes {
                chars_min: 3,
                chars_max: 4,
                is_edge: true,
            },
            keeps_original: true,
        }]),
        "shingle" => filters(vec![
            Filter::Edit(Edit::Length(3..=255)),
            Filter::Shingle(2..=3),
        ]),
        "wordDelimiterGraph" => filters(vec![Filter::WordDelimiter(Delimiters::default())]),
        "concatenate" => filters(vec![Filter::WordDelimiter(Delimiters {
            joins_words: true,
            joins_numbers: true,
            joins_all: true,
            keeps_original: true,
            ..Delimiters::default()
        })]),
        _ => Analyzer::named(name).unwrap(),
    }
}

struct Line<'a> {
    label: &'a str,
    text: &'a str,
    ours: Vec<String>,
    lucenes: Vec<String>,
}

impl<'a> Line<'a> {
    /// Without `given`, the label names the analyzer.
    fn new(line: &'a str, given: Option<&Analyzer>) -> Line<'a> {
        let mut fields = line.split('\t');
        let (label, text) = (fields.next().unwrap(), fields.next().unwrap());
        let mut offsets = vec![0; text.len() + 1];
        for (at, c) in text.char_indices() {
            offsets[at + c.len_utf8()] = offsets[at] + c.len_utf16();
        }
        let mut ours = Vec::new();
        given
            .cloned()
            .unwrap_or_else(|| analyzer(label))
            .analyze(text, &mut |token| {
                let (start, end) = (offsets[token.source.start], offsets[token.source.end]);
                ours.push(format!("{} {start}-{end} {}", token.position, token.term));
                ControlFlow::Continue(())
            });
        Line {
            label,
            text,
            ours,
            lucenes: fields.map(str::to_owned).collect(),
        }
    }

    fn difference(&self) -> Option<String> {
        let same = self
            .ours
            .iter()
            .zip(&self.lucenes)
            .take_while(|(a, b)| a == b)
            .count();
        let [ours, lucenes] =
            [&self.ours, &self.lucenes].map(|it| it[same..it.len().min(same + 2)].join(", "));
        (ours != lucenes).then(|| {
            format!(
                "[{ours}] instead of [{lucenes}] in {}: {:.60}",
                self.label, self.text
            )
        })
    }
}

/// For each query, the documents that have any of its terms.
fn hits<'a>(
    documents: &'a [Line<'a>],
    queries: &'a [Line<'a>],
    tokens: fn(&'a Line<'a>) -> &'a [String],
) -> impl Iterator<Item = Vec<bool>> {
    let terms = move |line| {
        tokens(line)
            .iter()
            .map(|it| it.splitn(3, ' ').nth(2).unwrap())
    };
    let mut index = BTreeMap::<_, Vec<_>>::new();
    for (number, document) in documents.iter().enumerate() {
        terms(document).for_each(|term| index.entry(term).or_default().push(number));
    }
    queries.iter().map(move |query| {
        let mut hits = vec![false; documents.len()];
        for number in terms(query).filter_map(|term| index.get(term)).flatten() {
            hits[*number] = true;
        }
        hits
    })
}

fn percent(outcomes: impl Iterator<Item = bool>) -> f64 {
    let outcomes: Vec<_> = outcomes.collect();
    100.0 * outcomes.iter().filter(|it| **it).count() as f64 / outcomes.len().max(1) as f64
}
