//! Translates PCRE syntax to that of the `regex` and `fancy-regex` crates:
//! <https://www.pcre.org/current/doc/html/pcre2syntax.html>.
//!
//! A single pass over the characters. Groups become non-capturing if the caller only tests for a
//! match. Characters whose meaning differs between the syntaxes are written as numeric escapes.

mod class;

use std::collections::BTreeMap;
use std::fmt::Write;

use document::Edition;

/// The options that affect parsing; a group may change them for the rest of its contents.
#[derive(Debug, Clone, Copy)]
pub(super) struct Modes {
    /// `^` and `$` match at line breaks.
    pub multi_line: bool,
    /// White space and comments are ignored.
    pub extended: bool,
    /// `(*UCP)`: digits, letters and spaces include those of all Unicode scripts.
    pub unicode: bool,
}

const BACK_REFERENCE: &str = "a back-reference is not supported";
/// PCRE's bound on the counts of a repetition.
const REPETITION_MAX: u32 = 65_535;
const DIGITS: &str = "0-9";
const WORD: &str = "0-9A-Za-z_";
const SPACE: &str = r"\t\n\x0B\x0C\r\x20";
const UNICODE_DIGITS: &str = r"\p{Nd}";
const UNICODE_WORD: &str = r"\p{L}\p{N}_";
const UNICODE_SPACE: &str = r"\p{Z}\t\n\x0B\x0C\r\x{85}\x{180E}";
const HORIZONTAL: &str = r"\t\x20\xA0\x{1680}\x{180E}\x{2000}-\x{200A}\x{202F}\x{205F}\x{3000}";
const VERTICAL: &str = r"\n\x0B\x0C\r\x{85}\x{2028}\x{2029}";

/// An assertion that always succeeds and makes the backtracking engine count one backtrack.
pub(super) const COUNTED_STEP: &str = "(?!(*FAIL))";

/// A pattern for the backtracking engine.
pub(super) struct Rewritten {
    pub text: String,
    pub back_references: usize,
}

/// The pattern for the linear engine, or why it cannot run there.
pub(super) fn linear(
    pattern: &str,
    modes: Modes,
    captures: bool,
    edition: Edition,
) -> Result<String, String> {
    let group = if captures { "(" } else { "(?:" };
    Ok(Rewriter::run(pattern, modes, edition, group, None)?.out)
}

/// The pattern for the backtracking engine, or why it is invalid.
pub(super) fn backtracking(pattern: &str, modes: Modes) -> Result<Rewritten, String> {
    // A back-reference may precede its group, so a first pass collects the names.
    let names = Rewriter::run(pattern, modes, Edition::Third, "(", Some(&Names::new()))?.names;
    let done = Rewriter::run(pattern, modes, Edition::Third, "(", Some(&names))?;
    let exists = |group: &usize| (1..=done.group_count).contains(group);
    if !done.references.iter().all(exists) {
        return Err("reference to non-existent subpattern".to_owned());
    }
    Ok(Rewritten {
        text: done.out,
        back_references: done.references.len(),
    })
}

/// The numbers of named groups.
type Names = BTreeMap<String, usize>;

/// The kind of the previous token, which decides whether a quantifier is valid.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Preceding {
    Nothing,
    Item,
    Quantifier,
}

struct Rewriter<'p> {
    rest: &'p str,
    out: String,
    modes: Modes,
    /// For each open group: the modes outside it, and where it starts in `out`.
    enclosing: Vec<(Modes, usize)>,
    /// Where the last item starts in `out`.
    item_start: usize,
    /// The opening syntax emitted for a PCRE capture group.
    group: &'static str,
    /// The number of capture groups seen so far.
    group_count: usize,
    after: Preceding,
    edition: Edition,
    names: Names,
    /// The names of all groups, if this is for the backtracking engine.
    backtracking: Option<&'p Names>,
    /// The group of each back-reference; 0 if it is unresolved.
    references: Vec<usize>,
}

impl<'p> Rewriter<'p> {
    fn run(
        pattern: &'p str,
        modes: Modes,
        edition: Edition,
        group: &'static str,
        backtracking: Option<&'p Names>,
    ) -> Result<Self, String> {
        let mut rewriter = Rewriter {
            rest: pattern,
            out: String::with_capacity(pattern.len() + 16),
            modes,
            enclosing: Vec::new(),
            item_start: 0,
            group_count: 0,
            group,
            after: Preceding::Nothing,
            edition,
            names: Names::new(),
            backtracking,
            references: Vec::new(),
        };
        rewriter.leading_verbs();
        while let Some(character) = rewriter.next() {
            rewriter.step(character)?;
        }
        if !rewriter.enclosing.is_empty() {
            return Err("missing closing parenthesis".to_owned());
        }
        Ok(rewriter)
    }

