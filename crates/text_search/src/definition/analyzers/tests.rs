//! Custom analyzers from their definitions. Most inputs and outputs are the examples of the Atlas
//! Search manual.

use std::ops::ControlFlow;

use bson::{RawArrayBuf, RawBson, RawDocumentBuf, rawbson, rawdoc};

use crate::Definition;

fn kind(name: &str) -> RawBson {
    rawbson!({ "type": name })
}

fn chain(before: &[RawBson], tokenizer: RawBson, after: &[RawBson]) -> RawBson {
    let [before, after] = [before, after].map(|it| RawArrayBuf::from_iter(it.iter().cloned()));
    rawbson!({ "name": "a", "charFilters": before, "tokenizer": tokenizer, "tokenFilters": after })
}

fn definition(analyzer: RawBson) -> RawDocumentBuf {
    rawdoc! { "analyzer": "a", "mappings": {}, "analyzers": [analyzer] }
}

/// The terms, and the parts of `text` that they come from.
fn analyze(analyzer: RawBson, text: &str) -> [String; 2] {
    let definition = Definition::parse(&definition(analyzer)).unwrap();
    let (mut terms, mut sources) = (Vec::new(), Vec::new());
    definition
        .default_search_analyzer
        .analyze(text, &mut |token| {
            terms.push(token.term.to_owned());
            sources.push(&text[token.source]);
            ControlFlow::Continue(())
        });
    [terms.join("|"), sources.join("|")]
}

#[track_caller]
fn filters(tokenizer: &str, filters: &[RawBson], text: &str, expected: &str) {
    assert_eq!(
        analyze(chain(&[], kind(tokenizer), filters), text)[0],
        expected
    );
}

fn regex(pattern: &str, replacement: &str, matches: &str) -> RawBson {
    rawbson!({ "type": "regex", "pattern": pattern, "replacement": replacement, "matches": matches })
}

fn grams(name: &str, min: i32, max: i32) -> RawBson {
    rawbson!({ "type": name, "minGram": min, "maxGram": max })
}

#[test]
fn character_filters_keep_the_offsets_of_the_original() {
    let html = rawbson!({ "type": "htmlStrip", "ignoredTags": ["a"] });
    let phone = rawbson!({ "type": "mapping", "mappings": { "-": "", "(": "", ")": "" } });
    let longest = rawbson!({ "type": "mapping", "mappings": { "&": " and ", "&&": "é" } });
    for (before, text, expected) in [
        (
            vec![html.clone()],
            "<head> This <b x='>'>page</b></head><a>",
            ["This|page|<a>", "This|page|<a>"],
        ),
        (
            vec![kind("icuNormalize")],
            "Phone №",
            ["phone|no", "Phone|№"],
        ),
        (
            vec![phone],
            "(123)-456-7890",
            ["1234567890", "123)-456-7890"],
        ),
        (
            vec![kind("persian")],
            "صحبت\u{200c}کرد",
            ["صحبت|کرد", "صحبت|کرد"],
        ),
        (
            vec![html, longest],
            "<p>R&amp;D &&",
            ["R|and|D|é", "R|&amp;|D|&&"],
        ),
    ] {
        assert_eq!(
            analyze(chain(&before, kind("whitespace"), &[]), text),
            expected
        );
    }
}

#[test]
fn tokenizers() {
    for (tokenizer, text, expected) in [
        (
            grams("edgeGram", 2, 7),
            "try to sign-in",
            "tr|try|try |try t|try to|try to ",
        ),
        (
            grams("nGram", 4, 6),
            "The te",
            "The |The t|The te|he t|he te|e te",
        ),
        (kind("keyword"), "try to sign-in", "try to sign-in"),
        (kind("standard"), "(123).456.9870", "123|456.9870"),
        (
            kind("uaxUrlEmail"),
            "to lewinsky@example.com.",
            "to|lewinsky@example.com",
        ),
        (
            rawbson!({ "type": "standard", "maxTokenLength": 3 }),
            "meeting réunion",
            "mee|tin|g|réu|nio|n",
        ),
        (
            rawbson!({ "type": "regexSplit", "pattern": "[-. ]+" }),
            "(123).456.9870",
            "(123)|456|9870",
        ),
        (
            rawbson!({ "type": "regexCaptureGroup", "pattern": r"\b\d{3}-?(\d{3})\b", "group": 1 }),
            "123-456 1234567 987654",
            "456|654",
        ),
    ] {
        assert_eq!(analyze(chain(&[], tokenizer, &[]), text), [expected; 2]);
    }
}

#[test]
fn filters_that_change_terms() {
    let title = "The team's weekly meeting";
    let swedish = "Först talade chefen för försäljningsavdelningen";
    filters("standard", &[kind("asciiFolding")], "Siân", "Sian");
    filters(
        "standard",
        &[kind("englishPossessive")],
        title,
        "The|team|weekly|meeting",
    );
    filters(
        "standard",
        &[kind("lowercase"), kind("porterStemming")],
        title,
        "the|team'|weekli|meet",
    );
    filters(
        "keyword",
        &[kind("icuFolding")],
        "Den här Łódź–ΜΆΪΟΣ ß ৭ 한",
        "den har lodz-μαιοσ ss 7 한",
    );
    let long = rawbson!({ "type": "length", "min": 20 });
    filters(
        "standard",
        &[kind("icuFolding"), long],
        swedish,
        "forsaljningsavdelningen",
    );
    let nfkc = rawbson!({ "type": "icuNormalizer", "normalizationForm": "nfkc" });
    filters("whitespace", &[nfkc], "See ①", "See|1");
    filters("whitespace", &[kind("icuNormalizer")], "e\u{301} ①", "é|①");
    filters(
        "keyword",
        &[kind("trim"), kind("reverse")],
        " auerbach@example.com\n",
        "moc.elpmaxe@hcabreua",
    );
    let french = rawbson!({ "type": "snowballStemming", "stemmerName": "french" });
    filters(
        "standard",
        &[kind("lowercase"), french],
        "Cette page traite des réunions",
        "cet|pag|trait|de|réunion",
    );
    let stop = rawbson!({ "type": "stopword", "tokens": ["is", "the", ""] });
    filters(
        "whitespace",
        std::slice::from_ref(&stop),
        "The head of the sales",
        "head|of|sales",
    );
    filters(
        "whitespace",
        &[regex(r"^(?!\$)\w+", "", "all"), stop],
        "costs $5",
        "$5",
    );
}

