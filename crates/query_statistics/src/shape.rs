//! Replaces the values of a query with their types. One walk either hashes the shape, which every query
//! does, or also writes it. Only what is known to be a name is kept.

use bson::spec::ElementType;
use bson::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::raw::{self, DocumentWriter};
use query_language::filter::syntax::Tests;
use query_language::shape::Role;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::query::{Query, whole};

/// The rest of a larger shape is omitted, so that a large query costs no more than a small one.
const BYTES_MAX: usize = 4 << 10;
const ELEMENT_BYTES: usize = 8;
const DEPTH_MAX: usize = 24;
/// The type of an array is judged by this many elements.
const TYPED_ELEMENTS: usize = 8;

struct Walk {
    hash: u64,
    bytes: usize,
    depth: usize,
    out: Option<DocumentWriter>,
}

impl Query<'_> {
    /// Identifies the shape, on every member.
    pub fn hash(&self) -> u64 {
        self.walk(None).hash
    }

    /// The shape, without the namespace and the command's name.
    pub(crate) fn shape(&self) -> RawDocumentBuf {
        let walk = self.walk(Some(DocumentWriter::new()));
        let mut out = walk.out.expect("it was given");
        if walk.bytes > BYTES_MAX {
            out.bool("truncated", true);
        }
        out.finish()
    }

    fn walk(&self, out: Option<DocumentWriter>) -> Walk {
        let mut walk = Walk {
            hash: 0,
            bytes: 0,
            depth: 0,
            out,
        };
        for name in [self.database, self.collection, self.command] {
            walk.take(name);
        }
        let documents = [
            ("collation", self.collation, Role::Name),
            ("filter", self.filter, Role::Filter),
            ("projection", self.projection, Role::Projection),
            ("sort", self.sort, Role::Sort),
        ];
        self.hint.inspect(|it| walk.value("hint", *it, Role::Name));
        self.key.inspect(|it| walk.text("key", it));
        for (name, document, role) in documents {
            document.inspect(|it| walk.value(name, RawBsonRef::Document(it), role));
        }
        self.pipeline
            .inspect(|it| walk.value("pipeline", RawBsonRef::Array(it), Role::Pipeline));
        for (name, _) in [("limit", self.limit), ("skip", self.skip)]
            .iter()
            .filter(|it| it.1 > 0)
        {
            walk.text(name, "?number");
        }

        walk
    }
}

impl Walk {
    /// Hashes `text`; false if it no longer fits.
    fn take(&mut self, text: &str) -> bool {
        self.bytes += ELEMENT_BYTES + text.len();
        if self.bytes <= BYTES_MAX {
            self.hash = xxh3_64_with_seed(text.as_bytes(), self.hash);
        }
        self.bytes <= BYTES_MAX
    }

    fn text(&mut self, name: &str, text: &str) {
        if self.take(text) {
            self.scalar(name, 0, RawBsonRef::String(text));
        }
    }

    fn scalar(&mut self, name: &str, code: i64, value: RawBsonRef<'_>) {
        self.hash = self.hash.wrapping_add_signed(code);
        if self.take(name)
            && let Some(out) = &mut self.out
        {
            out.append(name, value);
        }
    }

    fn value(&mut self, name: &str, value: RawBsonRef<'_>, role: Role) {
        use RawBsonRef::{Array, Boolean, Document, Int32, String};
        use Role::*;
        match (role, value) {
            (Literal, _) => self.literal(name, value),
            (Condition, _) if Tests(value).operators().is_none() => self.literal(name, value),
            (Name | Join, String(text)) => self.text(name, text),
            (Expression | Projection, String(text)) if text.starts_with('$') => {
                self.text(name, text)
            }
            (Name | Projection, Boolean(flag)) => self.scalar(name, flag.into(), value),
            (Expression, _) | (Projection, Array(_))
                if !is_computed(value, &mut (4 * TYPED_ELEMENTS)) =>
            {
                self.literal(name, value)
            }
            (Expression | Projection, Array(array)) => {
                self.container(name, value, raw::array_as_document(array), Expression)
            }
            (Name | Filters | Pipeline, Array(array)) => {
                self.container(name, value, raw::array_as_document(array), role)
            }
            (_, Document(document)) => self.container(name, value, document, role),
            _ => match (role, whole(value)) {
                (Projection, Some(number)) => {
                    self.scalar(name, (number != 0).into(), Boolean(number != 0))
                }
                (Sort | Name, Some(number @ -1..=5)) => {
                    self.scalar(name, number, Int32(number as i32))
                }
                _ => self.literal(name, value),
            },
        }
    }

    fn container(&mut self, name: &str, value: RawBsonRef<'_>, elements: &RawDocument, role: Role) {
        if self.depth == DEPTH_MAX || !self.take(name) {
            return self.literal(name, value);
        }
        let begun = self
            .out
            .as_mut()
            .map(|it| it.begin(value.element_type(), name));
        self.depth += 1;
        for element in raw::elements(elements) {
            if self.bytes > BYTES_MAX {
                break;
            }
            self.value(element.name, element.value(), role.of_field(element.name));
        }
        self.depth -= 1;
        self.hash = !self.hash.rotate_left(1);
        if let Some((out, begun)) = self.out.as_mut().zip(begun) {
            out.end(begun);
        }
    }

