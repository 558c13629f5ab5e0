mod compilation;

use super::*;

fn found(pattern: &str, options: &str, text: &str) -> bool {
    Pattern::compile(pattern, options, Edition::Third)
        .unwrap()
        .matches(RawBsonRef::String(text))
}

fn refused(pattern: &str, options: &str) -> DocumentError {
    Pattern::compile(pattern, options, Edition::Second).unwrap_err()
}

#[test]
fn patterns_match_as_in_pcre() {
    let cases: &[(&str, &str, &str, bool)] = &[
        ("b+", "", "abbc", true),
        ("^b", "", "ab", false),
        ("B", "i", "abc", true),
        ("É", "i", "é", true),
        ("^b", "", "a\nb", false),
        ("^b", "m", "a\nb", true),
        ("a.b", "", "a\nb", false),
        ("a.b", "s", "a\nb", true),
        ("a b # comment (", "x", "ab", true),
        (r"a\ b", "x", "a b", true),
        // `$` matches at the end, or before a final line break.
        ("a$", "", "a\n", true),
        ("a$", "", "a\nb", false),
        ("a$", "m", "a\nb", true),
        (r"a\z", "", "a\n", false),
        (r"a\Z", "", "a\n", true),
        // Predefined classes and `\b` recognize only ASCII.
        (r"^\d$", "", "\u{0663}", false),
        (r"^\w$", "", "é", false),
        (r"^\W$", "", "é", true),
        (r"\bb", "", "éb", true),
        (r"^[\d\-x]+$", "", "1-x", true),
        (r"^[^\s]+$", "", "a b", false),
        (r"^[\D]$", "", "a", true),
        // Brackets and braces that are literal to PCRE.
        ("^[]a]+$", "", "]a", true),
        ("^[^]a]+$", "", "b", true),
        ("^[[a]$", "", "[", true),
        ("^[a&&b]+$", "", "&", true),
        ("^[a~~b]+$", "", "~", true),
        ("^[+--]+$", "", ",", true),
        ("^[a-]+$", "", "-", true),
        (r"^[\w-z]+$", "", "-", true),
        ("^[[:alpha:]_]+$", "", "a_", true),
        ("^a{2}$", "", "aa", true),
        ("^a{,2}$", "", "a{,2}", true),
        ("^{a}$", "", "{a}", true),
        ("^a{b$", "", "a{b", true),
        (r"^\Qa.b\E+$", "", "a.bbb", true),
        (r"^\x41\x{42}\103\e$", "", "ABC\x1b", true),
        (r"^\/\-\<\@$", "", "/-<@", true),
        (r"^\p{Lu}\pL\P{L}$", "", "Éé1", true),
        (r"^a\Rb$", "", "a\r\nb", true),
        (r"^\h\v$", "", "\t\n", true),
        (
            "^(a|b)(?:c)(?<n>d)(?P<m>e)(?#not this)f$",
            "",
            "acdef",
            true,
        ),
        ("^(?i)AB(?-i)c$", "", "abc", true),
        ("^(?i:A)b$", "", "aB", false),
        ("^(?x) a b $", "", "ab", true),
        ("^((?x) a )b c$", "", "ab c", true),
        ("(?m)^b$", "", "a\nb\nc", true),
        ("a+?b*?c??", "", "ab", true),
        ("(*UTF8)^é$", "", "é", true),
        ("(a|)", "", "", true),
        ("", "", "anything", true),
    ];
    for (pattern, options, text, expected) in cases {
        assert_eq!(
            found(pattern, options, text),
            *expected,
            "/{pattern}/{options} in {text:?}"
        );
        if !pattern.starts_with("(*") {
            let forced = format!("(?!zz){pattern}");
            assert_eq!(
                found(&forced, options, text),
                *expected,
                "/{forced}/{options}"
            );
        }
    }
}

