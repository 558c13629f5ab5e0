//! Extracts the literal prefixes of an anchored pattern; every match starts with one of them.
//!
//! The analysis is conservative: unknown syntax yields shorter prefixes or none.

/// Alternatives are expanded into at most this many prefixes.
const PREFIXES_MAX: usize = 16;

/// The literal text at the start of a match, such as `abc` for `^abc.*z`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Prefix {
    pub text: String,
    /// Whether the pattern continues after the prefix, so that the prefix does not imply a match.
    pub is_partial: bool,
    is_anchored: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    Literal(char),
    /// The start of the subject.
    Anchor,
    /// Any other atom or assertion.
    Other,
    /// The start of a group; the flag is false for a lookaround or an atomic group.
    Open(bool),
    Close,
    Bar,
    /// A quantifier that may allow zero repetitions.
    Optional,
    Plus,
}

/// A group whose end has not been reached.
struct Group {
    is_plain: bool,
    /// The prefixes of the completed alternatives.
    finished: Vec<Prefix>,
    current: Vec<Prefix>,
}

impl Prefix {
    /// The prefixes of a valid pattern under `options`; `None` if a match can start with anything.
    pub fn all_of(pattern: &str, options: &str) -> Option<Vec<Prefix>> {
        if !pattern.contains('^') && !pattern.contains("\\A") {
            return None;
        }
        let mut tokens = tokens(pattern, options)?.into_iter().peekable();
        let mut groups = vec![Group::new(true)];
        while let Some(token) = tokens.next() {
            let mut item = match token {
                Token::Literal(literal) => vec![Prefix {
                    text: literal.into(),
                    ..Prefix::default()
                }],
                Token::Anchor => vec![Prefix {
                    is_anchored: true,
                    ..Prefix::default()
                }],
                Token::Open(is_plain) => {
                    groups.push(Group::new(is_plain));
                    continue;
                }
                Token::Bar => {
                    groups.last_mut()?.end_alternative();
                    continue;
                }
                Token::Close => groups.pop()?.finish(),
                Token::Other | Token::Optional | Token::Plus => anything(),
            };
            if tokens.next_if_eq(&Token::Plus).is_some() {
                item.iter_mut().for_each(|it| it.is_partial = true);
            }
            if matches!(tokens.peek(), Some(Token::Optional | Token::Plus)) {
                item = anything();
            }
            groups.last_mut()?.append(&item);
        }
        // If tokenizing stopped early, a group may still be open and could be optional.
        let is_cut = groups.len() > 1;
        let mut whole = groups.swap_remove(0);
        if is_cut {
            whole.append(&anything());
        }
        let prefixes = whole.finish();
        let is_useful = |it: &Prefix| it.is_anchored && !it.text.is_empty();
        prefixes.iter().all(is_useful).then_some(prefixes)
    }

    fn append(&mut self, next: &Prefix) {
        if next.is_anchored && !self.text.is_empty() {
            self.is_partial = true;
        }
        if !self.is_partial {
            self.text.push_str(&next.text);
            self.is_anchored |= next.is_anchored;
            self.is_partial = next.is_partial;
        }
    }
}

fn anything() -> Vec<Prefix> {
    vec![Prefix {
        is_partial: true,
        ..Prefix::default()
    }]
}

impl Group {
    fn new(is_plain: bool) -> Group {
        Group {
            is_plain,
            finished: Vec::new(),
            current: vec![Prefix::default()],
        }
    }

    fn append(&mut self, item: &[Prefix]) {
        if let [only] = item {
            return self.current.iter_mut().for_each(|it| it.append(only));
        }
        if self.current.len() * item.len() > PREFIXES_MAX {
            return self.append(&anything());
        }
        for before in std::mem::take(&mut self.current) {
            if before.is_partial {
                self.current.push(before);
                continue;
            }
            self.current.extend(item.iter().map(|next| {
                let mut longer = before.clone();
                longer.append(next);
                longer
            }));
        }
    }

    fn end_alternative(&mut self) {
        let current = std::mem::replace(&mut self.current, vec![Prefix::default()]);
        self.finished.extend(current);
    }

