//! An ordered map whose clones share their nodes: a copy-on-write B+ tree. A clone takes constant
//! time, and a change copies only the shared nodes on the path to its key.
//!
//! A node is removed when it is empty, and never merged. The height is therefore logarithmic in
//! the number of insertions, not in the number of entries that remain.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

/// A change clones this many entries per level at most.
const NODE_ENTRIES_MAX: usize = 16;

#[derive(Clone)]
pub(super) struct SharedMap<K, V> {
    root: Arc<Node<K, V>>,
    len: usize,
}

pub(super) struct Iter<'a, K, V> {
    root: &'a Node<K, V>,
    /// The rest of the current leaf.
    rest: Option<&'a [(K, V)]>,
}

/// Entries are in key order. Only a root that is a leaf can be empty.
#[derive(Clone)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    /// Each child with its greatest key.
    Branch(Vec<(K, Arc<Self>)>),
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn get<Q: Ord>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(entries) => return Some(&entries[search(entries, key).ok()?].1),
                Node::Branch(children) => {
                    let (Ok(at) | Err(at)) = search(children, key);
                    node = &children.get(at)?.1;
                }
            }
        }
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        self.iter_after(&|_| false)
    }

    /// The entries that follow the leading keys for which `is_skipped` holds. It must hold for no
    /// later key.
    pub fn iter_after(&self, is_skipped: &dyn Fn(&K) -> bool) -> Iter<'_, K, V> {
        Iter {
            root: &self.root,
            rest: self.root.leaf_after(is_skipped),
        }
    }

    pub fn insert(&mut self, key: K, value: V) {
        let root = Arc::make_mut(&mut self.root);
        self.len += usize::from(root.insert(key, value));
        if let Some(right) = root.split() {
            let halves = [Arc::clone(&self.root), right];
            self.root = Arc::new(Node::Branch(halves.map(|it| (it.last_key(), it)).into()));
        }
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        // A missing key must not copy any node.
        self.get(key)?;
        let removed = Arc::make_mut(&mut self.root).remove(key);
        self.len -= 1;
        while let Node::Branch(children) = &*self.root
            && let [(_, only)] = &children[..]
        {
            self.root = Arc::clone(only);
        }
        Some(removed)
    }
}

impl<'a, K: Ord + Clone, V: Clone> Iterator for Iter<'a, K, V> {
    type Item = &'a (K, V);

    fn next(&mut self) -> Option<Self::Item> {
        let (entry, rest) = self.rest?.split_first()?;
        // A search from the root needs no stack, and so no allocation.
        self.rest = match rest {
            [] => self.root.leaf_after(&|key| *key <= entry.0),
            _ => Some(rest),
        };
        Some(entry)
    }
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap {
            root: Arc::new(Node::Leaf(Vec::new())),
            len: 0,
        }
    }
}

impl<K: Ord + Clone + fmt::Debug, V: Clone + fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.iter()).finish()
    }
}

impl<K: Ord + Clone, V: Clone> Node<K, V> {
    /// The rest of the leaf that has the first key that is not skipped.
    fn leaf_after(&self, is_skipped: &dyn Fn(&K) -> bool) -> Option<&[(K, V)]> {
        match self {
            Node::Leaf(entries) => {
                let at = entries.partition_point(|(key, _)| is_skipped(key));
                (at < entries.len()).then_some(&entries[at..])
            }
            Node::Branch(children) => {
                let at = children.partition_point(|(last, _)| is_skipped(last));
                children.get(at)?.1.leaf_after(is_skipped)
            }
        }
    }

    /// Returns whether the key is new. The caller must [`Node::split`] this node afterwards.
    fn insert(&mut self, key: K, value: V) -> bool {
        match self {
            Node::Leaf(entries) => {
                let found = search(entries, &key);
                match found {
                    Ok(at) => entries[at].1 = value,
                    Err(at) => entries.insert(at, (key, value)),
                }
                found.is_err()
            }
            Node::Branch(children) => {
                let (Ok(at) | Err(at)) = search(children, &key);
                // A new greatest key goes to the last child.
                let at = at.min(children.len() - 1);
                let child = Arc::make_mut(&mut children[at].1);
                let is_new = child.insert(key, value);
                let right = child.split();
                children[at].0 = child.last_key();
                if let Some(right) = right {
                    children.insert(at + 1, (right.last_key(), right));
                }
                is_new
            }
        }
    }

    /// Removes a key that is present.
    fn remove(&mut self, key: &K) -> V {
        match self {
            Node::Leaf(entries) => {
                let at = search(entries, key).expect("the caller has found the key");
                entries.remove(at).1
            }
            Node::Branch(children) => {
                let (Ok(at) | Err(at)) = search(children, key);
                let child = Arc::make_mut(&mut children[at].1);
                let removed = child.remove(key);
                if child.width() == 0 {
                    children.remove(at);
                } else {
                    children[at].0 = child.last_key();
                }
                removed
            }
        }
    }

    /// Splits off the upper half if the node is too large.
    fn split(&mut self) -> Option<Arc<Self>> {
        if self.width() <= NODE_ENTRIES_MAX {
            return None;
        }
        Some(Arc::new(match self {
            Node::Leaf(entries) => Node::Leaf(entries.split_off(NODE_ENTRIES_MAX / 2)),
            Node::Branch(children) => Node::Branch(children.split_off(NODE_ENTRIES_MAX / 2)),
        }))
    }

    fn width(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.len(),
            Node::Branch(children) => children.len(),
        }
    }

    fn last_key(&self) -> K {
        match self {
            Node::Leaf(entries) => entries[entries.len() - 1].0.clone(),
            Node::Branch(children) => children[children.len() - 1].0.clone(),
        }
    }
}

fn search<K: Borrow<Q>, Q: Ord, T>(entries: &[(K, T)], key: &Q) -> Result<usize, usize> {
    entries.binary_search_by(|(other, _)| Q::cmp(other.borrow(), key))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const KEYS: u32 = 701;

    #[test]
    fn every_version_keeps_the_entries_of_its_model() {
        let mut map = SharedMap::<u32, u32>::default();
        let mut model = BTreeMap::new();
        let mut versions = Vec::new();
        // `KEYS` is prime, so each stride visits every key: ascending, descending or scattered.
        for stride in [1, KEYS - 1, 263] {
            // Fill the map, replace or remove each entry, and empty it.
            for (stride, removals_in_3) in [(stride, 0), (97, 2), (411, 1), (stride, 3)] {
                for step in 0..KEYS {
                    let key = step * stride % KEYS;
                    if step % 3 < removals_in_3 {
                        assert_eq!(map.remove(&key), model.remove(&key));
                    } else {
                        map.insert(key, step);
                        model.insert(key, step);
                    }
                    if step.is_multiple_of(140) {
                        versions.push((map.clone(), model.clone()));
                    }
                }
            }
            assert!(map.is_empty() && matches!(*map.root, Node::Leaf(_)));
        }
        for (map, model) in versions {
            assert_eq!(map.len(), model.len());
            for key in 0..=KEYS {
                assert_eq!(map.get(&key), model.get(&key));
                let next = map.iter_after(&|other| *other < key).next();
                assert_eq!(
                    next.map(|it| &it.0),
                    model.range(key..).next().map(|it| it.0)
                );
            }
            assert!(map.iter().copied().eq(model));
        }
    }
}