#[test]
fn filters_that_add_tokens() {
    filters(
        "standard",
        &[kind("daitchMokotoffSoundex")],
        "AUERBACH",
        "AUERBACH|097400|097500",
    );
    filters(
        "standard",
        &[grams("edgeGram", 4, 7)],
        "The team's",
        "team|team'|team's",
    );
    filters(
        "standard",
        &[grams("nGram", 4, 7)],
        "The board",
        "boar|board|oard",
    );
    let shingle = rawbson!({ "type": "shingle", "minShingleSize": 2, "maxShingleSize": 3 });
    filters("standard", &[shingle], "a b c", "a|a b|a b c|b|b c|c");
    let both = ["keywordRepeat", "porterStemming", "removeDuplicates"].map(kind);
    filters(
        "standard",
        &both,
        "team team meeting",
        "team|team|meeting|meet",
    );
    let original = rawbson!({
        "type": "wordDelimiterGraph",
        "delimiterOptions": { "preserveOriginal": true },
        "protectedWords": { "words": ["SIGN_IN"], "ignoreCase": false },
    });
    filters(
        "whitespace",
        &[original, kind("flattenGraph")],
        "sign-in SIGN_IN",
        "sign-in|sign|in|SIGN_IN",
    );
    let numbers = rawbson!({ "type": "wordDelimiterGraph", "delimiterOptions": { "generateWordParts": false } });
    filters(
        "whitespace",
        &[numbers],
        "huddle on tHe StandUpApp2",
        "huddle|on|2",
    );
}

#[test]
fn patterns_have_javas_meaning() {
    for (pattern, replacement, text, expected) in [
        (
            r"^([a-z0-9_\.-]+)@([\da-z\.-]+)\.([a-z\.]{2,5})$",
            "redacted",
            "auerbach@example.com",
            "redacted",
        ),
        (r"(\w+) (\w+)", r"$2\$$10", "a b", "b$a0"),
        (r"[^\w\s]", "", "café ٣!", "caf "),
        (r"\p{Punct}|\p{Lu}", "", "Éa$b", "ab"),
        (r"(?i)[^a]B", "-", "Ab cb", "Ab -"),
        (r"(.)\1+", "$1", "aaéébc", "aébc"),
        (r"(?<=a(b{1,2}))c", "$1", "abbc c", "abbbb c"),
        (r"\<.+?\>", "", "<a>b<c>", "b"),
        (r"a*+a|\Q.*\E", "-", "aa.*", "aa-"),
        (r"(a*)*", "-", "éab", "-é--b-"),
        (r"[a-z&&[^b]]", "", "abc", "b"),
    ] {
        filters(
            "keyword",
            &[regex(pattern, replacement, "all")],
            text,
            expected,
        );
    }
    filters("keyword", &[regex("a", "b", "first")], "aa", "ba");
}

#[test]
fn errors_name_the_problem() {
    let with = |filters: &[RawBson]| chain(&[], kind("standard"), filters);
    let filter = |filter| definition(with(&[filter]));
    let autocomplete = rawbson!({ "fields": { "f": { "type": "autocomplete", "analyzer": "a" } } });
    for (definition, expected) in [
        (
            filter(kind("kStemming")),
            r#"unsupported type: "kStemming""#,
        ),
        (filter(kind("stopword")), r#"requires "tokens""#),
        (
            filter(grams("nGram", 3, 2)),
            r#""minGram" greater than "maxGram""#,
        ),
        (
            filter(rawbson!({ "type": "snowballStemming", "stemmerName": "kp" })),
            r#"unsupported stemmer: "kp""#,
        ),
        (
            filter(regex("(", "", "all")),
            "not a valid regular expression",
        ),
        (
            filter(regex(&"(".repeat(4000), "", "all")),
            "not a valid regular expression",
        ),
        (
            filter(regex("((a{999}){999}){999}", "", "all")),
            "too large",
        ),
        (filter(regex(r"\Ga", "", "all")), r"uses \G"),
        (filter(regex("(a)", "$2", "all")), "must refer to groups"),
        (
            definition(with(&vec![kind("trim"); 33])),
            "more than 32 entries",
        ),
        (
            definition(rawbson!({ "name": "lucene.a" })),
            r#"cannot start with "lucene.""#,
        ),
        (
            rawdoc! { "mappings": {}, "analyzers": [with(&[]), with(&[])] },
            "must be unique",
        ),
        (
            rawdoc! { "mappings": {}, "analyzer": "lucene.nori" },
            r#"unsupported analyzer: "lucene.nori""#,
        ),
        (
            rawdoc! { "mappings": autocomplete, "analyzers": [with(&[grams("nGram", 1, 2)])] },
            "cannot use edgeGram",
        ),
    ] {
        let error = Definition::parse(&definition).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