    fn finish(mut self) -> Vec<Prefix> {
        self.end_alternative();
        if self.is_plain && self.finished.len() <= PREFIXES_MAX {
            self.finished
        } else {
            anything()
        }
    }
}

/// The tokens up to the first unknown syntax; `None` if a `|` follows it, since that alternative
/// could start with anything.
fn tokens(pattern: &str, options: &str) -> Option<Vec<Token>> {
    let inline = pattern.strip_prefix("(?").and_then(|it| it.split_once(')'));
    let inline = inline.filter(|(flags, _)| flags.chars().all(|flag| "ims".contains(flag)));
    let (inline, mut rest) = inline.unwrap_or(("", pattern));
    let has = |flag| options.contains(flag) || inline.contains(flag);
    let (ignores_case, is_multi_line, is_extended) = (has('i'), has('m'), has('x'));
    let literal = |it: char| {
        if ignores_case && (it.is_ascii_alphabetic() || !it.is_ascii()) {
            Token::Other
        } else {
            Token::Literal(it)
        }
    };
    let mut tokens = Vec::new();
    // A final `.*` excludes no string.
    while !rest.is_empty() && rest != ".*" {
        if let Some(quoted) = rest.strip_prefix("\\Q") {
            let (text, after) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            tokens.extend(text.chars().map(literal));
            rest = after;
        } else if is_extended && rest.starts_with([' ', '\t', '\n', '\r']) {
            rest = &rest[1..];
        } else if let Some((token, bytes)) = next_token(rest, is_extended) {
            tokens.push(match token {
                Token::Literal(it) => literal(it),
                Token::Anchor if is_multi_line && rest.starts_with('^') => Token::Other,
                token => token,
            });
            rest = &rest[bytes..];
        } else {
            // Unknown syntax may be a no-op, such as a comment. A quantifier after it would apply
            // to the previous atom, so treat that atom as optional.
            let is_atom = ["[", "(?<", "(?P", "\\p", "\\P", "\\x"]
                .iter()
                .any(|start| rest.starts_with(start));
            tokens.push(if is_atom {
                Token::Other
            } else {
                Token::Optional
            });
            return (!rest.contains('|')).then_some(tokens);
        }
    }
    Some(tokens)
}

/// The token that `text` starts with, and its length.
fn next_token(text: &str, is_extended: bool) -> Option<(Token, usize)> {
    let mut characters = text.chars();
    let first = characters.next()?;
    let token = match first {
        '\\' => {
            let escaped = characters.next()?;
            let token = match escaped {
                'A' => Token::Anchor,
                _ if "bBdDsSwWzZnrt".contains(escaped) => Token::Other,
                _ if escaped.is_ascii_alphanumeric() => return None,
                _ => Token::Literal(escaped),
            };
            return Some((token, 1 + escaped.len_utf8()));
        }
        '[' => return Some((Token::Other, class_bytes(text)?)),
        '(' if text[1..].starts_with(['?', '*']) => {
            let known = ["(?:", "(?=", "(?!", "(?>", "(?<=", "(?<!"];
            let start = known.iter().find(|start| text.starts_with(**start))?;
            return Some((Token::Open(*start == "(?:"), start.len()));
        }
        '(' => Token::Open(true),
        ')' => Token::Close,
        '|' => Token::Bar,
        '^' => Token::Anchor,
        '*' | '?' | '{' => Token::Optional,
        '+' => Token::Plus,
        '.' | '$' | ']' | '}' => Token::Other,
        // In extended mode this starts a comment or may be white space, so stop here.
        _ if is_extended && (first == '#' || !first.is_ascii_graphic()) => return None,
        _ => Token::Literal(first),
    };
    Some((token, first.len_utf8()))
}

/// The length of the character class that `text` starts with, if it is a simple one.
fn class_bytes(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let first = if text.starts_with("[^") { 2 } else { 1 };
    let mut at = first;
    loop {
        match bytes.get(at)? {
            b']' if at > first => return Some(at + 1),
            b'[' | b']' => return None,
            b'\\' if b"QEc".contains(bytes.get(at + 1)?) => return None,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}
