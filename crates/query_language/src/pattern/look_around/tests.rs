use bson::RawBsonRef;
use document::Edition;
use splitmix::Random;

use super::*;
use crate::failure;
use crate::pattern::{Engine, Pattern};

fn search(pattern: &str, options: &str, text: &str) -> Result<bool, i32> {
    let pattern = Pattern::compile(pattern, options, Edition::CURRENT).unwrap();
    failure::checked(|| Ok(pattern.matches(RawBsonRef::String(text)))).map_err(|it| it.kind.code())
}

fn random_pattern(random: &mut Random, depth: usize) -> String {
    const ITEMS: &[&str] = &[
        "a", "b", "ab", "A", "é", " ", ".", r"\w", r"\W", "[^a]", r"\n", "(?i:a)", "(?s:.)",
    ];
    const ASSERTIONS: &[&str] = &["^", "$", r"\b", r"\B", r"\A", r"\z", "(?m:^)", "(?m:$)"];
    const QUANTIFIERS: &[&str] = &["", "", "", "*", "+", "?", "*?", "{2}", "{0,2}"];
    let pick = |random: &mut Random, all: &[&'static str]| all[random.index(all.len())];
    let part = |random: &mut Random| match random.index(if depth == 0 { 3 } else { 7 }) {
        0 | 1 => [pick(random, ITEMS), pick(random, QUANTIFIERS)].concat(),
        2 => pick(random, ASSERTIONS).to_owned(),
        3 => {
            let kind = pick(random, &["(?<=", "(?<!"]);
            format!(
                "{kind}{}{})",
                pick(random, ASSERTIONS).repeat(random.index(2)),
                pick(random, ITEMS)
            )
        }
        4 | 5 => format!(
            "{}{})",
            pick(random, &["(?=", "(?!"]),
            random_pattern(random, depth - 1)
        ),
        _ => {
            let [left, right] = [0; 2].map(|_| random_pattern(random, depth - 1));
            format!("({left}|{right}){}", pick(random, QUANTIFIERS))
        }
    };
    (0..=random.index(3)).map(|_| part(random)).collect()
}

/// The last frozen edition always backtracks.
#[test]
fn matches_are_those_of_the_backtracking_engine() {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |it| it.parse().unwrap());
    let (random, mut compared, mut found) = (&mut Random::new(seed), 0, 0);
    for _ in 0..400 {
        let source = random_pattern(random, 2);
        let options = ["", "i", "m", "s"][random.index(4)];
        let compile = |edition| Pattern::compile_capturing(&source, options, edition);
        let (Ok(frozen), Ok(current)) = (compile(Edition::Third), compile(Edition::CURRENT)) else {
            continue;
        };
        let Engine::Backtracking { compiled, .. } = &frozen.engine else {
            continue;
        };
        let automata = compiled.automata().expect(&source);
        let mut passes = Passes::new(automata, STATES_BYTES_MAX);
        for _ in 0..12 {
            let character = |_| ['a', 'a', 'b', 'A', 'é', ' ', '\n'][random.index(7)];
            let text: String = (0..compared % 9).map(character).collect();
            let starts_match = |offset| {
                let first = text
                    .is_char_boundary(offset)
                    .then(|| compiled.find(&text, offset));
                first
                    .and_then(Result::unwrap)
                    .is_some_and(|it| it[0].as_ref().unwrap().start == offset)
            };
            let expected = Vec::from_iter((0..=text.len()).map(starts_match));
            let case = format!("/{source}/{options} in {text:?}");
            let mut starts = vec![false; text.len() + 1];
            let outcome = passes.run(automata, &text, &mut |offset| {
                starts[offset] = true;
                true
            });
            assert!(outcome.is_ok() && starts == expected, "{case}: {starts:?}");
            assert!(
                automata.whole.may_match(&text) || !starts.contains(&true),
                "{case}"
            );
            let is_found = current.matches(RawBsonRef::String(&text));
            assert_eq!(is_found, expected.contains(&true), "{case}");
            (compared, found) = (compared + 1, found + usize::from(is_found));
        }
    }
    assert!(
        compared > 2_000 && found * 5 > compared,
        "{found} of {compared}"
    );
}

#[test]
fn long_text_reaches_no_limit() {
    let filler = "lorem ipsum dolor ".repeat(3_000);
    let [neither, one, both] =
        ["", "urgent", "Refund, urgent"].map(|words| format!("{filler}{words} {filler}"));
    for (pattern, expected) in [
        ("(?=.*urgent)(?=.*refund)", [false, false, true]),
        (
            r"^(?=.*\burgent\b)(?=.*\brefund\b).*$",
            [false, false, true],
        ),
        (r"(?=.*\w,)(?=.*[t-z]\b)", [false, false, true]),
        ("^(?!.*refund)", [true, true, false]),
        ("^((?!urgent).)*$", [true, false, false]),
        (r".*(?<![a-z])\w{6}(?![a-z])", [false, true, true]),
        ("(?=.*(?!.*ipsum).*[,;])", [false, false, false]),
    ] {
        let found = [&neither, &one, &both].map(|text| search(pattern, "i", text));
        assert_eq!(found, expected.map(Ok), "{pattern}");
    }
}

#[test]
fn groups_are_found_behind_a_long_line_without_a_match() {
    let line = "lorem ipsum dolor ".repeat(1_000);
    let text = format!("{line}\nurgent refund\n{line}\nrefund urgent");
    let source = r"(?=.*urgent)(?=.*(refund))\w+";
    let pattern = Pattern::compile_capturing(source, "", Edition::CURRENT).unwrap();
    let texts = |groups: Groups| Vec::from_iter(groups.into_iter().map(|it| &text[it.unwrap()]));
    let found = Vec::from_iter(pattern.captures(&text).map(Result::unwrap).map(texts));
    assert_eq!(found, [["urgent", "refund"], ["refund", "refund"]]);
}

#[test]
fn a_pattern_with_many_states_backtracks_first() {
    let mut random = Random::new(1);
    let text: String = (0..20_000).map(|_| ['a', 'b'][random.index(2)]).collect();
    // Backtracking takes linear time for the first, and exceeds its limit for the second.
    for source in ["(?=[ab]{15}a)[ab]c?$", "(?=[ab]{8}a)(?=.*[^ab])"] {
        let pattern = Pattern::compile(source, "", Edition::CURRENT).unwrap();
        let Engine::Backtracking {
            look_around: Some(look_around),
            ..
        } = &pattern.engine
        else {
            panic!("it has a look-ahead");
        };
        assert_eq!(look_around.is_match(&text), Ok(false), "{source}");
        assert!(look_around.has_many_states.load(Relaxed), "{source}");
        assert!(look_around.scratch.get().is_none(), "{source}");
    }
}

#[test]
fn a_pattern_that_its_first_characters_decide_takes_no_pass() {
    let pattern = Pattern::compile("^(?!test)", "", Edition::CURRENT).unwrap();
    let Engine::Backtracking {
        look_around: Some(look_around),
        ..
    } = &pattern.engine
    else {
        panic!("it has a look-ahead");
    };
    for length in 0..100 {
        assert_eq!(look_around.is_match(&"text ".repeat(length)), Ok(true));
    }
    assert!(look_around.scratch.get().is_none());
}