    fn backtracks(&self) -> bool {
        self.backtracking.is_some()
    }

    fn next(&mut self) -> Option<char> {
        let character = self.peek()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn skip(&mut self, expected: &str) -> bool {
        match self.rest.strip_prefix(expected) {
            Some(rest) => {
                self.rest = rest;
                true
            }
            None => false,
        }
    }

    /// Consumes the input through `end`, and returns the text before it.
    fn take_until(&mut self, end: &str) -> Option<String> {
        let length = self.rest.find(end)?;
        let taken = self.rest[..length].to_owned();
        self.rest = &self.rest[length + end.len()..];
        Some(taken)
    }

    /// Consumes leading verbs. `(*UTF)` and `(*UTF8)` are no-ops: subjects are always UTF-8.
    fn leading_verbs(&mut self) {
        loop {
            if self.edition >= Edition::Third && self.skip("(*UCP)") {
                self.modes.unicode = true;
            } else if !self.skip("(*UTF8)") && !self.skip("(*UTF)") {
                return;
            }
        }
    }

    /// The class members that `\d`, `\w`, `\s`, `\h` or `\v` stands for; `letter` may be upper
    /// case.
    fn members(&self, letter: char) -> &'static str {
        match (letter.to_ascii_lowercase(), self.modes.unicode) {
            ('d', false) => DIGITS,
            ('d', true) => UNICODE_DIGITS,
            ('w', false) => WORD,
            ('w', true) => UNICODE_WORD,
            ('s', false) => SPACE,
            ('s', true) => UNICODE_SPACE,
            ('h', _) => HORIZONTAL,
            _ => VERTICAL,
        }
    }

    fn item(&mut self, text: &str) {
        self.item_start = self.out.len();
        self.out.push_str(text);
        self.after = Preceding::Item;
    }

    fn literal(&mut self, character: char) {
        self.item_start = self.out.len();
        push_literal(character, &mut self.out);
        self.after = Preceding::Item;
    }

    fn set(&mut self, negated: bool, members: &str) {
        let caret = if negated { "^" } else { "" };
        // Case folding must not extend a predefined set.
        let text = format!("(?-i:[{caret}{members}])");
        self.item(&text);
    }

    fn step(&mut self, character: char) -> Result<(), String> {
        match character {
            '\\' => return self.escape(),
            '[' => return self.class(),
            '(' => return self.group(),
            '*' | '+' | '?' => return self.quantifier(character.to_string()),
            '{' => match repetition(self.rest) {
                Some(length) => {
                    let counts = self.rest[..length - 1].split(',');
                    if counts
                        .flat_map(str::parse)
                        .any(|count: u64| count > REPETITION_MAX.into())
                    {
                        return Err("number too big in {} quantifier".to_owned());
                    }
                    let repetition = format!("{{{}", &self.rest[..length]);
                    self.rest = &self.rest[length..];
                    return self.quantifier(repetition);
                }
                None => self.literal('{'),
            },
            ')' => {
                let opened = self
                    .enclosing
                    .pop()
                    .ok_or("unmatched closing parenthesis")?;
                self.item(")");
                (self.modes, self.item_start) = opened;
            }
            '|' => {
                self.out.push('|');
                self.after = Preceding::Nothing;
            }
            // In PCRE, a multi-line `^` does not match after a trailing newline.
            '^' if self.modes.multi_line && self.backtracks() => self.assertion(r"(?:^(?!\z)|\A)"),
            '^' => {
                self.out.push('^');
                self.after = Preceding::Nothing;
            }
            '$' if !self.modes.multi_line => self.end_of_text(),
            '$' => {
                self.out.push('$');
                self.after = Preceding::Nothing;
            }
            '.' => self.item("."),
            '#' if self.modes.extended => {
                if self.take_until("\n").is_none() {
                    self.rest = "";
                }
            }
            space if self.modes.extended && space.is_ascii_whitespace() => {}
            _ => self.literal(character),
        }
        Ok(())
    }

