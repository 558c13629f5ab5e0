//! An insertion-ordered map from field names to values, with lookup in constant time.

use crate::key_table::KeyTable;

/// The maximum length for which a linear search is used instead of the `places` table.
const SHORT: usize = 16;

/// Entries with unique names, in insertion order.
#[derive(Debug, Clone)]
pub(crate) struct FieldList<T> {
    entries: Vec<(String, T)>,
    /// The index of each name; `None` while the list is short.
    places: Option<Box<KeyTable>>,
    /// A Bloom filter of the names, because most fields of a wide document are not listed.
    filter: [u64; 4],
}

impl<T> Default for FieldList<T> {
    fn default() -> Self {
        FieldList {
            entries: Vec::new(),
            places: None,
            filter: [0; 4],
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
        self.position_of_bytes(name.as_bytes())
    }

    /// Like [`FieldList::position`], for a name that has not been decoded.
    #[inline]
    pub fn position_of_bytes(&self, name: &[u8]) -> Option<usize> {
        let (word, bit) = filter_bit(name);
        if self.filter[word] & bit == 0 {
            return None;
        }
        if let Some(places) = &self.places {
            return places.find(name);
        }
        // Names are short, and most differ at their end, so a loop is faster than a call of `memcmp`.
        let is_named = |known: &str| {
            known.len() == name.len() && known.bytes().zip(name).rev().all(|(a, b)| a == *b)
        };
        self.entries.iter().position(|it| is_named(&it.0))
    }

    pub fn get(&self, name: &str) -> Option<&T> {
        Some(&self.entries[self.position(name)?].1)
    }

    /// Like [`FieldList::get`], for a name that has not been decoded.
    #[inline]
    pub fn get_by_bytes(&self, name: &[u8]) -> Option<&T> {
        Some(&self.entries[self.position_of_bytes(name)?].1)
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
            let places = self.places.insert(Box::default());
            for (known, _) in &self.entries {
                places.insert(known.as_bytes());
            }
        }
        if let Some(places) = &mut self.places {
            places.insert(name.as_bytes());
        }
        let (word, bit) = filter_bit(name.as_bytes());
        self.filter[word] |= bit;
        self.entries.push((name.to_owned(), thing));
    }

    /// The entries in insertion order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &T)> {
        self.entries
            .iter()
            .map(|(name, thing)| (name.as_str(), thing))
    }
}

/// Hashes the length and the last three bytes, in which numbered names differ.
#[inline]
fn filter_bit(name: &[u8]) -> (usize, u64) {
    let [a, b, c] = match *name {
        [.., a, b, c] => [a, b, c],
        [.., c] => [0, 0, c],
        [] => [0; 3],
    };
    let hash = u32::from_le_bytes([a, b, c, name.len() as u8]).wrapping_mul(0x9e37_79b9) >> 24;
    (hash as usize / 64, 1 << (hash % 64))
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
