//! Tests that the way a pattern is compiled affects only its speed and memory, never its matches or
//! its `document::work` charges.

use bson::{RawDocumentBuf, doc, rawdoc};
use proptest::prelude::*;

use super::super::*;
use crate::filter::Filter;
use crate::interruption::{Requester, during};
use crate::resources::testing::FixedOverdraft;
use crate::resources::{Overdraft, outside_operation};

struct Client {
    has_given_up: bool,
}

impl Requester for Client {
    fn has_given_up(&self) -> bool {
        self.has_given_up
    }
}

fn for_client<T>(work: impl FnOnce() -> T) -> T {
    during(
        Arc::new(Client {
            has_given_up: false,
        }),
        work,
    )
}

fn any_of(count: usize, pattern: impl Fn(usize) -> String) -> RawDocumentBuf {
    let regex = |n| Regex {
        pattern: pattern(n).try_into().unwrap(),
        options: "".try_into().unwrap(),
    };
    let patterns: Vec<Regex> = (0..count).map(regex).collect();
    RawDocumentBuf::try_from(doc! { "s": { "$in": patterns } }).unwrap()
}

fn code<T>(outcome: Result<T, DocumentError>) -> Option<i32> {
    outcome.err().map(|error| error.kind.code())
}

#[test]
fn two_hundred_repeated_properties_take_little_memory() {
    let overdraft = FixedOverdraft::new(16 << 20, false);
    let query = any_of(200, |n| format!(r"^\p{{L}}{{1,100}} {n}$"));
    let search = || {
        let filter = Filter::parse(&query).unwrap();
        for (text, expected) in [
            ("Zoë 7".to_owned(), true),
            (format!("{} 199", "长".repeat(100)), true),
            (format!("{} 199", "长".repeat(101)), false),
            ("Zo€ 7".to_owned(), false),
            ("Zoe 200".to_owned(), false),
        ] {
            assert_eq!(filter.try_matches(&rawdoc! { "s": text }), Ok(expected));
        }
        overdraft.pool().held_bytes()
    };
    let held = for_client(|| overdraft.operation(search));
    assert!((1 << 20..16 << 20).contains(&held), "{held}");
    assert_eq!(
        (overdraft.requests(), overdraft.pool().held_bytes()),
        (0, 0)
    );
}

#[test]
fn compiling_for_an_operation_is_bounded_by_its_memory_and_time() {
    let overdraft = FixedOverdraft::new(1 << 20, false);
    let parse = |query: &RawDocumentBuf| code(overdraft.operation(|| Filter::parse(query)));
    let large = any_of(1, |_| "[ab]{60000}".to_owned());
    assert_eq!(parse(&large), Some(146));
    assert_eq!(parse(&any_of(2_000, |_| r"(?=a)b".to_owned())), Some(146));
    let exempt = overdraft.operation(|| outside_operation(|| Filter::parse(&large)));
    assert_eq!(code(exempt), None, "the refusal is not cached");
    assert_eq!(parse(&large), Some(146), "a cached program is charged too");
    let classes = any_of(1, |_| format!("[{}]", r"\pL".repeat(10_000)));
    assert_eq!(parse(&classes), Some(51091));

    let late = Arc::new(Client { has_given_up: true });
    for pattern in ["a", "(?=a)"] {
        let query = any_of(100, |n| format!("{pattern}{n}"));
        assert_eq!(during(late.clone(), || parse(&query)), Some(11601));
        let in_apply = || work::metered(work::Limits::for_input(0), || parse(&query)).0;
        assert_eq!(during(late.clone(), in_apply), Ok(None));
    }
}

#[test]
fn a_cached_pattern_is_charged_like_a_compiled_one() {
    for pattern in [
        r"^cached \p{L}{3}$",
        r"^(?!cached)\w+",
        r"cached \p{Nothing}",
    ] {
        let compile = || Pattern::compile(pattern, "", Edition::Third).map(drop);
        let metered = || work::metered(work::Limits::for_input(0), compile);
        let first = metered();
        assert!(first.1 > 1_000);
        assert_eq!(metered(), first, "{pattern}");
    }
    let program = || {
        let source = Source {
            rewritten: "shared+".to_owned(),
            flags: String::new(),
            limits_groups: false,
            reduction: Reduction::Forbidden,
        };
        Program::of(source, &mut Admission::begin(0).unwrap()).unwrap()
    };
    // Other tests share the cache, and may evict an entry between two calls.
    assert!((0..10).any(|_| Arc::ptr_eq(&program(), &program())));
}

#[test]
fn planning_in_the_third_edition_rejects_the_patterns_that_apply_rejects() {
    let compile = || code(Pattern::compile(r"^\p{L}{1,255}$", "", Edition::Third));
    assert_eq!((for_client(compile), compile()), (Some(51091), Some(51091)));
    for item in [
        r"\p{L}",
        r"\p{Lu}",
        r"(?i)\p{Greek}",
        r"\P{Nd}",
        ".",
        r"[^a]",
        "[a-z0-9_]",
        "é",
        "(a|bc|)",
        "(?:ab|cd|éf)",
        r"(?:a*?\z)",
        "(a+)?",
    ] {
        for repetition in ["", "{3}", "{0,3}", "{3,}"] {
            let parsed = program::parse(&format!("(?:{item}){repetition}x+"), "").unwrap();
            let bound = program::program_bytes_bound(&parsed);
            assert!(program::build(&parsed, bound).is_ok(), "{item}{repetition}");
        }
    }
}

