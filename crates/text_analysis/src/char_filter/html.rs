//! Removes HTML markup. An inline tag leaves nothing behind, and any other tag a line break.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::LazyLock;

use super::Step;
use crate::budget::Budget;
use crate::chars::run_length;
use crate::folding::hex_char;
use crate::words::WordSet;

static INLINE_TAGS: LazyLock<WordSet> = LazyLock::new(|| {
    let tags = "a abbr acronym b basefont bdo big cite code dfn em font i img input kbd label q s \
        samp select small span strike strong sub sup textarea tt u var";
    WordSet::new(tags.split(' '), true)
});

/// The entities of HTML 4. A non-breaking space becomes an ordinary one.
static ENTITIES: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
    let entries = include_str!("../../data/html_entities.txt").split_ascii_whitespace();
    entries.filter_map(|it| it.split_once('=')).collect()
});

pub(super) fn strip<'a>(
    text: &'a str,
    kept: &WordSet,
    scratch: &'a mut String,
    budget: &Budget,
) -> Step<'a> {
    let literal = |length: usize| (length, &text[..length]);
    let after = |end: &str| text.find(end).map_or(text.len(), |at| at + end.len());
    ControlFlow::Continue(match text.as_bytes() {
        [b'&', ..] => match entity(text) {
            Some((length, c)) => {
                scratch.clear();
                scratch.push(c);
                (length, scratch)
            }
            None => literal(1),
        },
        [b'<', b'!', b'-', b'-', ..] => (after("-->"), ""),
        _ if text.starts_with("<![CDATA[") => {
            let end = after("]]>");
            (end, text["<![CDATA[".len()..end].trim_end_matches("]]>"))
        }
        [b'<', b'!' | b'?', ..] => (after(">"), ""),
        [b'<', ..] => return tag(text, kept, budget),
        _ => literal(run_length(text, |c| !matches!(c, '<' | '&'))),
    })
}

fn entity(text: &str) -> Option<(usize, char)> {
    let end = 1 + run_length(&text[1..], |c| c.is_ascii_alphanumeric() || c == '#');
    let c = match text.as_bytes()[1..end] {
        [b'#', b'x' | b'X', ..] => hex_char(&text[3..end]),
        [b'#', ..] => char::from_u32(text[2..end].parse().ok()?),
        _ => hex_char(ENTITIES.get(&text[1..end])?),
    }?;
    text[end..].starts_with(';').then_some((end + 1, c))
}

fn tag<'a>(text: &'a str, kept: &WordSet, budget: &Budget) -> Step<'a> {
    let is_closing = text.starts_with("</");
    let inner = &text[1 + usize::from(is_closing)..];
    let (name, rest) = inner.split_at(run_length(inner, |c| {
        c.is_alphanumeric() || "-_.:".contains(c)
    }));
    let is_delimited = rest.starts_with(|c: char| c.is_whitespace() || matches!(c, '/' | '>'));
    if !name.starts_with(char::is_alphabetic) || !is_delimited {
        return ControlFlow::Continue((1, "<"));
    }
    let attributes = attributes_length(rest);
    // If this is no tag, its text is scanned again.
    budget.charge(attributes)?;
    let Some(content) = rest[attributes..].strip_prefix('>') else {
        return ControlFlow::Continue((1, "<"));
    };
    let end = text.len() - content.len();
    let is_code = name.eq_ignore_ascii_case("script") || name.eq_ignore_ascii_case("style");
    ControlFlow::Continue(if kept.contains(name) {
        (end, &text[..end])
    } else if is_code && !is_closing && !text[..end].ends_with("/>") {
        let closes = |at: &usize| {
            content[at + 2..]
                .get(..name.len())
                .is_some_and(|it| it.eq_ignore_ascii_case(name))
        };
        let code = content.match_indices("</").map(|(at, _)| at).find(closes);
        (end + code.unwrap_or(content.len()), "")
    } else {
        (end, if INLINE_TAGS.contains(name) { "" } else { "\n" })
    })
}

/// The offset of the first angle bracket that is not in a quoted value.
fn attributes_length(text: &str) -> usize {
    let (mut quote, mut previous) = (None, ' ');
    run_length(text, |c| {
        match (quote, c) {
            (None, '<' | '>') => return false,
            (None, '"' | '\'') if previous == '=' => quote = Some(c),
            _ if quote == Some(c) => quote = None,
            _ => {}
        }
        if !c.is_whitespace() {
            previous = c;
        }
        true
    })
}
