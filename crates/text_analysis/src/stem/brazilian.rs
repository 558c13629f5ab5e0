//! A variant of Snowball's Portuguese algorithm that removes accents first.

use super::suffixes::length;
use crate::chars::{is_letter, translate};

pub(crate) fn stem(word: &mut String) {
    if !(3..30).contains(&length(word)) {
        return;
    }
    translate(word, "áâãéêíóôõúüçñ", "aaaeeiooouucn");
    if !word.chars().all(is_letter) {
        return;
    }
    let r1 = next_region(word, 0);
    let (r2, rv) = (next_region(word, r1), verb_region(word));
    let nouns = table!(
        "uciones=u imentos amentos adores adoras logias=logias encias=ente idades acoes imento
        amento adora ismos istas logia=log ucion=u encia=ente mente idade acao ezas icos icas ismo
        avel ivel ista osos osas ador ivas ivos eza ico ica oso osa iva ivo"
    );
    let verbs = table!(
        "issemos essemos assemos ariamos eriamos iriamos iremos eremos aremos avamos iramos eramos
        aramos asseis esseis isseis arieis erieis irieis irmos iamos armos ermos areis ereis ireis
        asses esses isses astes assem essem issem ardes erdes irdes ariam eriam iriam arias erias
        irias estes istes aveis aria eria iria asse esse isse aste este iste arei erei irei aram
        eram iram avam arem erem irem ando endo indo arao erao irao adas idas aras eras iras avas
        ares eres ires ados idos amos emos imos ieis ada ida ara era iam ado ido ias ais eis
        ira=ira ear ia ei am em ar er ir as es is eu iu ou"
    );
    let steps = [
        (r1, table!("amente")),
        (r2, nouns),
        (rv - 1, table!("eiras=eir eira=eir")),
        (rv, verbs),
        (rv, table!("os a i o")),
    ];
    let ended_in_e = word.ends_with('e');
    for (region, table) in steps {
        if table.apply(word, |stem| stem.len() >= region) {
            break;
        }
    }
    if ended_in_e {
        table!("gue=g cie=c e").apply(word, |stem| stem.len() >= rv);
    }
}

fn is_vowel(c: char) -> bool {
    matches!(c, 'a' | 'e' | 'i' | 'o' | 'u')
}

/// The offset after the first consonant that follows a vowel.
fn next_region(word: &str, start: usize) -> usize {
    let rest = word[start..]
        .trim_start_matches(|c| !is_vowel(c))
        .trim_start_matches(is_vowel);
    word.ceil_char_boundary(word.len() - rest.len() + 1)
}

/// The start of Snowball's region RV.
fn verb_region(word: &str) -> usize {
    let mut letters = word
        .char_indices()
        .map(|(at, c)| (at + c.len_utf8(), is_vowel(c)));
    let start = [letters.next(), letters.next()].map(|it| it.is_some_and(|it| it.1));
    let third = letters.clone().next();
    letters.next_back();
    let found = match start {
        [_, false] => letters.find(|(_, is_vowel)| *is_vowel),
        [true, true] => letters.find(|(_, is_vowel)| !is_vowel),
        [false, true] => None,
    };
    found.or(third).map_or(word.len(), |(end, _)| end)
}