    fn literal(&mut self, name: &str, value: RawBsonRef<'_>) {
        let RawBsonRef::Array(array) = value else {
            return self.text(name, placeholder(value));
        };
        let mut types = raw::members(array).take(TYPED_ELEMENTS).map(placeholder);
        match types.next() {
            None => self.text(name, "[]"),
            Some(first) if types.all(|it| it == first) => {
                self.text(name, &["?array<", first, ">"].concat())
            }
            Some(_) => self.text(name, "?array<>"),
        }
    }
}

/// Whether a path or operator is among the first elements of an expression.
fn is_computed(value: RawBsonRef<'_>, budget: &mut usize) -> bool {
    for element in raw::as_container(value).into_iter().flat_map(raw::elements) {
        if *budget == 0 {
            break;
        }
        *budget -= 1;
        if element.name.starts_with('$') || is_computed(element.value(), budget) {
            return true;
        }
    }
    value.as_str().is_some_and(|it| it.starts_with('$'))
}

fn placeholder(value: RawBsonRef<'_>) -> &'static str {
    use ElementType::*;
    match value.element_type() {
        Double | Int32 | Int64 | Decimal128 => "?number",
        String | Symbol => "?string",
        EmbeddedDocument => "?object",
        Array => "?array",
        Binary => "?binData",
        Undefined => "?undefined",
        ObjectId => "?objectId",
        Boolean => "?bool",
        DateTime => "?date",
        Null => "?null",
        RegularExpression => "?regex",
        DbPointer => "?dbPointer",
        JavaScriptCode => "?javascript",
        JavaScriptCodeWithScope => "?javascriptWithScope",
        Timestamp => "?timestamp",
        MinKey => "?minKey",
        MaxKey => "?maxKey",
    }
}

#[cfg(test)]
mod tests {
    use bson::{RawArrayBuf, rawdoc};

    use super::*;

    fn query(command: &RawDocument) -> Query<'_> {
        Query::new(
            "d",
            "c",
            "find",
            raw::elements(command).map(|it| (it.name, it.value())),
        )
    }

    #[test]
    fn no_value_reaches_a_shape_or_its_hash() {
        let command = |text: &str, number: i32| {
            let object =
                RawDocumentBuf::try_from(&bson::doc! { &text[1..]: number }).expect("valid");
            let filter = rawdoc! {
                "a": text, "b": object.clone(), "c": { "$in": [text, number], "$not": { "$eq": object.clone() } },
                "$or": [{ "d": { "$elemMatch": { "$gt": text } } }, { "e": { "$ref": text, "$id": number } }],
                "$expr": { "$eq": ["$f", { "$literal": text }, object.clone()] }, "$text": { "$search": text }, "$comment": text,
            };
            rawdoc! {
                "filter": filter.clone(), "limit": number, "let": { "v": text },
                "projection": { "a": { "$elemMatch": { "b": text } }, "c": { "$slice": [number, number] }, "d": &text[1..] },
                "pipeline": [
                    { "$search": { "text": { "query": text } } }, { "$documents": [object] },
                    { "$facet": { "f": [{ "$lookup": { "from": "o", "pipeline": [{ "$match": filter.clone() }] } }] } },
                    { "$graphLookup": { "restrictSearchWithMatch": filter } }, { "$set": { "n": number } }, { "$skip": number },
                ],
            }
        };
        let [one, other] = [command("$secret", 1), command("$private", 3)];
        assert_eq!(query(&one).shape(), query(&other).shape());
        assert_eq!(query(&one).hash(), query(&other).hash());
        assert!(
            query(&one)
                .shape()
                .get("truncated")
                .expect("valid")
                .is_none()
        );
    }

    #[test]
    fn names_types_directions_and_nesting_distinguish_shapes() {
        let commands = [
            rawdoc! {},
            rawdoc! { "filter": { "a": 1 } },
            rawdoc! { "filter": { "b": 1 } },
            rawdoc! { "filter": { "a": "1" } },
            rawdoc! { "filter": { "a": { "$gt": 1 } } },
            rawdoc! { "sort": { "a": 1 } },
            rawdoc! { "sort": { "a": -1 } },
            rawdoc! { "projection": { "a": { "b": 1 }, "c": 1 } },
            rawdoc! { "projection": { "a": { "b": 1, "c": 1 } } },
        ];
        let hashes =
            std::collections::BTreeSet::from_iter(commands.iter().map(|it| query(it).hash()));
        assert_eq!(hashes.len(), commands.len());
    }

    #[test]
    fn a_large_query_has_a_small_shape() {
        let branches = RawArrayBuf::from_iter((0..10_000).map(|it| rawdoc! { "a": it }));
        let shape = query(&rawdoc! { "filter": { "$or": branches } }).shape();
        assert!(shape.as_bytes().len() < BYTES_MAX && shape.get_bool("truncated").expect("valid"));
    }
}
