//! Looks up values in JSON as Python writes it, with bare `NaN` and `Infinity`.
//!
//! A value is a slice of the text, and each lookup scans its container. A `serde_json::Value` would
//! take up to 70 times the memory of the text, and rejects those two words.

use serde::de::{DeserializeOwned, IgnoredAny};

/// The text of a valid value, without the white space around it.
#[derive(Clone, Copy)]
pub(super) struct Json<'a>(pub &'a str);

impl<'a> Json<'a> {
    /// Returns `None` unless `text` is a valid object.
    pub fn object(text: &'a str) -> Option<Json<'a>> {
        // This also changes strings, so the copy serves only to check the syntax.
        let standard = text.replace("NaN", "0").replace("Infinity", "0");
        serde_json::from_str::<IgnoredAny>(&standard).ok()?;
        Some(Json(text.trim())).filter(|it| it.0.starts_with('{'))
    }

    /// The member `key` of an object; null if there is none. The key must not be escaped.
    pub fn get(self, key: &str) -> Json<'a> {
        let mut items = self.items('{', '}');
        while let (Some(name), Some(value)) = (items.next(), items.next()) {
            if name.0.trim_matches('"') == key {
                return value;
            }
        }
        Json("null")
    }

    /// The elements of an array; none for another type.
    pub fn elements(self) -> impl Iterator<Item = Json<'a>> {
        self.items('[', ']')
    }

    /// Converts a string or a number; `None` for another type than `T`.
    pub fn parse<T: DeserializeOwned>(self) -> Option<T> {
        serde_json::from_str(self.0).ok()
    }

    /// Splits a container at its own commas and colons.
    fn items(self, open: char, close: char) -> impl Iterator<Item = Json<'a>> {
        let inner = self.0.strip_prefix(open);
        let inner = inner.and_then(|it| it.strip_suffix(close)).unwrap_or("");
        let (mut depth, mut is_quoted, mut is_escaped) = (0_isize, false, false);
        let items = inner.split(move |character| {
            match character {
                _ if is_escaped => is_escaped = false,
                '\\' => is_escaped = true,
                '"' => is_quoted = !is_quoted,
                _ if is_quoted => {}
                '[' | '{' => depth += 1,
                ']' | '}' => depth -= 1,
                ',' | ':' => return depth == 0,
                _ => {}
            }
            false
        });
        items.map(str::trim).filter(|it| !it.is_empty()).map(Json)
    }
}
