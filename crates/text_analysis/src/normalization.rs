//! What the built-in analyzers do to the letters of a word, without stemming it.

use crate::chars::{lowercase, translate};
use crate::folding::{digits, width};
use crate::stem::{arabic_script, european, greek, indic};

/// Normalizes a part of a word like the analyzer `lucene.NAME`.
pub(crate) fn built_in(name: &str, text: &str) -> String {
    let mut term = match name {
        "keyword" | "whitespace" | "turkish" => text.to_owned(),
        _ => lowercase(text),
    };
    let steps: &[fn(&mut String)] = match name {
        "arabic" => &[digits, arabic_script::normalize_arabic],
        "bengali" => &[digits, indic::normalize_bengali],
        "chinese" | "cjk" => &[width],
        "german" => &[european::normalize_german],
        "greek" => &[greek::lowercase],
        "hindi" => &[digits, indic::normalize_hindi],
        "persian" => &[digits, arabic_script::normalize_persian],
        "sorani" => &[arabic_script::normalize_sorani, digits],
        "thai" => &[digits],
        "turkish" => &[european::lowercase_turkish],
        // The stemmers of these languages remove accents, except from short words.
        "french" => &[|it| translate(it, "éèêàáâôùûîç", "eeeaaaouuic")],
        "brazilian" => &[vowels, |it| translate(it, "ãõçñ", "aocn")],
        "portuguese" => &[vowels, |it| translate(it, "ãõç", "aoc")],
        "catalan" | "dutch" | "galician" | "italian" | "spanish" => &[vowels],
        _ => &[],
    };
    steps.iter().for_each(|step| step(&mut term));
    term
}

fn vowels(term: &mut String) {
    translate(term, "áéíóúàèìòùâêîôûäëïöü", "aeiouaeiouaeiouaeiou");
}
