//! Extracts the terms and values of a document, as its mappings prescribe.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use bson::RawDocument;

use super::column::prefix;
use super::meter::{Meter, Reserve, STEP_BYTES};
use super::walk::{Leaf, each_leaf};
use crate::analysis::Token;
use crate::definition::{Definition, Detail, FieldType, ValueType};
use crate::query::geo;
use crate::value::{Kind, Scalar};

/// The position gap between the elements of an array, so that a phrase does not match across them.
const POSITION_GAP: u32 = 100;
/// The maximum number of n-grams per document, over all `autocomplete` fields. The rest are
/// skipped.
const GRAMS_MAX: usize = 1 << 21;
/// The least memory of a field in the index, besides its name.
const FIELD_BYTES: usize = 128;
/// The least memory of a field in [`Prepared`], besides its name.
const PREPARED_FIELD_BYTES: usize = 160;
/// The least memory of a distinct term in the index, besides its text.
const TERM_BYTES: usize = 168;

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

struct Analysis<'a> {
    meter: Meter<'a>,
    prepared: Prepared,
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
        let mut analysis = Analysis {
            meter: Meter::new(reserve),
            prepared: Prepared::default(),
            name: String::new(),
            grams_left: GRAMS_MAX,
        };
        each_leaf(definition, document, |path, leaf| analysis.leaf(path, leaf)).continue_value()?;
        let (mut prepared, mut meter) = (analysis.prepared, analysis.meter);
        prepared.texts.values_mut().for_each(PreparedText::sort);
        prepared.values.values_mut().for_each(PreparedValues::sort);
        // Counting the distinct terms takes another pass, which a small document does not need.
        let texts = prepared.texts.values();
        let at_most = |text: &PreparedText| text.occurrences.len() * TERM_BYTES + text.terms.len();
        if texts.clone().map(at_most).sum::<usize>() > STEP_BYTES {
            let terms = texts.flat_map(PreparedText::terms);
            let bytes = terms.map(|(term, _)| TERM_BYTES + term.len()).sum();
            meter.charge(bytes, 0).continue_value()?;
        }
        Some(prepared)
    }
}

impl<'a> Analysis<'a> {
    fn leaf(&mut self, path: &str, leaf: Leaf<'_>) -> ControlFlow<()> {
        match leaf {
            Leaf::Null => self.push_value(path, Kind::Null, "", |_| {}),
            Leaf::Geo {
                document,
                has_shapes,
            } => {
                if let Some(encoded) = geo::encode(document, has_shapes) {
                    self.push_value(path, Kind::Geo, "", |out| out.extend(encoded));
                }
            }
            Leaf::Scalar(scalar, field_type) => self.scalar(path, scalar, field_type),
        }
        if self.meter.is_exhausted {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    fn scalar(&mut self, path: &str, scalar: Scalar<&str>, field_type: &FieldType) {
        match (field_type, scalar) {
            (FieldType::Value(value_type @ ValueType { kind, .. }), _)
                if value_type.indexes(&scalar) =>
            {
                self.push_value(path, *kind, value_type.variant(), |out| {
                    value_type.encode(&scalar, out)
                });
            }
            (FieldType::Text(variants), Scalar::String(text)) => {
                for variant in variants.iter().filter(|it| it.indexes(text)) {
                    let (field, meter) = self.text(path, Kind::Text, &variant.variant);
                    field.ignores_repeats = variant.detail == Detail::Documents;
                    let start = field.next_position;
                    variant
                        .analyzer
                        .analyze(text, &mut |token| field.push(start, token, meter));
                }
            }
            (FieldType::Autocomplete(grams), Scalar::String(text)) if self.grams_left > 0 => {
                let mut left = self.grams_left;
                let (field, meter) = self.text(path, Kind::Autocomplete, "");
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

    fn text(
        &mut self,
        path: &str,
        kind: Kind,
        variant: &str,
    ) -> (&mut PreparedText, &mut Meter<'a>) {
        let entry = self.prepared.texts.entry(kind.field_name(path, variant));
        let field = entry.or_insert_with_key(|name| {
            // A refusal ends the walk at the next term or value.
            let _ = self
                .meter
                .charge(FIELD_BYTES + name.len(), PREPARED_FIELD_BYTES + name.len());
            PreparedText::default()
        });
        (field, &mut self.meter)
    }

    /// Allocates a name only for a new field, because an array may have thousands of values.
    fn push_value(
        &mut self,
        path: &str,
        kind: Kind,
        variant: &str,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        kind.write_field_name(path, variant, &mut self.name);
        let fields = &mut self.prepared.values;
        let field = match fields.get_mut(&self.name) {
            Some(field) => field,
            None => {
                let bytes = self.name.len();
                let _ = self
                    .meter
                    .charge(FIELD_BYTES + bytes, PREPARED_FIELD_BYTES + bytes);
                fields.entry(self.name.clone()).or_default()
            }
        };
        let before = field.bytes.len();
        field.push(encode);
        let bytes = size_of::<(u64, Range<u32>)>() + field.bytes.len() - before;
        let _ = self.meter.charge(0, bytes);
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
        meter.charge(0, size_of::<Occurrence>() + token.term.len())?;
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
