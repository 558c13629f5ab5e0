//! Flattens a YAML document into dotted keys and the text of their values.
//!
//! Works on the parser's events, because a loaded document loses what mongod's files rely on:
//! repeated sections, and the spelling of scalars such as `0770`.

use std::collections::BTreeMap;

use yaml_rust2::parser::{Event, Parser};

/// The maximum nesting depth, which exceeds that of any option.
const DEPTH_MAX: usize = 16;
/// Bounds the memory that aliases and long key prefixes can expand to.
const COPIED_BYTES_MAX: usize = 16 << 20;

/// A scalar, or a list of scalars, and the keys that lead to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leaf {
    /// The dotted path of keys; empty if the document is not a mapping.
    pub key: String,
    /// The scalars' text. A key without a value has one empty string.
    pub values: Vec<String>,
}

/// The leaves in document order, or an error message with the line number.
pub(crate) fn leaves(text: &str) -> Result<Vec<Leaf>, String> {
    let mut reader = Reader {
        parser: Parser::new_from_str(text),
        line: 1,
        anchors: BTreeMap::new(),
        copied_bytes: 0,
    };
    let mut leaves = Vec::new();
    loop {
        match reader.next()? {
            Event::StreamEnd => return Ok(leaves),
            Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {}
            Event::Scalar(text, ..) if text.is_empty() => {}
            _ if !leaves.is_empty() => return Err(reader.error("a second YAML document begins")),
            event => leaves = reader.node(event, 0)?,
        }
    }
}

struct Reader<'t> {
    parser: Parser<std::str::Chars<'t>>,
    line: usize,
    anchors: BTreeMap<usize, Vec<Leaf>>,
    copied_bytes: usize,
}

impl Reader<'_> {
    fn next(&mut self) -> Result<Event, String> {
        let (event, marker) = self.parser.next_token().map_err(|error| {
            format!(
                "line {}: invalid YAML: {}",
                error.marker().line(),
                error.info()
            )
        })?;
        self.line = marker.line();
        Ok(event)
    }

    fn error(&self, what: &str) -> String {
        format!("line {}: {what}", self.line)
    }

    /// The leaves of the node that begins with `event`, with keys relative to it.
    fn node(&mut self, event: Event, depth: usize) -> Result<Vec<Leaf>, String> {
        let leaf = |values| {
            vec![Leaf {
                key: String::new(),
                values,
            }]
        };
        let (anchor, leaves) = match event {
            Event::Scalar(text, _, anchor, _) => (anchor, leaf(vec![text])),
            Event::SequenceStart(anchor, _) => (anchor, leaf(self.scalars()?)),
            Event::MappingStart(anchor, _) if depth < DEPTH_MAX => (anchor, self.mapping(depth)?),
            Event::Alias(anchor) if self.anchors.contains_key(&anchor) => {
                return Ok(self.anchors[&anchor].clone());
            }
            _ => return Err(self.error("the YAML is nested too deeply")),
        };
        // 0 means that the node has no anchor.
        if anchor != 0 {
            self.anchors.insert(anchor, leaves.clone());
        }
        Ok(leaves)
    }

    fn scalars(&mut self) -> Result<Vec<String>, String> {
        let mut values = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(values),
                Event::Scalar(text, ..) => values.push(text),
                _ => return Err(self.error("a list may contain only plain values")),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Vec<Leaf>, String> {
        let mut leaves = Vec::new();
        loop {
            let name = match self.next()? {
                Event::MappingEnd => return Ok(leaves),
                Event::Scalar(name, ..) => name,
                _ => return Err(self.error("a key must be a plain name")),
            };
            let value = self.next()?;
            for Leaf { key, values } in self.node(value, depth + 1)? {
                self.charge(&name, &key, &values)?;
                let key = if key.is_empty() {
                    name.clone()
                } else {
                    format!("{name}.{key}")
                };
                leaves.push(Leaf { key, values });
            }
        }
    }

    /// Counts a leaf's size against `COPIED_BYTES_MAX`. Called once for each mapping that encloses
    /// the leaf.
    fn charge(&mut self, name: &str, key: &str, values: &[String]) -> Result<(), String> {
        let texts = values.iter().map(String::as_str).chain([name, key]);
        self.copied_bytes += texts
            .map(|it| it.len() + size_of::<String>())
            .sum::<usize>();
        if self.copied_bytes > COPIED_BYTES_MAX {
            return Err(self.error("the YAML expands to too many keys or values"));
        }
        Ok(())
    }
}
