//! Rewrites shell input as plain JavaScript, preserving line numbers.

use crate::scanner::{Kind, Scanner};

/// Decodes a script: UTF-8, or UTF-16 with a byte order mark. Also returns whether the script had
/// invalid bytes, which become U+FFFD. Such bytes are harmless in comments and messages, so they
/// are rejected only when `codec` encodes them into BSON.
pub(crate) fn decode(bytes: &[u8]) -> (String, bool) {
    let (text, _, has_invalid_bytes) = encoding_rs::UTF_8.decode(bytes);
    (text.into_owned(), has_invalid_bytes)
}

/// Rewrites top-level statements. `use NAME`, `show WHAT`, `exit` and the like become calls. `const`
/// and `let` become `var`, because mongosh allows declaring a name again, including `db`.
pub(crate) fn rewrite(text: &str) -> String {
    let whole = text.trim().trim_end_matches(';');
    if ["it", "help", "cls"].contains(&whole) {
        return format!("{whole}()");
    }
    let mut output = String::with_capacity(text.len());
    let (mut scanner, mut at) = (Scanner::default(), 0);
    // `at_start`: whether a statement may start here. `is_open`: whether the last token leaves an
    // expression incomplete.
    let (mut at_start, mut is_open) = (true, false);
    while let Some((kind, range)) = scanner.next(text, at) {
        at = range.end;
        let (token, rest) = (&text[range], &text[at..]);
        let starts_statement = kind == Kind::Word && at_start && scanner.is_top_level();
        match token {
            "const" if starts_statement => output.push_str("var  "),
            "let" if starts_statement => output.push_str("var"),
            "use" | "show" if starts_statement && has_operand(rest) => {
                let operand = operand(rest);
                at += operand.len();
                let words = operand.split_whitespace().map(quoted).collect::<Vec<_>>();
                output.push_str(&format!("{token}({});", words.join(",")));
            }
            "exit" | "quit" if starts_statement && operand(rest).trim().is_empty() => {
                output.push_str("quit();");
            }
            _ => output.push_str(token),
        }
        match kind {
            Kind::Space | Kind::Comment => at_start |= token.contains('\n') && !is_open,
            Kind::Punctuation => {
                at_start = matches!(token, ";" | "}");
                is_open = !matches!(token, ";" | "}" | ")" | "]" | "++" | "--");
            }
            Kind::Word | Kind::Literal => (at_start, is_open) = (false, false),
        }
    }
    output
}

/// Whether `use` or `show` is followed by a name, and so is not a call or a variable.
fn has_operand(rest: &str) -> bool {
    let name = rest.trim_start_matches([' ', '\t']);
    name.len() < rest.len()
        && name.starts_with(|it: char| it.is_alphanumeric() || "_$'\"".contains(it))
}

/// The text up to the end of the statement: a semicolon, a line break or a `//` comment.
fn operand(rest: &str) -> &str {
    let statement = &rest[..rest.find([';', '\n']).unwrap_or(rest.len())];
    statement.split("//").next().unwrap_or(statement)
}

fn quoted(word: &str) -> String {
    let word = word.trim_matches(['\'', '"']);
    format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_top_level_statements_are_rewritten() {
        for (text, expected) in [
            ("use my-db", r#"use("my-db");"#),
            (
                "use a; show dbs // b\r\n",
                "use(\"a\");; show(\"dbs\");// b\r\n",
            ),
            ("f()\n  use 'a'\nexit\n", "f()\n  use(\"a\");\nquit();\n"),
            ("show log global", r#"show("log","global");"#),
            ("it;\n", "it()"),
            ("const db = f(); let [a] = b", "var   db = f(); var [a] = b"),
            ("a++\nconst b = 1", "a++\nvar   b = 1"),
        ] {
            assert_eq!(rewrite(text), expected);
        }
        for text in [
            "use('a'); use ('b'); show = 1; quit(1)",
            "for (let i of a) { const b = i }",
            "a.\nconst = `\nuse a`; /*\nuse b */ a = \nquit",
        ] {
            assert_eq!(rewrite(text), text);
        }
    }

    #[test]
    fn a_byte_order_mark_selects_the_encoding() {
        assert_eq!(decode(b"\xEF\xBB\xBF\xC3\xA9"), ("é".to_owned(), false));
        assert_eq!(decode(b"\xFF\xFE\xE9\0"), ("é".to_owned(), false));
        assert_eq!(decode(b"\xE9"), ("\u{FFFD}".to_owned(), true));
    }
}
