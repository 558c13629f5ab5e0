//! Extracts the terms and values of a document, as its mappings prescribe.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use bson::{RawBsonRef, RawDocument};
use document::raw;
use document::validate::REQUEST_NESTING_MAX;

use super::column::prefix;
use super::meter::{Meter, Reserve};
use crate::analysis::{Token, first_chars};
use crate::definition::{Definition, Detail, FieldType, Mappings, PATH_BYTES_MAX, ValueType};
use crate::query::geo;
use crate::value::{Kind, Scalar};

/// The position gap between the elements of an array, so that a phrase does not match across them.
const POSITION_GAP: u32 = 100;
/// The maximum number of n-grams per document, over all `autocomplete` fields. The rest are
/// skipped.
const GRAMS_MAX: usize = 1 << 21;
/// The estimated memory of a field besides its name, here and in the index together.
const FIELD_BYTES: usize = 400;
/// The estimated memory of a distinct term in the index, besides its text.
const TERM_BYTES: usize = 200;
/// The estimated memory of one value or occurrence of a term besides its text, here and in the
/// index together.
const ITEM_BYTES: usize = size_of::<Occurrence>() + 2;

/// An analyzed document, ready for [`crate::Index::insert`].
#[derive(Default)]
pub struct Prepared {
    /// The terms of the text fields, keyed by field name, as is `values`.
    pub(crate) texts: BTreeMap<String, PreparedText>,
    pub(super) values: BTreeMap<String, PreparedValues>,
}

#[derive(Default)]
pub(crate) struct PreparedText {
    terms: Vec<u8>,
    occurrences: Vec<Occurrence>,
    next_position: u32,
    ignores_repeats: bool,
}

pub(crate) struct Occurrence {
    prefix: u64,
    term: Range<u32>,
    pub position: u32,
}

#[derive(Default)]
pub(super) struct PreparedValues {
    bytes: Vec<u8>,
    values: Vec<(u64, Range<u32>)>,
}

/// The mappings that apply to a value.
#[derive(Clone, Copy)]
struct Mapped<'a> {
    types: &'a [FieldType],
    is_dynamic: bool,
}

struct Walk<'a> {
    meter: Meter<'a>,
    prepared: Prepared,
    path: String,
    /// Scratch space for a field name.
    name: String,
    grams_left: usize,
}

impl Prepared {
    /// See [`crate::Index::prepare_within`].
    pub(crate) fn new(
        definition: &Definition,
        document: &RawDocument,
        reserve: Reserve<'_>,
    ) -> Option<Prepared> {
        let mut walk = Walk {
            meter: Meter::new(reserve),
            prepared: Prepared::default(),
            path: String::new(),
            name: String::new(),
            grams_left: GRAMS_MAX,
        };
        walk.fields(document, |name| Mapped::of(&definition.mappings, name), 0);
        let (mut prepared, mut meter) = (walk.prepared, walk.meter);
        if meter.is_exhausted {
            return None;
        }
        prepared.texts.values_mut().for_each(PreparedText::sort);
        prepared.values.values_mut().for_each(PreparedValues::sort);
        // Counting the distinct terms takes another pass, which a small document does not need.
        let texts = prepared.texts.values();
        let at_most = |text: &PreparedText| text.occurrences.len() * TERM_BYTES + text.terms.len();
        if !meter.covers(texts.clone().map(at_most).sum()) {
            let terms = texts.flat_map(PreparedText::terms);
            let bytes = terms.map(|(term, _)| TERM_BYTES + term.len()).sum();
            meter.charge(bytes).continue_value()?;
        }
        Some(prepared)
    }
}

impl<'a> Mapped<'a> {
    fn of(mappings: &'a Mappings, name: &str) -> Option<Mapped<'a>> {
        match mappings.fields.get(name) {
            Some(types) => Some(Mapped {
                types,
                is_dynamic: false,
            }),
            None => Some(Mapped {
                types: mappings.dynamic.as_ref()?,
                is_dynamic: true,
            }),
        }
    }
}

impl<'a> Walk<'a> {
    fn fields<'m>(
        &mut self,
        document: &RawDocument,
        mapped: impl Fn(&str) -> Option<Mapped<'m>>,
        depth: usize,
    ) {
        if depth > 0 {
            self.path.push('.');
        }
        let prefix_bytes = self.path.len();
        for field in raw::elements(document) {
            if prefix_bytes + field.name.len() <= PATH_BYTES_MAX
                && let Some(mapped) = mapped(field.name)
                && mapped.types.iter().any(FieldType::is_indexed)
            {
                self.path.push_str(field.name);
                self.value(field.value(), mapped, depth + 1);
                self.path.truncate(prefix_bytes);
            }
        }
        if depth > 0 {
            self.path.pop();
        }
    }

    fn value(&mut self, value: RawBsonRef<'_>, mapped: Mapped<'_>, depth: usize) {
        match value {
            _ if depth > REQUEST_NESTING_MAX || self.meter.is_exhausted => {}
            RawBsonRef::Array(array) => {
                raw::members(array).for_each(|member| self.value(member, mapped, depth + 1));
            }
            RawBsonRef::Document(document) => {
                for field_type in mapped.types {
                    if let FieldType::Document(mappings) = field_type {
                        self.fields(document, |name| Mapped::of(mappings, name), depth);
                    } else if let FieldType::Geo { has_shapes } = field_type
                        && let Some(encoded) = geo::encode(document, *has_shapes)
                    {
                        self.push_value(Kind::Geo, "", |out| out.extend(encoded));
                    }
                }
                if mapped.is_dynamic {
                    self.fields(document, |_| Some(mapped), depth);
                }
            }
            RawBsonRef::Null => self.push_value(Kind::Null, "", |_| {}),
            _ => {
                if let Some(scalar) = Scalar::<&str>::of(value) {
                    mapped
                        .types
                        .iter()
                        .for_each(|field_type| self.scalar(scalar, field_type));
                }
            }
        }
    }