    fn quantifier(&mut self, mut text: String) -> Result<(), String> {
        if self.after != Preceding::Item {
            return Err("quantifier does not follow a repeatable item".to_owned());
        }
        let is_possessive = self.skip("+");
        if is_possessive && !self.backtracks() {
            return Err("possessive quantifiers are not supported".to_owned());
        }
        if !is_possessive && self.skip("?") {
            text.push('?');
        }
        if self.backtracks() {
            let item = self.out.split_off(self.item_start);
            text = format!("(?:{item}{COUNTED_STEP}){text}");
        }
        if is_possessive {
            text = format!("(?>{text})");
        }
        self.out.push_str(&text);
        self.after = Preceding::Quantifier;
        Ok(())
    }

    fn group(&mut self) -> Result<(), String> {
        if self.skip("*") {
            return Err("verbs are not supported".to_owned());
        }
        if !self.skip("?") {
            self.group_count += 1;
            self.open(self.group);
            return Ok(());
        }
        if self.backtracks() {
            if let Some(kind) = ["=", "!", "<=", "<!", ">"]
                .into_iter()
                .find(|kind| self.skip(kind))
            {
                self.open(&format!("(?{kind}"));
                return Ok(());
            }
            if self.skip("(") {
                return self.conditional();
            }
            if self.skip("P=") {
                return self.back_reference_until(")");
            }
        }
        for (start, what) in [
            ("=", "look-ahead"),
            ("!", "look-ahead"),
            ("<=", "look-behind"),
            ("<!", "look-behind"),
            (">", "an atomic group"),
            ("|", "a branch reset group"),
            ("(", "a conditional group"),
            ("&", "a subroutine call"),
            ("P>", "a subroutine call"),
            ("P=", "a back-reference"),
            ("R", "recursion"),
            ("C", "a callout"),
        ] {
            if self.rest.starts_with(start) {
                return Err(format!("{what} is not supported"));
            }
        }
        if self.skip("#") {
            self.take_until(")").ok_or("missing ) after (?# comment")?;
            return Ok(());
        }
        if self.skip("P<") || self.skip("<") {
            return self.named_group(">");
        }
        if self.skip("'") {
            return self.named_group("'");
        }
        self.group_modes()
    }

    fn named_group(&mut self, end: &str) -> Result<(), String> {
        self.group_count += 1;
        let name = self
            .take_until(end)
            .ok_or("syntax error in the name of a group")?;
        if self.names.insert(name, self.group_count).is_some() && self.backtracks() {
            return Err("two named subpatterns have the same name".to_owned());
        }
        self.open(self.group);
        Ok(())
    }

    fn in_look_around(&self) -> bool {
        let mut groups = self.enclosing.iter().map(|(_, start)| &self.out[*start..]);
        groups.any(|group| {
            ["(?=", "(?!", "(?<=", "(?<!"]
                .iter()
                .any(|it| group.starts_with(it))
        })
    }

    fn open(&mut self, text: &str) {
        self.enclosing.push((self.modes, self.out.len()));
        self.out.push_str(text);
        self.after = Preceding::Nothing;
    }

    /// Parses the flags of `(?flags)` or `(?flags:`.
    fn group_modes(&mut self) -> Result<(), String> {
        let outer = self.modes;
        let (mut on, mut off, mut negated) = (String::new(), String::new(), false);
        loop {
            let flag = self.next().ok_or("missing closing parenthesis")?;
            match flag {
                ')' | ':' => {
                    let sign = if off.is_empty() { "" } else { "-" };
                    let flags = format!("{on}{sign}{off}");
                    if flag == ':' {
                        self.enclosing.push((outer, self.out.len()));
                        self.after = Preceding::Nothing;
                    }
                    if flag == ':' || !flags.is_empty() {
                        let _ = write!(self.out, "(?{flags}{flag}");
                    }
                    return Ok(());
                }
                '-' if !negated => negated = true,
                // The rewriter strips white space and comments, so the flag is not passed on.
                'x' => self.modes.extended = !negated,
                'i' | 's' | 'm' | 'U' => {
                    if flag == 'm' {
                        self.modes.multi_line = !negated;
                    }
                    let flags = if negated { &mut off } else { &mut on };
                    flags.push(flag);
                }
                _ => return Err("unrecognized character after (? or (?-".to_owned()),
            }
        }
    }

