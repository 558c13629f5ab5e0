//! An insertion-ordered map from field names to values, with logarithmic lookup.

use std::collections::BTreeMap;

/// The maximum length for which a linear search is used instead of the `places` map.
const SHORT: usize = 16;

/// Entries with unique names, in insertion order.
#[derive(Debug, Clone)]
pub(crate) struct FieldList<T> {
    entries: Vec<(String, T)>,
    /// The index of each name; empty while the list is short.
    places: BTreeMap<String, usize>,
}

impl<T> Default for FieldList<T> {
    fn default() -> Self {
        FieldList {
            entries: Vec::new(),
            places: BTreeMap::new(),
        }
    }
}

impl<T> FieldList<T> {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The index of the name.
    pub fn position(&self, name: &str) -> Option<usize> {
        match self.places.is_empty() {
            true => self.entries.iter().position(|(known, _)| known == name),
            false => self.places.get(name).copied(),
        }
    }

    pub fn get(&self, name: &str) -> Option<&T> {
        Some(&self.entries[self.position(name)?].1)
    }

    /// Like [`FieldList::get`], for a name that has not been decoded.
    #[inline]
    pub fn get_by_bytes(&self, name: &[u8]) -> Option<&T> {
        if !self.places.is_empty() {
            return self.get(str::from_utf8(name).ok()?);
        }
        // Names are short, and most differ early, so a loop is faster than a call of `memcmp`.
        let is_named = |known: &str| {
            known.len() == name.len() && known.bytes().zip(name).all(|(a, b)| a == *b)
        };
        self.entries
            .iter()
            .find(|it| is_named(&it.0))
            .map(|it| &it.1)
    }

    pub fn get_mut(&mut self, name: &str) -> Option<&mut T> {
        let position = self.position(name)?;
        Some(&mut self.entries[position].1)
    }

    /// The value at an index.
    pub fn at(&self, position: usize) -> &T {
        &self.entries[position].1
    }

    /// Appends an entry; the name must not be present.
    pub fn push(&mut self, name: &str, thing: T) {
        debug_assert!(self.position(name).is_none());
        if self.entries.len() == SHORT {
            let names = self.entries.iter().map(|(name, _)| name.clone());
            self.places = names.zip(0..).collect();
        }
        if self.entries.len() >= SHORT {
            self.places.insert(name.to_owned(), self.entries.len());
        }
        self.entries.push((name.to_owned(), thing));
    }

    /// The entries in insertion order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &T)> {
        self.entries
            .iter()
            .map(|(name, thing)| (name.as_str(), thing))
    }
}

impl<T> IntoIterator for FieldList<T> {
    type Item = (String, T);
    type IntoIter = std::vec::IntoIter<(String, T)>;

    fn into_iter(self) -> Self::IntoIter {
        self.entries.into_iter()
    }
}

impl<T> FromIterator<(String, T)> for FieldList<T> {
    /// Keeps the first entry of each name.
    fn from_iter<I: IntoIterator<Item = (String, T)>>(things: I) -> Self {
        let mut list = FieldList::default();
        for (name, thing) in things {
            if list.position(&name).is_none() {
                list.push(&name, thing);
            }
        }
        list
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_short_and_in_long_lists() {
        for count in [0, 1, SHORT, SHORT + 1, 100] {
            let name = |number: usize| format!("f{}", number * 7 % 100);
            let mut list: FieldList<usize> =
                (0..count).map(|number| (name(number), number)).collect();
            for number in 0..count {
                assert_eq!(list.get(&name(number)), Some(&number));
                assert_eq!(list.position(&name(number)), Some(number));
                *list.get_mut(&name(number)).expect("there") += 1;
                assert_eq!(*list.at(number), number + 1);
            }
            assert_eq!(list.get("other"), None);
            assert_eq!(list.iter().count(), count);
            assert_eq!((list.len(), list.is_empty()), (count, count == 0));
        }
    }
}
