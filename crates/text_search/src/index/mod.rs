//! Adds the terms and values of a document to a segment, as its mappings prescribe.

mod walk;

use std::ops::ControlFlow;

use bson::RawDocument;
pub(crate) use search_segments::ValueRange;
use search_segments::{Builder, FieldId, Layout};

use crate::analysis::{AnalysisBudget, Grams};
use crate::definition::scope::DESCENDANTS;
use crate::definition::{Definition, Detail, FieldType, TextType, ValueType};
use crate::query::geo;
use crate::value::{Kind, Scalar};
pub(crate) use walk::{Leaf, each_leaf};

/// The position gap between the elements of an array, so that a phrase does not match across them.
const POSITION_GAP: u32 = 100;
/// The maximum number of n-grams per document, over all `autocomplete` fields. The rest are
/// skipped.
const GRAMS_MAX: usize = 1 << 21;

struct Analysis<'a> {
    builder: &'a mut Builder,
    bytes_max: usize,
    grams_left: usize,
    budget: &'a AnalysisBudget,
    /// The prefix of field names in the scope of the current row.
    name_prefix: String,
    /// Scratch space.
    name: String,
    value: Vec<u8>,
}

impl Definition {
    /// Adds a document's children and then its fields to `builder`; the caller ends the document.
    /// Values that do not fit their mapping are skipped.
    ///
    /// Returns false as soon as the document takes more than `bytes_max`, which can be a hundred
    /// times its size. The builder is then unusable.
    #[must_use]
    pub fn add_fields(
        &self,
        builder: &mut Builder,
        document: &RawDocument,
        bytes_max: usize,
    ) -> bool {
        let mut analysis = Analysis {
            builder,
            bytes_max,
            grams_left: GRAMS_MAX,
            budget: &AnalysisBudget::default(),
            name_prefix: String::new(),
            name: String::with_capacity(64),
            value: Vec::new(),
        };
        analysis.rows(self, document).is_continue()
    }
}

impl Analysis<'_> {
    /// Adds the rows of a document's descendants, and the fields of its own. Returns the number of all.
    fn rows(&mut self, definition: &Definition, document: &RawDocument) -> ControlFlow<(), u32> {
        let (scope, mut descendants) = (&definition.scope, 0_u32);
        if scope.has_children {
            each_leaf(definition, document, |_, leaf| {
                if let Leaf::Child(child, definition) = leaf {
                    descendants += self.rows(definition, child)?;
                    self.builder.end_child();
                }
                self.check_memory()
            })?;
        }
        if descendants > 0 || !scope.is_root() {
            let field = self
                .builder
                .field(&scope.stored_name(DESCENDANTS), Layout::Values);
            self.builder.add_value(field, &descendants.to_be_bytes());
            self.name_prefix.clone_from(&scope.name_prefix);
        }
        each_leaf(definition, document, |path, leaf| {
            self.leaf(definition, path, leaf)
        })?;
        ControlFlow::Continue(descendants + 1)
    }

    fn leaf(&mut self, definition: &Definition, path: &str, leaf: Leaf<'_>) -> ControlFlow<()> {
        self.value.clear();
        match leaf {
            Leaf::Null => self.add_value(path, Kind::Null, ""),
            Leaf::Geo {
                document,
                has_shapes,
            } => {
                if let Some(encoded) = geo::encode(document, has_shapes) {
                    self.value.extend(encoded);
                    self.add_value(path, Kind::Geo, "");
                }
            }
            Leaf::Scalar(scalar, FieldType::Value(value_type @ ValueType { kind, .. }))
                if value_type.indexes(&scalar) =>
            {
                value_type.encode(&scalar, &mut self.value);
                self.add_value(path, *kind, value_type.variant());
            }
            Leaf::Scalar(Scalar::String(text), FieldType::Text(variants)) => {
                for variant in variants.iter().filter(|it| it.indexes(text)) {
                    // A nested field and a name with a dot share a path, which can have only one layout.
                    let detail = if path.contains('.') {
                        definition
                            .text_type(path, &variant.variant)
                            .map_or(Detail::Positions, |it| it.detail)
                    } else {
                        variant.detail
                    };
                    self.add_text(path, variant, detail, text);
                }
            }
            Leaf::Scalar(Scalar::String(text), FieldType::Autocomplete(grams))
                if self.grams_left > 0 =>
            {
                self.add_grams(path, grams, text);
            }
            Leaf::Scalar(..) | Leaf::Child(..) => {}
        }
        self.check_memory()
    }

    fn add_value(&mut self, path: &str, kind: Kind, variant: &str) {
        let field = self.field(path, kind, variant, Layout::Values);
        self.builder.add_value(field, &self.value);
    }

    fn add_text(&mut self, path: &str, mapping: &TextType, detail: Detail, text: &str) {
        let field = self.field(path, Kind::Text, &mapping.variant, Layout::Terms(detail));
        let last = self.builder.last_position(field);
        let start = last.map_or(0, |last| last.saturating_add(1 + POSITION_GAP));
        let mut previous = None;
        mapping
            .analyzer
            .analyze_within(text, self.budget, &mut |token| {
                let position = start.saturating_add(token.position);
                self.builder
                    .add_term(field, token.term.as_bytes(), position);
                if previous.replace(token.position) == Some(token.position) {
                    self.builder.discount_term(field);
                }
                self.check_memory()
            });
    }

    fn add_grams(&mut self, path: &str, grams: &Grams, text: &str) {
        let field = self.field(
            path,
            Kind::Autocomplete,
            "",
            Layout::Terms(Detail::Frequencies),
        );
        grams.analyze_within(text, self.budget, &mut |token| {
            self.builder.add_term(field, token.term.as_bytes(), 0);
            self.grams_left -= 1;
            if self.grams_left == 0 {
                return ControlFlow::Break(());
            }
            self.check_memory()
        });
    }

    fn field(&mut self, path: &str, kind: Kind, variant: &str, layout: Layout) -> FieldId {
        self.name.clone_from(&self.name_prefix);
        kind.write_field_name(path, variant, &mut self.name);
        self.builder.field(&self.name, layout)
    }

    #[inline]
    fn check_memory(&self) -> ControlFlow<()> {
        if self.builder.document_bytes() > self.bytes_max {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }
}
