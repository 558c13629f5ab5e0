//! Character classes in brackets.

use super::{HORIZONTAL, Rewriter, UNICODE_DIGITS, UNICODE_SPACE, UNICODE_WORD, push_literal};

/// One member of a character class.
enum ClassItem {
    Character(char),
    Set(String),
}

impl Rewriter<'_> {
    pub(super) fn class(&mut self) -> Result<(), String> {
        let unterminated = "missing terminating ] for character class";
        let mut text = String::from("[");
        if self.skip("^") {
            text.push('^');
        }
        // A `]` in the first position is a literal.
        let mut first = true;
        while first || !self.rest.starts_with(']') {
            first = false;
            let item = match self.class_item().ok_or(unterminated)?? {
                ClassItem::Set(set) => {
                    text.push_str(&set);
                    continue;
                }
                ClassItem::Character(character) => character,
            };
            push_literal(item, &mut text);
            let is_range = self.rest.starts_with('-') && !self.rest.starts_with("-]");
            if is_range {
                self.skip("-");
                match self.class_item().ok_or(unterminated)?? {
                    ClassItem::Character(end) => {
                        text.push('-');
                        push_literal(end, &mut text);
                    }
                    ClassItem::Set(set) => {
                        push_literal('-', &mut text);
                        text.push_str(&set);
                    }
                }
            }
        }
        self.skip("]");
        text.push(']');
        self.item(&text);
        Ok(())
    }

    /// Parses the next member of the class; `None` at the end of the pattern.
    fn class_item(&mut self) -> Option<Result<ClassItem, String>> {
        let character = self.next()?;
        Some(match character {
            '\\' => self.class_escape(),
            '[' if self.rest.starts_with(':') => match self.posix_class() {
                Some(set) => Ok(ClassItem::Set(set)),
                None => Ok(ClassItem::Character('[')),
            },
            _ => Ok(ClassItem::Character(character)),
        })
    }

    /// Parses `[:name:]`, whose opening bracket has been consumed.
    fn posix_class(&mut self) -> Option<String> {
        let text = self.rest.strip_prefix(':')?;
        let unsigned = text.strip_prefix('^').unwrap_or(text);
        let after = unsigned.trim_start_matches(|it: char| it.is_ascii_lowercase());
        let rest = after.strip_prefix(":]")?;
        let name = &text[..text.len() - after.len()];
        let letters = &unsigned[..unsigned.len() - after.len()];
        if letters.is_empty() {
            return None;
        }
        let members = match letters {
            _ if !self.modes.unicode => None,
            "alpha" => Some(r"\p{L}"),
            "alnum" => Some(r"\p{L}\p{N}"),
            "lower" => Some(r"\p{Ll}"),
            "upper" => Some(r"\p{Lu}"),
            "cntrl" => Some(r"\p{Cc}"),
            "punct" => Some(r"\p{P}[:punct:]"),
            "graph" => Some(r"\p{L}\p{M}\p{N}\p{P}\p{S}\p{Cf}"),
            "print" => Some(r"\p{L}\p{M}\p{N}\p{P}\p{S}\p{Cf}\p{Zs}"),
            "digit" => Some(UNICODE_DIGITS),
            "word" => Some(UNICODE_WORD),
            "space" => Some(UNICODE_SPACE),
            "blank" => Some(HORIZONTAL),
            _ => None,
        };
        let set = match members {
            Some(members) if name == letters => members.to_owned(),
            Some(members) => format!("[^{members}]"),
            None => format!("[:{name}:]"),
        };
        self.rest = rest;
        Some(set)
    }

    fn class_escape(&mut self) -> Result<ClassItem, String> {
        let character = self.next().ok_or("\\ at end of pattern")?;
        Ok(match character {
            'd' | 'w' | 's' | 'h' | 'v' => ClassItem::Set(self.members(character).to_owned()),
            'D' | 'W' | 'S' | 'H' | 'V' => {
                ClassItem::Set(format!("[^{}]", self.members(character)))
            }
            'p' | 'P' => ClassItem::Set(self.property(character)?),
            'b' => ClassItem::Character('\x08'),
            'Q' | 'E' => return Err("\\Q inside a character class is not supported".to_owned()),
            _ => ClassItem::Character(self.escaped_character(character)?),
        })
    }
}
