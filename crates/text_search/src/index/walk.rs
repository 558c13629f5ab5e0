//! Finds the values of a document that its mappings index.

use std::ops::ControlFlow;

use bson::{RawBsonRef, RawDocument};
use document::raw;
use document::validate::REQUEST_NESTING_MAX;

use crate::definition::{Definition, FieldType, Mappings, PATH_BYTES_MAX};
use crate::value::Scalar;

/// A value with one of the types that it is mapped to.
#[derive(Clone, Copy)]
pub(crate) enum Leaf<'a> {
    Null,
    Geo {
        document: &'a RawDocument,
        has_shapes: bool,
    },
    Scalar(Scalar<&'a str>, &'a FieldType),
    /// An element of `embeddedDocuments`.
    Child(&'a RawDocument, &'a Definition),
}

/// Calls `visit` with each mapped value and its path, until it breaks.
pub(crate) fn each_leaf(
    definition: &Definition,
    document: &RawDocument,
    visit: impl FnMut(&str, Leaf<'_>) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let path = definition.scope.path_prefix.clone();
    Walk { path, visit }.fields(document, |name| Mapped::of(&definition.mappings, name), 0)
}

/// The mappings that apply to a value.
#[derive(Clone, Copy)]
struct Mapped<'a> {
    types: &'a [FieldType],
    is_dynamic: bool,
}

struct Walk<V> {
    path: String,
    visit: V,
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

impl<V: FnMut(&str, Leaf<'_>) -> ControlFlow<()>> Walk<V> {
    fn fields<'m>(
        &mut self,
        document: &RawDocument,
        mapped: impl Fn(&str) -> Option<Mapped<'m>>,
        depth: usize,
    ) -> ControlFlow<()> {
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
                self.value(field.value(), mapped, depth + 1)?;
                self.path.truncate(prefix_bytes);
            }
        }
        if depth > 0 {
            self.path.pop();
        }
        ControlFlow::Continue(())
    }

    fn value(
        &mut self,
        value: RawBsonRef<'_>,
        mapped: Mapped<'_>,
        depth: usize,
    ) -> ControlFlow<()> {
        match value {
            _ if depth > REQUEST_NESTING_MAX => {}
            RawBsonRef::Array(array) => {
                raw::members(array).try_for_each(|member| self.value(member, mapped, depth + 1))?;
            }
            RawBsonRef::Document(document) => {
                for field_type in mapped.types {
                    if let FieldType::Document(mappings) = field_type {
                        self.fields(document, |name| Mapped::of(mappings, name), depth)?;
                    } else if let FieldType::Embedded(child) = field_type {
                        (self.visit)(&self.path, Leaf::Child(document, child))?;
                    } else if let FieldType::Geo { has_shapes } = *field_type {
                        (self.visit)(
                            &self.path,
                            Leaf::Geo {
                                document,
                                has_shapes,
                            },
                        )?;
                    }
                }
                if mapped.is_dynamic {
                    self.fields(document, |_| Some(mapped), depth)?;
                }
            }
            RawBsonRef::Null if !mapped.types.iter().any(FieldType::is_in_row) => {}
            RawBsonRef::Null => (self.visit)(&self.path, Leaf::Null)?,
            _ => {
                if let Some(scalar) = Scalar::<&str>::of(value) {
                    for field_type in mapped.types {
                        (self.visit)(&self.path, Leaf::Scalar(scalar, field_type))?;
                    }
                }
            }
        }
        ControlFlow::Continue(())
    }
}