#[test]
fn earlier_editions_reject_backtracking_with_an_explicit_error() {
    for (pattern, what) in [
        ("a(?=b)", "look-ahead"),
        ("a(?!b)", "look-ahead"),
        ("(?<=a)b", "look-behind"),
        ("(?<!a)b", "look-behind"),
        (r"(a)\1", "a back-reference"),
        (r"(((((((((())))))))))\10", "a back-reference"),
        (r"(?<n>a)\k<n>", "a back-reference"),
        ("(?>a)", "an atomic group"),
        ("a++", "possessive"),
        ("(?R)", "recursion"),
        ("(a", "missing closing parenthesis"),
        ("a)", "unmatched closing parenthesis"),
        ("[a", "missing terminating ]"),
        ("*a", "quantifier does not follow"),
        ("a**", "quantifier does not follow"),
        (r"\y", "unrecognized character"),
        ("a{100000}", "number too big"),
        ("a{65000}{65000}", "quantifier does not follow"),
        ("(?:a{60000}){60000}", ""),
    ] {
        let error = refused(pattern, "");
        assert_eq!(error.kind.code(), 51091, "{pattern}");
        assert!(
            error.message.starts_with("Regular expression is invalid: "),
            "{error}"
        );
        assert!(error.message.contains(what), "{pattern}: {error}");
    }
    assert_eq!(refused("a", "q").kind.code(), 51108);
    assert_eq!(refused("a\0", "").kind.code(), 51109);
}

#[test]
fn a_pattern_matches_symbols_and_an_identical_regex_but_not_code() {
    let pattern = Pattern::compile("^a", "i", Edition::Third).unwrap();
    let value = |options: &str| {
        RawBson::RegularExpression(Regex {
            pattern: "^a".try_into().unwrap(),
            options: options.try_into().unwrap(),
        })
    };
    assert!(pattern.matches(value("i").as_raw_bson_ref()));
    assert!(!pattern.matches(value("").as_raw_bson_ref()));
    assert!(pattern.matches(RawBsonRef::Symbol("A")));
    assert!(!pattern.matches(RawBsonRef::JavaScriptCode("a")));
}

#[test]
fn the_literal_prefix_is_never_too_long() {
    let with = |pattern, options| {
        let all = Prefix::all_of(pattern, options)?;
        let texts: Vec<_> = all.iter().map(|it| it.text.as_str()).collect();
        Some((texts.join("|"), all.iter().all(|it| !it.is_partial)))
    };
    let of = |pattern| with(pattern, "");
    let some = |text: &str, whole| Some((text.to_owned(), whole));
    assert_eq!(of(r"^\Qa.b|\E"), some("a.b|", true));
    assert_eq!(of(r"^\Qab\E?"), some("a", false));
    assert_eq!(of("^a(b|c)d"), some("abd|acd", true));
    assert_eq!(of("^(?:ab)+c"), some("ab", false));
    assert_eq!(of("^ab|^c[|]"), some("ab|c", false));
    assert_eq!(of("(?s)^ab"), some("ab", true));
    assert_eq!(of("^a(b(?i)c)?"), some("a", false));
    assert_eq!(with(r"\Aab", "m"), some("ab", true));
    assert_eq!(with("^ab", "m"), None);
    assert_eq!(with(r"^ a\ b c *", "x"), some("a b", false));
    assert_eq!(with("^12-a", "i"), some("12-", false));
    assert_eq!(of("^abc"), some("abc", true));
    assert_eq!(of("^abc.*"), some("abc", true));
    assert_eq!(of("^abc.*d"), some("abc", false));
    assert_eq!(of("^abc$"), some("abc", false));
    assert_eq!(of("^ab*"), some("a", false));
    assert_eq!(of("^ab?"), some("a", false));
    assert_eq!(of("^ab{2}"), some("a", false));
    assert_eq!(of("^ab+"), some("ab", false));
    assert_eq!(of(r"^a\.b"), some("a.b", true));
    assert_eq!(of(r"\Aab\d"), some("ab", false));
    assert_eq!(of("^ab(?!c)"), some("ab", false));
    assert_eq!(of("^ab.*+c"), some("ab", false));
    assert_eq!(of("^ab?+"), some("a", false));
    assert_eq!(of("^ab(?#c)?"), some("a", false));
    assert_eq!(of(r"^ab\E*"), some("a", false));
    assert_eq!(of("^(?=a)"), None);
    assert_eq!(of("^a|b"), None);
    assert_eq!(of("^(?i)a"), None);
    assert_eq!(of("a"), None);
    assert_eq!(of("^"), None);
}