    fn scalar(&mut self, scalar: Scalar<&str>, field_type: &FieldType) {
        match (field_type, scalar) {
            (FieldType::Value(value_type @ ValueType { kind, .. }), _)
                if value_type.indexes(&scalar) =>
            {
                self.push_value(*kind, value_type.variant(), |out| {
                    value_type.encode(&scalar, out)
                });
            }
            (FieldType::Text(variants), Scalar::String(text)) => {
                for variant in variants {
                    if variant
                        .chars_max
                        .is_some_and(|max| first_chars(text, max).len() < text.len())
                    {
                        continue;
                    }
                    let (field, meter) = self.text(Kind::Text, &variant.variant);
                    field.ignores_repeats = variant.detail == Detail::Documents;
                    let start = field.next_position;
                    variant
                        .analyzer
                        .analyze(text, &mut |token| field.push(start, token, meter));
                }
            }
            (FieldType::Autocomplete(grams), Scalar::String(text)) if self.grams_left > 0 => {
                let mut left = self.grams_left;
                let (field, meter) = self.text(Kind::Autocomplete, "");
                grams.analyze(text, &mut |token| {
                    left = left
                        .checked_sub(1)
                        .map_or(ControlFlow::Break(()), ControlFlow::Continue)?;
                    field.push(0, token, meter)
                });
                self.grams_left = left;
            }
            _ => {}
        }
    }

    fn text(&mut self, kind: Kind, variant: &str) -> (&mut PreparedText, &mut Meter<'a>) {
        let entry = self
            .prepared
            .texts
            .entry(kind.field_name(&self.path, variant));
        let field = entry.or_insert_with_key(|name| {
            // A refusal ends the walk at the next term or value.
            let _ = self.meter.charge(FIELD_BYTES + 2 * name.len());
            PreparedText::default()
        });
        (field, &mut self.meter)
    }

    /// Allocates a name only for a new field, because an array may have thousands of values.
    fn push_value(&mut self, kind: Kind, variant: &str, encode: impl FnOnce(&mut Vec<u8>)) {
        kind.write_field_name(&self.path, variant, &mut self.name);
        let (fields, mut bytes) = (&mut self.prepared.values, ITEM_BYTES);
        let field = match fields.get_mut(&self.name) {
            Some(field) => field,
            None => {
                bytes += FIELD_BYTES + 2 * self.name.len();
                fields.entry(self.name.clone()).or_default()
            }
        };
        let before = field.bytes.len();
        field.push(encode);
        let _ = self.meter.charge(bytes + 2 * (field.bytes.len() - before));
    }
}

fn slice<'a>(bytes: &'a [u8], range: &Range<u32>) -> &'a [u8] {
    &bytes[range.start as usize..range.end as usize]
}

impl PreparedText {
    pub fn length(&self) -> u32 {
        self.occurrences.len() as u32
    }

    /// The distinct terms in ascending order, with their occurrences in the order of position.
    pub fn terms(&self) -> impl Iterator<Item = (&[u8], &[Occurrence])> {
        let term = |occurrence: &Occurrence| slice(&self.terms, &occurrence.term);
        let groups = self
            .occurrences
            .chunk_by(move |a, b| a.prefix == b.prefix && term(a) == term(b));
        groups.map(move |group| (term(&group[0]), group))
    }

    fn push(
        &mut self,
        first_position: u32,
        token: Token<'_>,
        meter: &mut Meter<'_>,
    ) -> ControlFlow<()> {
        meter.charge(ITEM_BYTES + token.term.len())?;
        let start = self.terms.len() as u32;
        let position = first_position.saturating_add(token.position);
        self.terms.extend_from_slice(token.term.as_bytes());
        self.occurrences.push(Occurrence {
            prefix: prefix(token.term.as_bytes()),
            term: start..self.terms.len() as u32,
            position,
        });
        self.next_position = position.saturating_add(1 + POSITION_GAP);
        ControlFlow::Continue(())
    }

    fn sort(&mut self) {
        let term = |occurrence: &Occurrence| slice(&self.terms, &occurrence.term);
        self.occurrences.sort_unstable_by(|a, b| {
            a.prefix
                .cmp(&b.prefix)
                .then_with(|| (term(a), a.position).cmp(&(term(b), b.position)))
        });
        if self.ignores_repeats {
            self.occurrences.dedup_by(|a, b| term(a) == term(b));
        }
    }
}

impl PreparedValues {
    /// The distinct values in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.values
            .iter()
            .map(|(_, range)| slice(&self.bytes, range))
    }

    fn push(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        encode(&mut self.bytes);
        self.values.push((
            prefix(&self.bytes[start..]),
            start as u32..self.bytes.len() as u32,
        ));
    }

    fn sort(&mut self) {
        let value = |range: &Range<u32>| slice(&self.bytes, range);
        self.values
            .sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| value(&a.1).cmp(value(&b.1))));
        self.values
            .dedup_by(|a, b| a.0 == b.0 && value(&a.1) == value(&b.1));
    }
}
