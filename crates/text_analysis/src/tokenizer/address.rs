//! The `uaxUrlEmail` tokenizer: the longest of a word, a URL and an email address.

use std::ops::ControlFlow;
use std::sync::LazyLock;

use super::{Emit, standard};
use crate::budget::Budget;
use crate::chars::run_length;
use crate::words::WordSet;

static TOP_LEVEL_DOMAINS: LazyLock<WordSet> = LazyLock::new(|| {
    WordSet::new(
        include_str!("../../data/top_level_domains.txt").split_ascii_whitespace(),
        true,
    )
});

pub(super) fn split(
    text: &str,
    length_max: usize,
    budget: &Budget,
    mut emit: impl Emit,
) -> ControlFlow<()> {
    let mut at = 0;
    while at < text.len() {
        let rest = &text[at..];
        let printable = rest
            .bytes()
            .take(length_max)
            .take_while(u8::is_ascii_graphic)
            .count();
        budget.charge(2 * printable)?;
        let address = url(&rest[..printable]).max(email(&rest[..printable]));
        let (word, is_token) = standard::segment(rest, length_max);
        let end = at + word.max(address.unwrap_or(0));
        if is_token || address.is_some() {
            emit(at..end)?;
        }
        at = end;
    }
    ControlFlow::Continue(())
}

/// The length of the leading letters, digits and `symbols`.
fn run(text: &str, symbols: &str) -> usize {
    run_length(text, |c| c.is_ascii_alphanumeric() || symbols.contains(c))
}

fn email(text: &str) -> Option<usize> {
    let local = &text[..run(text, ".!#$%&'*+-/=?^_`{|}~")];
    let domain = host(text[local.len()..].strip_prefix('@')?, true)?;
    (!local.split('.').any(str::is_empty)).then_some(local.len() + 1 + domain)
}

fn url(text: &str) -> Option<usize> {
    let has = |scheme: &&str| {
        text.get(..scheme.len())
            .is_some_and(|it| it.eq_ignore_ascii_case(scheme))
    };
    let scheme = ["http://", "https://", "ftp://", "file://"]
        .into_iter()
        .find(has);
    let mut end = scheme.map_or(0, str::len);
    let login = run(&text[end..], "-._~%:");
    if scheme.is_some() && text[end + login..].starts_with('@') {
        end += login + 1;
    }
    end += host(&text[end..], scheme.is_none()).or((scheme == Some("file://")).then_some(0))?;
    let port = text[end..]
        .strip_prefix(':')
        .map(|it| run_length(it, |c| c.is_ascii_digit()));
    end += port
        .filter(|digits| *digits > 0)
        .map_or(0, |digits| digits + 1);
    if text[end..].starts_with(['/', '?', '#']) {
        end += run(&text[end..], "/?#$-_.+!*'(),%;:@&=~");
    }
    Some(end)
}

fn host(text: &str, needs_known_domain: bool) -> Option<usize> {
    let (mut start, mut end) = (0, None);
    for label in text[..run(text, "-.")].split('.') {
        if label.is_empty() || label.starts_with('-') || label.ends_with('-') {
            break;
        }
        if !needs_known_domain || (start > 0 && TOP_LEVEL_DOMAINS.contains(label)) {
            end = Some(start + label.len());
        }
        start += label.len() + 1;
    }
    end
}