#[test]
fn validator_patterns_compile_to_small_programs_and_yield_error_details() {
    let field = |n| {
        (
            format!("f{n}"),
            doc! { "pattern": format!(r"^[\p{{L}} .-]{{1,{}}}$", 200 + n) }.into(),
        )
    };
    let properties: bson::Document = (0..30).map(field).collect();
    let validator = crate::testing::raw(doc! { "$jsonSchema": { "properties": properties } });
    let document = rawdoc! { "f0": "Zoë", "f29": "7" };
    let details = for_client(|| {
        let filter = Filter::parse(&validator).unwrap();
        assert_eq!(filter.validates(&rawdoc! { "f0": "Zoë" }), Ok(true));
        assert_eq!(filter.validates(&document), Ok(false));
        crate::filter::validation_details(&validator, &document, &crate::Context::none())
    });
    let details = bson::Document::try_from(details).unwrap().to_string();
    assert!(
        details.contains("f29") && !details.contains("f0"),
        "{details}"
    );
    let source = Source {
        rewritten: r"^\p{L}{1,255}\z".to_owned(),
        flags: String::new(),
        limits_groups: true,
        reduction: Reduction::Allowed,
    };
    let program = Program::of(source, &mut Admission::begin(0).unwrap()).unwrap();
    assert!(program.bytes() < 128 << 10, "{}", program.bytes());
}

#[test]
fn a_group_repeated_zero_times_keeps_its_number() {
    let pattern = Pattern::compile_capturing("(a){0}(b)", "", Edition::Third).unwrap();
    assert_eq!(pattern.groups(), 3);
    let found = pattern.captures("b").next();
    assert_eq!(found, Some(Ok(vec![Some(0..1), None, Some(0..1)])));
}

#[test]
fn error_messages_equal_those_of_the_regex_crate() {
    for rewritten in [
        r"\p{Nothing}",
        "[z-a]",
        "a{3,2}",
        &("(".repeat(300) + &")".repeat(300)),
    ] {
        let Err(program::Failure::Invalid(why)) = program::parse(rewritten, "") else {
            panic!("{rewritten} is valid");
        };
        assert_eq!(
            why,
            regex::bytes::Regex::new(rewritten).unwrap_err().to_string()
        );
    }
}

#[test]
fn unclosed_braces_and_classes_are_rewritten_in_linear_time() {
    // A quadratic scan would take minutes.
    let modes = rewrite::Modes {
        multi_line: false,
        extended: false,
        unicode: false,
    };
    for pattern in ["{".repeat(1 << 20), format!("[{}]", "[:".repeat(1 << 19))] {
        assert!(rewrite::linear(&pattern, modes, false, Edition::Third).is_ok());
    }
}

fn patterns() -> impl Strategy<Value = String> {
    const ITEMS: &[&str] = &[
        "a",
        "k",
        "é",
        "长",
        "😀",
        ".",
        "[^a]",
        "[à-ü]",
        "[^é长]",
        r"\p{Greek}",
        r"\p{Nd}",
        r"[\p{Zs}a]",
        r"\w",
        r"\W",
        r"\n",
        "(?:)",
        "(?:^)",
        "(?:$)",
        r"(?:\b)",
        r"(?:\B)",
    ];
    const REPETITIONS: &[&str] = &["?", "*", "+", "*?", "{2}", "{0,2}", "{0}"];
    let item = prop::sample::select(ITEMS).prop_map(str::to_owned);
    item.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 2..4).prop_map(|it| it.concat()),
            (inner.clone(), inner.clone()).prop_map(|(left, right)| format!("({left}|{right})")),
            (inner, prop::sample::select(REPETITIONS))
                .prop_map(|(it, times)| format!("({it}){times}")),
        ]
    })
}

proptest! {
    #[test]
    fn every_program_finds_what_the_regex_crate_finds(
        pattern in patterns(),
        flags in "i?m?s?",
        texts in prop::collection::vec("[akK\u{212a}éÉü长😀λΛ٣\u{a0} \n]{0,6}", 8),
    ) {
        let modes = rewrite::Modes { multi_line: flags.contains('m'), extended: false, unicode: false };
        let rewritten = rewrite::linear(&pattern, modes, true, Edition::Second).unwrap();
        let reference = regex::bytes::RegexBuilder::new(&rewritten)
            .case_insensitive(flags.contains('i'))
            .multi_line(flags.contains('m'))
            .dot_matches_new_line(flags.contains('s'))
            .build()
            .unwrap();
        let parsed = program::parse(&rewritten, &flags).unwrap();
        let linear = |program| Linear::new(Arc::new(program), Admission::begin(0).unwrap());
        let regex = program::build(&parsed, program::PROGRAM_BYTES_MAX).unwrap();
        let exact = linear(Program::new(regex, None, &parsed));
        let reduced = alphabet::Alphabet::reduce(&parsed).map(|(alphabet, reduced)| {
            let regex = program::build(&reduced, program::PROGRAM_BYTES_MAX).unwrap();
            linear(Program::new(regex, Some(alphabet), &parsed))
        });
        let groups = |found: regex::bytes::Captures<'_>| -> Groups {
            found.iter().map(|group| Some(group?.range())).collect()
        };
        for text in &texts {
            let all: Vec<Groups> = reference.captures_iter(text.as_bytes()).map(groups).collect();
            prop_assert_eq!(exact.captures_iter(text).collect::<Vec<_>>(), all);
            for program in [&exact].into_iter().chain(&reduced) {
                prop_assert_eq!(program.groups(), reference.captures_len());
                prop_assert_eq!(program.is_match(text), reference.is_match(text.as_bytes()));
                let subject = program.subject(text);
                for start in (0..=text.len()).filter(|start| text.is_char_boundary(*start)) {
                    let expected = reference.captures_at(text.as_bytes(), start).map(groups);
                    prop_assert_eq!(program.captures_at(&subject, start), expected, "{:?}", text);
                }
            }
        }
    }
}
