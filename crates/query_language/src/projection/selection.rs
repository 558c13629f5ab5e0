//! The paths of a projection, for code that follows them instead of applying it to a document.

use super::{Fields, Mode, Node, Projection};

/// What a projection does with a field that it lists.
pub(crate) enum Selection<'p> {
    Kept,
    Removed,
    Below(Vec<(&'p str, Selection<'p>)>),
}

impl Projection {
    /// Whether unlisted fields are dropped, and the listed ones. `None` for a projection that has
    /// the operators or computed fields of a find.
    pub(crate) fn selections(&self) -> Option<(bool, Vec<(&str, Selection<'_>)>)> {
        let listed = selections(&self.root).filter(|_| self.computed.is_empty())?;
        Some((self.mode == Mode::Inclusion, listed))
    }
}

fn selections(fields: &Fields) -> Option<Vec<(&str, Selection<'_>)>> {
    let selection = |node| match node {
        &Node::Include => Some(Selection::Kept),
        Node::Exclude => Some(Selection::Removed),
        Node::Below(below) => selections(below).map(Selection::Below),
        Node::Operator(_) => None,
    };
    let listed = fields.iter();
    listed
        .map(|(name, it)| Some((name, selection(it)?)))
        .collect()
}
