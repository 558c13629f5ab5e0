//! A minimal JavaScript tokenizer that tracks nesting: comments, strings, template literals,
//! regular expressions and brackets. It resumes at line boundaries, so that reading a long
//! statement line by line takes linear time.

use std::ops::Range;

/// A `/` after one of these words starts a regular expression.
const BEFORE_EXPRESSION: [&str; 10] = [
    "return", "typeof", "case", "in", "of", "else", "do", "void", "throw", "await",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An identifier, a keyword or a number.
    Word,
    /// A string, a regular expression or a part of a template literal.
    Literal,
    Punctuation,
    Comment,
    Space,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Open {
    /// An open bracket, with the byte that closes it.
    Bracket(u8),
    /// An open string or template literal, with the quote that closes it.
    Quote(u8),
    /// The open parenthesis of an `if`, `while` or `for`. A statement follows its `)`, so a `/`
    /// there starts a regular expression.
    Condition,
    Comment,
}

/// The last token other than a space or a comment.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Last {
    /// The end of an operand, after which `/` is a division.
    Operand,
    /// An operator, which needs another operand.
    Operator,
    /// A dot, after which a keyword is a property.
    Dot,
    /// `if`, `while` or `for`.
    Conditional,
    #[default]
    Other,
}

#[derive(Default)]
pub(crate) struct Scanner {
    open: Vec<Open>,
    last: Last,
    /// Whether a bracket or a string is malformed, which more input cannot repair.
    is_malformed: bool,
}

impl Scanner {
    pub fn is_top_level(&self) -> bool {
        self.open.is_empty()
    }

    pub fn needs_more(&self) -> bool {
        (!self.is_top_level() || self.last == Last::Operator) && !self.is_malformed
    }

    /// Scans `text`, which must consist of whole lines.
    pub fn feed(&mut self, text: &str) {
        let mut at = 0;
        while let Some((_, range)) = self.next(text, at) {
            at = range.end;
        }
    }

    /// The token that starts at the byte offset `start`.
    pub fn next(&mut self, text: &str, start: usize) -> Option<(Kind, Range<usize>)> {
        let rest = &text[start..];
        let bytes = rest.as_bytes();
        let first = *bytes.first()?;
        let closes_condition = first == b')' && self.open.last() == Some(&Open::Condition);
        let until = |is_end: fn(char) -> bool| rest.find(is_end).unwrap_or(rest.len());
        let (kind, length) = match self.open.last() {
            Some(Open::Comment) => (Kind::Comment, self.comment(rest)),
            Some(&Open::Quote(quote)) => (Kind::Literal, self.quoted(bytes, quote)),
            _ if rest.starts_with("//") || (start == 0 && rest.starts_with("#!")) => {
                (Kind::Comment, until(|it| it == '\n'))
            }
            _ if rest.starts_with("/*") => {
                self.open.push(Open::Comment);
                (Kind::Comment, 2)
            }
            _ if matches!(first, b'"' | b'\'' | b'`') => {
                self.open.push(Open::Quote(first));
                (Kind::Literal, 1)
            }
            _ if rest.starts_with(char::is_whitespace) => {
                (Kind::Space, until(|it| !it.is_whitespace()))
            }
            _ if rest.starts_with(is_word) => (Kind::Word, until(|it| !is_word(it))),
            _ => match (first == b'/' && self.last != Last::Operand).then(|| regex_length(bytes)) {
                Some(Some(length)) => (Kind::Literal, length),
                _ => (Kind::Punctuation, self.punctuation(bytes)),
            },
        };
        let token = &rest[..length];
        self.last = match (kind, token) {
            (Kind::Comment | Kind::Space, _) => self.last,
            (Kind::Word, _) if self.last == Last::Dot => Last::Operand,
            (Kind::Word, "if" | "while" | "for") => Last::Conditional,
            (Kind::Word, _) if BEFORE_EXPRESSION.contains(&token) => Last::Other,
            (Kind::Literal, _) if token.ends_with("${") => Last::Other,
            (Kind::Punctuation, ")") if closes_condition => Last::Other,
            (Kind::Word | Kind::Literal, _) | (_, ")" | "]" | "++" | "--") => Last::Operand,
            (_, ".") => Last::Dot,
            (_, "+" | "," | "=" | "|" | "&") => Last::Operator,
            _ => Last::Other,
        };
        Some((kind, start..start + length))
    }

    fn comment(&mut self, rest: &str) -> usize {
        rest.find("*/").map_or(rest.len(), |end| {
            self.open.pop();
            end + 2
        })
    }

    fn quoted(&mut self, bytes: &[u8], quote: u8) -> usize {
        let mut at = 0;
        while at < bytes.len() {
            match &bytes[at..] {
                [b'\\', b'\r', b'\n', ..] => at += 2,
                [b'\\', ..] => at += 1,
                [b'$', b'{', ..] if quote == b'`' => {
                    self.open.push(Open::Bracket(b'}'));
                    return at + 2;
                }
                [byte, ..] if *byte == quote || (*byte == b'\n' && quote != b'`') => {
                    self.is_malformed |= *byte != quote;
                    self.open.pop();
                    return at + 1;
                }
                _ => {}
            }
            at += 1;
        }
        bytes.len()
    }

    fn punctuation(&mut self, bytes: &[u8]) -> usize {
        match bytes {
            [b'+', b'+', ..] | [b'-', b'-', ..] => return 2,
            [b'(', ..] if self.last == Last::Conditional => self.open.push(Open::Condition),
            [b')', ..] if self.open.last() == Some(&Open::Condition) => drop(self.open.pop()),
            [b'(', ..] => self.open.push(Open::Bracket(b')')),
            [b'[', ..] => self.open.push(Open::Bracket(b']')),
            [b'{', ..] => self.open.push(Open::Bracket(b'}')),
            [closing @ (b')' | b']' | b'}'), ..] => {
                self.is_malformed |= self.open.pop() != Some(Open::Bracket(*closing));
            }
            _ => {}
        }
        1
    }
}

fn is_word(character: char) -> bool {
    character.is_ascii_alphanumeric()
        || matches!(character, '_' | '$')
        || !(character.is_ascii() || character.is_whitespace())
}

/// The length of the regular expression at the start of `bytes`, without its flags.
fn regex_length(bytes: &[u8]) -> Option<usize> {
    let (mut at, mut in_class) = (1, false);
    loop {
        match *bytes.get(at)? {
            b'\\' => at += 1,
            b'[' => in_class = true,
            b']' => in_class = false,
            b'/' if !in_class => return Some(at + 1),
            b'\n' => return None,
            _ => {}
        }
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_brackets_templates_and_comments_need_more_input() {
        for (text, needs_more) in [
            ("f({a: [1,\n", true),
            ("f({a: [1,\n2]})\n", false),
            ("'(' + \"[\" // {\n", false),
            ("/* (\n", true),
            ("/* (\n*/ 1\n", false),
            ("`a ${f({})} (\n", true),
            ("`a ${`b${1}`} (\n`\n", false),
            ("f(/[/(]\\/'/)\n", false),
            ("a = b / (c / 2\n", true),
            ("i++ / (c / 2\n", true),
            ("'é\\é\\\n", true),
            ("f({a: 'b})\n", false),
            ("o.in / (2 / 1\n", true),
            ("if (a) /[`(]/.test(b)\n", false),
            ("'a' +\n", true),
            ("f({a: 1)\n", false),
        ] {
            let mut scanner = Scanner::default();
            text.split_inclusive('\n').for_each(|it| scanner.feed(it));
            assert_eq!(scanner.needs_more(), needs_more, "{text}");
        }
    }
}