#[test]
fn index_bounds_contain_every_match_and_exact_bounds_only_matches() {
    #[rustfmt::skip]
    const PIECES: &[&str] = &[
        "a", "a", "a", "b", "b", "1", "1", " ", "^", r"\A", "$", "(", "(", "(?:", ")", ")", ")", "|", "|^", "?", "*", "+", "{0}",
        "{1,2}", ".*", "[a|]", "[]a]", r"\Q", r"\E", r"\|", r"\d", "(?i)", "(?#)", "(?=", "(?!", "(?>", "#", "\n", r"\K", r"\x61",
    ];
    let mut texts = vec![String::new()];
    for at in 0..1 + 7 + 49 {
        texts.extend(
            "ab1A |\n"
                .chars()
                .map(|it| format!("{}{it}", texts[at]))
                .collect::<Vec<_>>(),
        );
    }
    let (mut random, mut bounded) = (splitmix::Random::new(1), 0);
    for _ in 0..6_000 {
        let start = ["^", "^", r"\A", "(^", "(?m)^"][random.index(5)];
        let pieces = (0..random.between(1, 6)).map(|_| PIECES[random.index(PIECES.len())]);
        let source: String = std::iter::once(start).chain(pieces).collect();
        let options = ["", "", "i", "m", "x"][random.index(5)];
        if Prefix::all_of(&source, options).is_none() {
            continue;
        }
        let Ok(pattern) = Pattern::compile(&source, options, Edition::CURRENT) else {
            continue;
        };
        bounded += 1;
        let bounds = pattern.index_bounds();
        for text in texts.iter().map(|it| RawBsonRef::String(it)) {
            let is_inside = bounds.intervals.iter().any(|it| it.contains(text));
            let is_match = pattern.matches(text);
            assert!(
                is_inside == is_match || is_inside && !bounds.exact,
                "/{source}/{options} on {text:?}"
            );
        }
    }
    assert!(bounded > 300, "{bounded}");
}

#[test]
fn matches_are_those_of_pcre() {
    let cases: &[(&str, &str, &str, &[&str])] = &[
        ("a(?=b)", "", "ac ab", &["a"]),
        (r"^(?!admin)\w+", "", "administrator", &[]),
        (r"(?<=\$)\d+", "", "3 for $42 or $7", &["42", "7"]),
        ("(?<!a|bc)d", "", "ad bcd xd", &["d"]),
        (r"\b(\w+) \1\b", "i", "a The the thee", &["The the"]),
        (r"(?<q>['`]).*?\k<q>", "", "`it's` 'a'", &["`it's`", "'a'"]),
        (
            r"(a)(?P<n>b)\g{-2}(?P=n)\g1\k{n}",
            "",
            "ababab",
            &["ababab"],
        ),
        ("a*", "", "aéa", &["a", "", "a"]),
        ("", "", "aé", &["", ""]),
        ("(a$)|b", "", "ba\n", &["b", "a"]),
        (r"(*UCP)\b[[:alpha:]]\d", "", "aé1 é٣", &["é٣"]),
        (r"(a)?\1b", "", "b", &[]),
        ("(?>a+)a", "", "aaa", &[]),
        ("a++b|c?+c", "", "aab c", &["aab"]),
        ("(?:ab){1,2}+a", "", "aba", &["aba"]),
        (r"(?<=a)b$", "", "ab\n", &["b"]),
        (r"(?=b)\bb", "", "éb", &["b"]),
        ("^(?!b)", "m", "a\n", &[""]),
        (r"(<)?a(?(1)>|!)", "", "<a> a! <a", &["<a>", "a!"]),
        (r"(*UCP)(?<=\s)\w+", "", "a\u{a0}éa", &["éa"]),
        (r"a\Kb", "", "ab", &["b"]),
        ("(?=é)", "", "éé", &["", ""]),
        ("((?i)a)(?=b)b", "", "AB Ab", &["Ab"]),
    ];
    for (pattern, options, text, expected) in cases {
        let compiled = Pattern::compile_capturing(pattern, options, Edition::Third).unwrap();
        let whole = |groups: Result<Groups, _>| &text[groups.unwrap()[0].clone().unwrap()];
        let all: Vec<&str> = compiled.captures(text).map(whole).collect();
        assert_eq!(all, *expected, "/{pattern}/{options} in {text:?}");
        assert_eq!(found(pattern, options, text), !expected.is_empty());
    }
    for (pattern, why) in [
        ("(?<=a+)b", "not fixed length"),
        (r"(?<=(\Ka))", "not allowed in lookarounds"),
        (r"(a)\2", "non-existent"),
        (r"(a)\k<n>", "non-existent"),
        (r"(?=a)(?R)", "recursion"),
        (r"(a)\g<1>", "subroutine"),
        ("(?=a", "missing closing"),
    ] {
        let error = Pattern::compile(pattern, "", Edition::Third).unwrap_err();
        assert!(error.message.contains(why), "{pattern}: {error}");
    }
}

