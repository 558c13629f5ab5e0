//! A document between two stages, described by where each of its values comes from.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::batch::Descent;

/// Cheap to clone, because stages share most of their input's description.
#[derive(Debug, Clone)]
pub(super) enum Shape {
    Missing,
    /// A value of the stored document, with one row for each row of `level`.
    Stored {
        level: usize,
        descents: Vec<Descent>,
    },
    /// The fields `below` inside the value of a computed field.
    Computed {
        number: usize,
        below: Vec<String>,
    },
    /// A value that stages have changed inside. Its fields can be read, but not the value itself.
    Changed(Rc<Changes>),
}

#[derive(Debug, Clone)]
pub(super) struct Changes {
    /// The source of the fields that are not listed; never `Changed`.
    base: Shape,
    fields: BTreeMap<String, Shape>,
}

impl Shape {
    pub fn document() -> Shape {
        Shape::Stored {
            level: 0,
            descents: Vec::new(),
        }
    }

    pub fn field(&self, name: &str) -> Shape {
        let mut inner = self.clone();
        match &mut inner {
            Shape::Missing => {}
            Shape::Stored { descents, .. } => descents.push(Descent::Field(name.to_owned())),
            Shape::Computed { below, .. } => below.push(name.to_owned()),
            Shape::Changed(changes) => {
                let listed = changes.fields.get(name).cloned();
                return listed.unwrap_or_else(|| changes.base.field(name));
            }
        }
        inner
    }

    pub fn at(&self, path: &str) -> Shape {
        path.split('.')
            .fold(self.clone(), |it, name| it.field(name))
    }

    /// This value with `fields` replaced.
    pub fn with(&self, fields: impl IntoIterator<Item = (String, Shape)>) -> Shape {
        let mut changes = match self {
            Shape::Changed(changes) => Changes::clone(changes),
            base => Changes {
                base: base.clone(),
                fields: BTreeMap::new(),
            },
        };
        changes.fields.extend(fields);
        Shape::Changed(Rc::new(changes))
    }

    /// This value with `value` at a dotted path, which must not cross an array.
    pub fn with_path(&self, path: &str, value: Shape) -> Shape {
        let (name, value) = match path.split_once('.') {
            Some((name, below)) => (name, self.field(name).with_path(below, value)),
            None => (path, value),
        };
        self.with([(name.to_owned(), value)])
    }
}
