//! The maximum key length, and the handling of longer keys in lookups and range bounds.
//!
//! Tables store the length of a key in two bytes. No longer key is ever written, but a query may
//! contain one: a client's 16 MB value is a valid bound. So every lookup and range passes through
//! this module before its keys reach the tables.

use std::ops::Bound;

/// The maximum key length.
pub(crate) const KEY_BYTES_MAX: usize = u16::MAX as usize;

/// Whether the key is within the length limit.
pub(crate) fn can_be_stored(key: &[u8]) -> bool {
    key.len() <= KEY_BYTES_MAX
}

/// Truncates the bounds to the maximum key length, without changing which storable keys they
/// include.
pub(crate) fn cut<'k>(
    from: Bound<&'k [u8]>,
    to: Bound<&'k [u8]>,
) -> (Bound<&'k [u8]>, Bound<&'k [u8]>) {
    // A truncated bound sorts before the original, and only keys over the length limit can lie
    // between the two.
    let beginning = |bound: &Bound<&'k [u8]>| match bound {
        Bound::Included(key) | Bound::Excluded(key) if !can_be_stored(key) => {
            Some(&key[..KEY_BYTES_MAX])
        }
        _ => None,
    };
    (
        beginning(&from).map_or(from, Bound::Excluded),
        beginning(&to).map_or(to, Bound::Included),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys of a repeated letter, with lengths around the limit.
    fn keys() -> Vec<Vec<u8>> {
        let lengths = [
            1,
            KEY_BYTES_MAX - 1,
            KEY_BYTES_MAX,
            KEY_BYTES_MAX + 1,
            KEY_BYTES_MAX + 9,
        ];
        let mut keys: Vec<Vec<u8>> = lengths.map(|length| vec![b'x'; length]).into();
        for last in [b'a', b'z'] {
            for length in &lengths[1..] {
                let mut key = vec![b'x'; *length];
                key[length - 1] = last;
                keys.push(key);
            }
        }
        keys
    }

    #[test]
    fn truncated_bounds_include_the_same_storable_keys() {
        let within = |key: &[u8], from: Bound<&[u8]>, to: Bound<&[u8]>| {
            std::ops::RangeBounds::<[u8]>::contains(&(from, to), key)
        };
        let keys = keys();
        let mut bounds = vec![Bound::Unbounded];
        for key in &keys {
            bounds.extend([Bound::Included(&key[..]), Bound::Excluded(&key[..])]);
        }
        for from in &bounds {
            for to in &bounds {
                let (cut_from, cut_to) = cut(*from, *to);
                for key in keys.iter().filter(|key| can_be_stored(key)) {
                    let (whole, cut) = (within(key, *from, *to), within(key, cut_from, cut_to));
                    assert_eq!(whole, cut, "a key of {} bytes", key.len());
                }
                for bound in [cut_from, cut_to] {
                    if let Bound::Included(key) | Bound::Excluded(key) = bound {
                        assert!(can_be_stored(key));
                    }
                }
            }
        }
    }
}
