//! The parts of its input that a projection depends on, apart from computed fields.

use super::{Fields, Mode, Node, Projection};
use crate::wanted::{ReadPaths, Wanted};

impl Projection {
    /// What is wanted of the input, if `later` is wanted of the output.
    pub(crate) fn wants(&self, mut later: Wanted) -> Wanted {
        match self.mode {
            Mode::Exclusion => {
                visit_leaves(&self.root, &mut Vec::new(), &mut |path| {
                    later.remove(path.iter().copied())
                });
                later
            }
            Mode::Inclusion => included(&self.root, &later),
        }
    }

    /// Adds the excluded paths. Returns false unless all others are kept.
    pub(crate) fn add_excluded(&self, paths: &mut dyn ReadPaths) -> bool {
        if self.mode == Mode::Exclusion {
            visit_leaves(&self.root, &mut Vec::new(), &mut |path| {
                paths.add_read(&mut path.iter().copied())
            });
        }
        self.mode == Mode::Exclusion
    }
}

fn included(fields: &Fields, later: &Wanted) -> Wanted {
    let parts = fields.iter().filter_map(|(name, node)| {
        let part = match node {
            Node::Include => later.field(name)?.copied(),
            Node::Exclude => return None,
            Node::Below(below) => included(below, later.field(name).unwrap_or(&Wanted::Position)),
            Node::Operator(_) => Wanted::Whole,
        };
        Some((name.to_owned(), part))
    });
    // Uniting applies the rules for positions and for the depth.
    let mut wanted = Wanted::shape();
    wanted.unite(Wanted::Fields(parts.collect()));
    wanted
}

fn visit_leaves<'f>(fields: &'f Fields, path: &mut Vec<&'f str>, visit: &mut dyn FnMut(&[&str])) {
    for (name, node) in fields.iter() {
        path.push(name);
        match node.children() {
            Some(below) => visit_leaves(below, path, visit),
            None => visit(path),
        }
        path.pop();
    }
}
