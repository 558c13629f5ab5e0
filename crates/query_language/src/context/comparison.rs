//! By which rules values are compared. Who compares and does nothing else takes this instead of a
//! whole context.

use document::value_order::ValueOrder;
use document::{Collation, Edition};

/// An edition of the rules, and a collation.
#[derive(Debug, Clone)]
pub struct Comparison {
    edition: Edition,
    /// Outer: whether it was said at all.
    collation: Option<Option<Collation>>,
}

impl Default for Comparison {
    fn default() -> Comparison {
        Comparison {
            edition: Edition::CURRENT,
            collation: None,
        }
    }
}

impl Comparison {
    /// The same under the rules of `edition`.
    pub fn in_edition(mut self, edition: Edition) -> Comparison {
        self.edition = edition;
        self
    }

    /// The same under a collation; `None` compares bytes.
    pub fn with_collation(mut self, collation: Option<Collation>) -> Comparison {
        self.collation = Some(collation);
        self
    }

    /// The rules that hold.
    pub fn edition(&self) -> Edition {
        self.edition
    }

    /// The collation of strings; `None` compares their bytes.
    pub fn collation(&self) -> Option<&Collation> {
        self.collation.as_ref()?.as_ref()
    }

    /// Whether [`Comparison::with_collation`] said which, be it the simple one.
    pub fn is_collation_given(&self) -> bool {
        self.collation.is_some()
    }

    /// The order of values.
    pub fn value_order(&self) -> ValueOrder {
        ValueOrder::new(self.collation())
    }
}
