//! The rules for comparing values. Code that only compares takes this instead of a whole context.

use document::value_order::ValueOrder;
use document::{Collation, Edition};

/// An edition of the query language, and a collation.
#[derive(Debug, Clone)]
pub struct Comparison {
    edition: Edition,
    /// `None` if no collation was specified; `Some(None)` for the simple collation.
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
    /// Sets the edition.
    pub fn in_edition(mut self, edition: Edition) -> Comparison {
        self.edition = edition;
        self
    }

    /// Sets the collation; `None` compares bytes.
    pub fn with_collation(mut self, collation: Option<Collation>) -> Comparison {
        self.collation = Some(collation);
        self
    }

    /// The edition in effect.
    pub fn edition(&self) -> Edition {
        self.edition
    }

    /// The collation of strings; `None` compares their bytes.
    pub fn collation(&self) -> Option<&Collation> {
        self.collation.as_ref()?.as_ref()
    }

    /// Whether [`Comparison::with_collation`] was called, even with the simple collation.
    pub fn is_collation_given(&self) -> bool {
        self.collation.is_some()
    }

    /// The order of values.
    pub fn value_order(&self) -> ValueOrder {
        ValueOrder::new(self.collation())
    }
}