    fn escape(&mut self) -> Result<(), String> {
        let character = self.next().ok_or("\\ at end of pattern")?;
        match character {
            'd' | 'D' | 'w' | 'W' | 's' | 'S' | 'h' | 'H' | 'v' | 'V' => {
                self.set(character.is_ascii_uppercase(), self.members(character));
            }
            'N' => self.set(true, r"\n"),
            'R' => {
                let line_break = format!(r"(?:\r\n|[{VERTICAL}])");
                self.item(&line_break);
            }
            'b' | 'B' if self.modes.unicode => self.assertion(&format!(r"\{character}")),
            'b' | 'B' if self.backtracks() => self.word_boundary(character == 'b'),
            'b' => self.assertion(r"(?-u:\b)"),
            'B' => self.assertion(r"(?-u:\B)"),
            'A' => self.assertion(r"\A"),
            'z' => self.assertion(r"\z"),
            'Z' => self.end_of_text(),
            // In a lookaround, `\K` could make a match end before its start, and a repeated search
            // would then not advance.
            'K' if self.backtracks() && self.in_look_around() => {
                return Err(r"\K is not allowed in lookarounds".to_owned());
            }
            'K' if self.backtracks() => self.assertion(r"\K"),
            // `\K` only moves the start of the match, which is not needed here.
            'K' | 'E' => {}
            'Q' => {
                let quoted = match self.take_until("\\E") {
                    Some(quoted) => quoted,
                    None => std::mem::take(&mut self.rest).to_owned(),
                };
                for character in quoted.chars() {
                    self.literal(character);
                }
            }
            'g' | 'k' => return self.long_back_reference(character),
            '1'..='9' => return self.octal_or_back_reference(character),
            'p' | 'P' => {
                let property = self.property(character)?;
                self.item(&property);
            }
            _ => {
                let literal = self.escaped_character(character)?;
                self.literal(literal);
            }
        }
        Ok(())
    }

    /// Two or more digits are an octal character code unless they refer to an earlier group.
    fn octal_or_back_reference(&mut self, first: char) -> Result<(), String> {
        let more = self.digits(10, 2);
        let is_group = format!("{first}{more}")
            .parse::<usize>()
            .is_ok_and(|n| n <= self.group_count);
        if more.is_empty() || is_group {
            return self.back_reference(&format!("{first}{more}"));
        }
        self.literal(from_code(&format!("{first}{more}"), 8)?);
        Ok(())
    }

    /// Parses the reference after `\g` or `\k`.
    fn long_back_reference(&mut self, kind: char) -> Result<(), String> {
        if !self.backtracks() {
            return Err(BACK_REFERENCE.to_owned());
        }
        if self.skip("{") {
            return self.back_reference_until("}");
        }
        for (start, end) in [("<", ">"), ("'", "'")] {
            if self.skip(start) {
                return match kind {
                    'k' => self.back_reference_until(end),
                    _ => Err("a subroutine call is not supported".to_owned()),
                };
            }
        }
        if kind == 'k' {
            return Err(
                "\\k is not followed by a braced, angle-bracketed, or quoted name".to_owned(),
            );
        }
        let sign = if self.skip("-") { "-" } else { "" };
        let number = self.digits(10, 5);
        self.back_reference(&format!("{sign}{number}"))
    }

    fn back_reference_until(&mut self, end: &str) -> Result<(), String> {
        let target = self
            .take_until(end)
            .ok_or("syntax error in a back-reference")?;
        self.back_reference(&target)
    }

    /// `target` is a name, a number, or a signed number relative to the current group.
    fn referenced_group(&mut self, target: &str) -> Result<usize, String> {
        let names = self.backtracking.ok_or(BACK_REFERENCE)?;
        let group = match target.parse::<isize>() {
            Ok(back @ ..=-1) => (self.group_count + 1).checked_add_signed(back),
            Ok(ahead @ 1..) if target.starts_with('+') => {
                self.group_count.checked_add_signed(ahead)
            }
            Ok(number) => Some(number.unsigned_abs()),
            Err(_) => names.get(target).copied(),
        };
        let group = group.unwrap_or(0);
        self.references.push(group);
        Ok(group)
    }

    fn back_reference(&mut self, target: &str) -> Result<(), String> {
        let group = self.referenced_group(target)?;
        self.item(&format!(r"(?:\{group})"));
        Ok(())
    }

    /// Parses the condition of `(?(group)yes|no)`; the input is just past the second parenthesis.
    fn conditional(&mut self) -> Result<(), String> {
        if self.rest.starts_with('?')
            || ["R)", "DEFINE)"].iter().any(|it| self.rest.starts_with(it))
        {
            return Err("a condition other than a group is not supported".to_owned());
        }
        let target = self
            .take_until(")")
            .ok_or("missing closing parenthesis for condition")?;
        let group = self.referenced_group(target.trim_matches(['<', '>', '\'']))?;
        self.open(&format!("(?({group})"));
        Ok(())
    }

