//! The work and memory of analysis.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use text_analysis::{
    Analyzer, Budget, CharFilter, Edit, Filter, GramSizes, Grams, Pattern, Replacement, Token,
    Tokenization, Tokenizer,
};

fn ignore(_: Token<'_>) -> ControlFlow<()> {
    ControlFlow::Continue(())
}

fn replace(pattern: &str, template: &str) -> Filter {
    Filter::Replace(Replacement::new(Pattern::new(pattern).unwrap(), template, true).unwrap())
}

fn all_grams() -> Filter {
    Filter::Grams {
        sizes: GramSizes {
            chars_min: 1,
            chars_max: 50,
            is_edge: false,
        },
        keeps_original: false,
    }
}

#[test]
fn common_analyzers_do_not_allocate_for_each_token() {
    let text = "The Café's relational meetings, (running) 3.14 times. ".repeat(200);
    for name in ["lucene.standard", "lucene.english", "lucene.french"] {
        let grams = Grams {
            analyzer: Analyzer::named(name).unwrap(),
            tokenization: Tokenization::LeftEdge,
            chars_min: 2,
            chars_max: 15,
            folds_diacritics: true,
        };
        grams.analyze(&text, &mut ignore);
        let allocations = allocation_counter::measure(|| grams.analyze(&text, &mut ignore));
        assert!(allocations.count_total < 8, "{name}: {allocations:?}");
    }
}

#[test]
fn explosive_chains_stop_at_the_budget_in_little_memory() {
    let many = |filter: fn() -> Filter| (0..31).map(|_| filter()).collect::<Vec<_>>();
    let longer = || CharFilter::Mapping(BTreeMap::from([("a".into(), "a".repeat(99))]).into());
    let text = ("a".repeat(40) + " ").repeat(3);
    for (char_filters, mut filters) in [
        (vec![], many(all_grams)),
        (vec![], many(|| Filter::KeywordRepeat)),
        (vec![], many(|| Filter::Shingle(2..=32))),
        (vec![], many(|| replace(".", "$0$0"))),
        (vec![], vec![replace("(a+)+b", "")]),
        ((0..8).map(|_| longer()).collect(), vec![]),
    ] {
        // No token reaches the sink, so only the budget can stop the analysis.
        filters.push(Filter::Edit(Edit::Length(0..=0)));
        let analyzer = Analyzer::custom(char_filters, Tokenizer::Whitespace(255), filters);
        let budget = Budget::default();
        let memory =
            allocation_counter::measure(|| analyzer.analyze_within(&text, &budget, &mut ignore));
        assert_eq!(budget.steps(), 4096 * (text.len() + 4), "{analyzer:?}");
        assert!(memory.bytes_max < 2 << 20, "{memory:?}");
    }
}

#[test]
fn texts_share_the_budget_of_their_document() {
    let filters = (0..32).map(|_| Filter::KeywordRepeat).collect();
    let analyzer = Analyzer::custom(vec![], Tokenizer::Keyword, filters);
    let (budget, text) = (Budget::default(), "a".repeat(30_000));
    let mut bytes = 0;
    for _ in 0..500 {
        analyzer.analyze_within(&text, &budget, &mut |token| {
            bytes += token.term.len();
            ControlFlow::Continue(())
        });
    }
    assert!((1 << 26..1 << 28).contains(&bytes));
}

#[test]
fn long_ngrams_fit_the_budget() {
    let analyzer = Analyzer::custom(
        vec![],
        Tokenizer::Keyword,
        vec![all_grams(), Filter::Edit(Edit::Lowercase)],
    );
    let mut count = 0;
    analyzer.analyze(&"a".repeat(500), &mut |_| {
        count += 1;
        ControlFlow::Continue(())
    });
    assert_eq!(count, (451..=500).sum());
}
