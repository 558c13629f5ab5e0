//! What holds for the tokens of any text.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use splitmix::Random;
use text_analysis::{Analyzer, Grams, Sink, Tokenization};

use crate::lucene::{SAMPLE, analyzer};

const ODDITIES: &str = "a Z9_'’.-<>&#;/İẞﷺ\u{301}\u{200c}\u{200d}\u{ff9e}\u{9cd}ๆฯ😀 <![CDATA[]]>";

fn tokens(analyze: impl FnOnce(Sink<'_>)) -> Vec<(String, u32, Range<usize>)> {
    let mut tokens = Vec::new();
    analyze(&mut |token| {
        tokens.push((token.term.to_owned(), token.position, token.source));
        ControlFlow::Continue(())
    });
    tokens
}

/// Random pieces of `material`, some of them repeated.
fn scramble(random: &mut Random, material: &str) -> String {
    let sources = [material, material, ODDITIES].map(|it| it.chars().collect::<Vec<_>>());
    let mut text = String::new();
    for _ in 0..random.index(12) {
        let source = &sources[random.index(3)];
        let piece: String = source[random.index(source.len())..]
            .iter()
            .take(random.index(12))
            .collect();
        text += &piece.repeat(if random.index(200) == 0 { 300 } else { 1 });
    }
    text
}

#[test]
fn positions_rise_and_sources_are_parts_of_the_text() {
    let mut materials = BTreeMap::<_, String>::new();
    for mut fields in SAMPLE.lines().map(|line| line.split('\t')) {
        materials
            .entry(fields.next().unwrap())
            .or_default()
            .extend(fields.next());
    }
    let mut random = Random::new(1);
    for (name, material) in materials {
        let analyzer = analyzer(name);
        for _ in 0..100 {
            let text = scramble(&mut random, &material);
            let tokens = tokens(|sink| analyzer.analyze(&text, sink));
            assert!(tokens.is_sorted_by_key(|it| it.1), "{name}: {text}");
            assert!(
                tokens.into_iter().all(|it| text.get(it.2).is_some()),
                "{name}: {text}"
            );
        }
    }
}

#[test]
fn fragments_are_the_substrings_of_the_joined_words() {
    let mut random = Random::new(2);
    for round in 0..300 {
        let text = scramble(&mut random, "Un café à  Zürich, 日本 x");
        let grams = Grams {
            analyzer: Analyzer::named(["lucene.standard", "lucene.keyword"][round % 2]).unwrap(),
            tokenization: [
                Tokenization::LeftEdge,
                Tokenization::RightEdge,
                Tokenization::Everywhere,
            ][round % 3],
            chars_min: 1 + round % 5,
            chars_max: 6,
            folds_diacritics: true,
        };
        let words = tokens(|sink| grams.words(&text, sink));
        let chars = words
            .iter()
            .flat_map(|it| it.0.chars().chain([' ']).map(|c| (c, &it.2)));
        let chars: Vec<_> = chars.collect();
        let mut expected = Vec::new();
        for start in 0..chars.len() {
            for end in start + grams.chars_min..chars.len().min(start + grams.chars_max + 1) {
                let is_wanted = match grams.tokenization {
                    Tokenization::LeftEdge => start == 0 || chars[start - 1].0 == ' ',
                    Tokenization::RightEdge => chars[end].0 == ' ',
                    Tokenization::Everywhere => true,
                };
                let term = chars[start..end].iter().map(|it| it.0).collect();
                expected.extend(is_wanted.then_some((
                    term,
                    0,
                    chars[start].1.start..chars[end - 1].1.end,
                )));
            }
        }
        let mut found = tokens(|sink| grams.analyze(&text, sink));
        for list in [&mut found, &mut expected] {
            list.sort_by_cached_key(|it| (it.0.clone(), it.2.start, it.2.end));
        }
        assert_eq!(found, expected, "{text}");
    }
}

#[test]
fn words_match_without_accents_and_not_by_single_letters() {
    for (name, text, query, matches) in [
        ("spanish", "aplicación", "aplicacion", true),
        ("french", "chaîne", "chaine", true),
        ("portuguese", "administração", "administracao", true),
        ("italian", "priorità", "priorita", true),
        ("greek", "ακυρωνόσαστε", "ακυρωνω", true),
        ("romanian", "nou", "nou", true),
        ("arabic", "ديسمبر", "ديسمبر", true),
        ("standard", "ม้า", "ปลา", false),
        ("chinese", "北京大学", "大学", true),
        ("cjk", "ｶﾞｲﾄﾞ", "ガイ", true),
    ] {
        let analyzer = analyzer(&format!("lucene.{name}"));
        let [text, query] = [text, query].map(|it| tokens(|sink| analyzer.analyze(it, sink)));
        assert_eq!(
            text.iter().any(|a| query.iter().any(|b| a.0 == b.0)),
            matches,
            "{name}"
        );
    }
}
