//! Compiles rules such as `&z < å << ȧ = aa`. After `&`, which selects a position, `<` adds a letter,
//! `<<` a variant that differs as an accent does, and `=` another spelling. Each also adds the
//! upper-case forms, and replaces an earlier rule for the same text. `&^d` is the position just before
//! the basic Latin letter `d`, and `&` alone is a position among the accents.

use unicode_normalization::UnicodeNormalization;

/// A position in a collation's order.
#[derive(Clone, Copy, Default)]
struct Position {
    anchor: &'static str,
    is_before: bool,
    letter: u16,
    accent: u16,
}

/// Returns the source of the fields `rules` and `firsts` of `tailoring::Changes`.
pub fn compile(lines: &[&'static str]) -> String {
    let mut words = lines.iter().flat_map(|it| it.split_ascii_whitespace());
    let (mut position, mut rules) = (Position::default(), Vec::new());
    while let Some(word) = words.next() {
        match word {
            "<" => (position.letter, position.accent) = (position.letter + 1, 0),
            "<<" => position.accent += 1,
            "=" => {}
            _ => {
                let anchor = word.strip_prefix('&').expect("a rule starts with `&`");
                position = Position {
                    anchor: anchor.trim_start_matches('^'),
                    is_before: anchor.starts_with('^'),
                    ..Position::default()
                };
                continue;
            }
        }
        let forms = forms(words.next().expect("a text follows an operator"));
        let numbered = forms.iter().enumerate();
        rules.extend(numbered.map(|(number, it)| rule(it, number, forms.len(), position)));
    }
    rules.sort_by_key(|(first, _)| *first);
    let mut firsts = [0_u64; 16];
    for code in rules.iter().map(|(first, _)| *first as usize) {
        firsts[code / 64 % firsts.len()] |= 1 << (code % 64);
    }
    let rules = String::from_iter(rules.into_iter().map(|(_, source)| source));
    format!("rules: &[{rules}], firsts: {firsts:?}")
}

/// The text with each letter in either case, from all in lower case to all in upper case.
fn forms(text: &str) -> Vec<String> {
    text.chars().fold(vec![String::new()], |forms, character| {
        let mut cases = vec![character.to_string(), character.to_uppercase().to_string()];
        cases.dedup();
        let extended = |start| cases.iter().map(move |end| format!("{start}{end}"));
        forms.iter().flat_map(extended).collect()
    })
}

/// The first character and the source of the rule for one of `count` forms of a text.
fn rule(form: &str, number: usize, count: usize, position: Position) -> (char, String) {
    let Position {
        anchor,
        is_before,
        letter,
        accent,
    } = position;
    // A new letter has its own case, because its anchor may have none.
    let anchor = match number > 0 && letter == 0 {
        true => padded(anchor.to_uppercase().nfd()),
        false => padded(anchor.nfd()),
    };
    let first = form.nfd().next().expect("a word is not empty");
    let (suffix, is_last) = (padded(form.nfd().skip(1)), number + 1 == count);
    let source = format!(
        "Rule {{ first: {first:?}, suffix: {suffix:?}, anchor: {anchor:?}, is_before: {is_before}, \
         letter: {letter}, accent: {accent}, form: {number}, is_last_form: {is_last} }},\n"
    );
    (first, source)
}

/// A longer text does not compile.
fn padded(text: impl Iterator<Item = char>) -> Vec<char> {
    let mut text = Vec::from_iter(text);
    text.resize(text.len().max(3), '\0');
    text
}