/// These charges decide which log entries fail, so a change needs a new `Edition`, even if a
/// library upgrade causes it. The second search is quadratic although it never has to backtrack.
#[test]
fn backtracking_is_charged_for_every_iteration() {
    for (pattern, bytes, expected) in [
        ("^(?!b)", 1_000, 144),
        ("^(?:(?=a*$)a)*$", 200, 87_172),
        (r"^(a+)+\1b", 10, 5_249),
    ] {
        let compiled = Pattern::compile(pattern, "", Edition::Third).unwrap();
        let text = "a".repeat(bytes);
        let search = || compiled.matches(RawBsonRef::String(&text));
        let steps = work::metered(work::Limits::for_input(0), search).1;
        assert_eq!(steps, expected, "{pattern}");
    }
}

#[test]
fn a_search_that_exceeds_its_limit_is_an_error() {
    use crate::filter::Filter;
    use crate::projection::Projection;
    use bson::rawdoc;

    // The look-behind makes each step expensive, so that the limit is reached quickly.
    let condition = rawdoc! { "$regex": r"^(a+)+\1b(?<=.{60000})" };
    let document = rawdoc! { "s": ["a".repeat(40)] };
    let element = rawdoc! { "s": { "$elemMatch": condition.clone() } };
    let negated = Filter::parse(&rawdoc! { "s": { "$not": condition } }).unwrap();
    let code = |error: DocumentError| error.kind.code();
    assert_eq!(negated.try_matches(&document).map_err(code), Err(51156));
    let projected = Projection::parse(&element)
        .unwrap()
        .apply_to_match(&document, None);
    assert_eq!(projected.map_err(code), Err(51156));
    let in_apply = work::metered(work::Limits::for_input(0), || negated.matches(&document));
    assert!(in_apply.0.is_err());
    assert_eq!(negated.try_matches(&rawdoc! { "s": "b" }), Ok(true));
}

#[test]
fn earlier_editions_keep_their_matches() {
    let all = |pattern, text| -> Vec<Groups> {
        let compiled = Pattern::compile_capturing(pattern, "", Edition::Second).unwrap();
        compiled.captures(text).map(Result::unwrap).collect()
    };
    assert_eq!(all("", "a"), [[Some(0..0)], [Some(1..1)]]);
    assert_eq!(all("a$", "a\n"), [[Some(0..2)]]);
    assert_eq!(all(r"a\Kb", "ab"), [[Some(0..2)]]);
    assert!(refused("(*UCP)a", "").message.contains("verbs"));
}