    /// Matches at the end of the text or before a trailing newline. The linear engine has no
    /// lookahead and consumes the newline; a named group marks it, so that it can be excluded from
    /// the match.
    fn end_of_text(&mut self) {
        if self.backtracks() {
            self.assertion(r"(?=\n?\z)");
        } else if self.group == "(" && self.edition >= Edition::Third {
            self.assertion(&format!(r"(?:(?<e{}>\n)?\z)", self.out.len()));
        } else {
            self.assertion(r"(?:\n?\z)");
        }
    }

    /// Emulates an ASCII `\b`, because the backtracking engine's own is Unicode-aware.
    fn word_boundary(&mut self, is_wanted: bool) {
        let (after_word, after_other) = if is_wanted { ('!', '=') } else { ('=', '!') };
        let word = format!("(?-i:[{WORD}])");
        self.assertion(&format!(
            "(?:(?<={word})(?{after_word}{word})|(?<!{word})(?{after_other}{word}))"
        ));
    }

    fn assertion(&mut self, text: &str) {
        self.out.push_str(text);
        self.after = Preceding::Nothing;
    }

    /// Translates a Unicode property: `\p{Name}`, `\p{^Name}` or `\pL`.
    fn property(&mut self, kind: char) -> Result<String, String> {
        let malformed = "malformed \\P or \\p sequence";
        let name = if self.skip("{") {
            self.take_until("}").ok_or(malformed)?
        } else {
            self.next().ok_or(malformed)?.to_string()
        };
        Ok(match name.strip_prefix('^') {
            Some(name) if kind == 'p' => format!("\\P{{{name}}}"),
            Some(name) => format!("\\p{{{name}}}"),
            None => format!("\\{kind}{{{name}}}"),
        })
    }

    /// Decodes a single-character escape, inside or outside a class.
    fn escaped_character(&mut self, character: char) -> Result<char, String> {
        Ok(match character {
            'a' => '\x07',
            'e' => '\x1b',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'c' => match self.next() {
                Some(control) if control.is_ascii() => {
                    char::from(control.to_ascii_uppercase() as u8 ^ 0x40)
                }
                _ => return Err("\\c must be followed by a printable ASCII character".to_owned()),
            },
            'x' if self.skip("{") => {
                let digits = self.take_until("}").unwrap_or_default();
                from_code(&digits, 16)?
            }
            'x' => {
                let digits = self.digits(16, 2);
                from_code(if digits.is_empty() { "0" } else { &digits }, 16)?
            }
            'o' if self.skip("{") => {
                let digits = self.take_until("}").unwrap_or_default();
                from_code(&digits, 8)?
            }
            '0'..='7' => {
                let digits = format!("{character}{}", self.digits(8, 2));
                from_code(&digits, 8)?
            }
            _ if character.is_ascii_alphanumeric() => {
                return Err(format!("unrecognized character follows \\: {character}"));
            }
            _ => character,
        })
    }

    fn digits(&mut self, radix: u32, count_max: usize) -> String {
        let mut digits = String::new();
        while digits.len() < count_max {
            match self.peek() {
                Some(digit) if digit.is_digit(radix) => digits.push(digit),
                _ => break,
            }
            self.next();
        }
        digits
    }
}

fn push_literal(character: char, out: &mut String) {
    if character.is_ascii() && !character.is_ascii_alphanumeric() {
        let _ = write!(out, "\\x{:02X}", u32::from(character));
    } else {
        out.push(character);
    }
}

fn from_code(digits: &str, radix: u32) -> Result<char, String> {
    u32::from_str_radix(digits, radix)
        .ok()
        .and_then(char::from_u32)
        .ok_or_else(|| format!("character code {digits} is not a character"))
}

/// The length of `n}`, `n,}` or `n,m}` that `rest` starts with.
fn repetition(rest: &str) -> Option<usize> {
    // Searching for the closing brace would take quadratic time on many opening braces.
    let end = rest.find(|it: char| !it.is_ascii_digit() && it != ',');
    let end = end.filter(|end| rest[*end..].starts_with('}'))?;
    let (least, most) = match rest[..end].split_once(',') {
        Some((least, most)) => (least, Some(most)),
        None => (&rest[..end], None),
    };
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    (!least.is_empty() && is_number(least) && most.is_none_or(is_number)).then_some(end + 1)
}
