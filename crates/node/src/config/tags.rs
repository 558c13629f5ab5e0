//! Member tags, and write concerns that are defined in terms of them.
//!
//! Both are part of a member's record, so their size is bounded, and they cannot contain the
//! separators of that record or of a connection string's `readPreferenceTags`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

const TEXT_BYTES_MAX: usize = 64;
const TAGS_MAX: usize = 16;
const MODES_MAX: usize = 8;
const TAGS_PER_MODE_MAX: usize = 4;

/// The tags of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tags(BTreeMap<String, String>);

/// For each tag name, how many distinct values a set of members must have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TagCounts(pub BTreeMap<String, i64>);

/// Named [`TagCounts`]: MongoDB's `settings.getLastErrorModes`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WriteConcernModes(BTreeMap<String, TagCounts>);

/// An invalid tag or write concern mode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TagError {
    /// A separator is missing.
    #[error("expected {0}")]
    Syntax(&'static str),
    /// A name or value is empty or too long.
    #[error("names and values must be 1 to {TEXT_BYTES_MAX} bytes long")]
    Length,
    /// A name or value could not be written in a connection string or a document.
    #[error(
        "{0:?} must not contain '=', ':', ',' or control characters, begin with '$', or begin or \
         end with a space"
    )]
    Characters(String),
    /// A name is given twice.
    #[error("{0:?} is given more than once")]
    Duplicate(String),
    /// A limit is exceeded.
    #[error("at most {0} {1} are allowed")]
    TooMany(usize, &'static str),
    /// A mode's count is out of range.
    #[error("the count must be between 1 and {}", consensus::MEMBERS_MAX)]
    Count,
    /// The name is a number or a built-in write concern, so it cannot name a mode.
    #[error("{0:?} already has a meaning as a write concern; choose another name")]
    Reserved(String),
}

impl Tags {
    /// Adds a tag given as `NAME=VALUE`.
    pub fn add(&mut self, text: &str) -> Result<(), TagError> {
        let syntax = TagError::Syntax("NAME=VALUE, such as region=eu");
        let (name, value) = text.split_once('=').ok_or(syntax)?;
        check_text(value)?;
        insert(&mut self.0, name, value.to_owned(), (TAGS_MAX, "tags"))
    }

    /// The value of the tag `name`.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Names and values, in order of name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Whether there are no tags.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl TagCounts {
    /// Whether members with these tags have enough distinct values of every tag.
    pub fn is_met_by<'a>(&self, members: impl Iterator<Item = &'a Tags> + Clone) -> bool {
        self.0.iter().all(|(name, count)| {
            let values: BTreeSet<&str> = members.clone().filter_map(|it| it.get(name)).collect();
            values.len() >= usize::try_from(*count).unwrap_or(0)
        })
    }
}

/// Formats as `TAG:COUNT,…`, the syntax of [`WriteConcernModes::add`].
impl fmt::Display for TagCounts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = self.0.iter().map(|(name, count)| format!("{name}:{count}"));
        formatter.write_str(&counts.collect::<Vec<_>>().join(","))
    }
}

impl WriteConcernModes {
    /// Adds a mode given as `NAME=TAG:COUNT[,TAG:COUNT…]`.
    pub fn add(&mut self, text: &str) -> Result<(), TagError> {
        let syntax = || TagError::Syntax("NAME=TAG:COUNT, such as twoRegions=region:2");
        let (name, definition) = text.split_once('=').ok_or_else(syntax)?;
        if ["majority", "votingMembers"].contains(&name) || name.parse::<i64>().is_ok() {
            return Err(TagError::Reserved(name.to_owned()));
        }
        let mut counts = BTreeMap::new();
        for part in definition.split(',') {
            let (tag, count) = part.split_once(':').ok_or_else(syntax)?;
            let count = count.parse::<i64>().ok();
            let count = count.filter(|count| (1..=consensus::MEMBERS_MAX as i64).contains(count));
            let limit = (TAGS_PER_MODE_MAX, "tags per mode");
            insert(&mut counts, tag, count.ok_or(TagError::Count)?, limit)?;
        }
        insert(&mut self.0, name, TagCounts(counts), (MODES_MAX, "modes"))
    }

    /// Adds another member's modes. Where definitions differ, a write must satisfy both, so that
    /// its guarantee does not depend on which member is the leader.
    pub(crate) fn merge(&mut self, other: WriteConcernModes) {
        for (name, counts) in other.0 {
            let merged = self.0.entry(name).or_default();
            for (tag, count) in counts.0 {
                let highest = merged.0.entry(tag).or_default();
                *highest = count.max(*highest);
            }
        }
    }

    /// The definition of the mode `name`.
    pub fn get(&self, name: &str) -> Option<&TagCounts> {
        self.0.get(name)
    }

    /// Names and definitions, in order of name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &TagCounts)> {
        self.0.iter().map(|(name, counts)| (&**name, counts))
    }
}

fn insert<T>(
    map: &mut BTreeMap<String, T>,
    name: &str,
    value: T,
    (limit, what): (usize, &'static str),
) -> Result<(), TagError> {
    check_text(name)?;
    if map.contains_key(name) {
        return Err(TagError::Duplicate(name.to_owned()));
    }
    if map.len() == limit {
        return Err(TagError::TooMany(limit, what));
    }
    map.insert(name.to_owned(), value);
    Ok(())
}

fn check_text(text: &str) -> Result<(), TagError> {
    if text.is_empty() || text.len() > TEXT_BYTES_MAX {
        return Err(TagError::Length);
    }
    let is_separator = |it: char| it.is_control() || "=:,".contains(it);
    if text.contains(is_separator) || text.starts_with('$') || text.trim() != text {
        return Err(TagError::Characters(text.to_owned()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags(texts: &[&str]) -> Result<Tags, TagError> {
        let mut tags = Tags::default();
        texts.iter().try_for_each(|text| tags.add(text))?;
        Ok(tags)
    }

    fn modes(text: &str) -> Result<WriteConcernModes, TagError> {
        let mut modes = WriteConcernModes::default();
        modes.add(text).map(|()| modes)
    }

    #[test]
    fn invalid_tags_are_rejected_with_the_cause() {
        let characters = |text: &str| TagError::Characters(text.to_owned());
        assert!(matches!(tags(&["region:eu"]), Err(TagError::Syntax(_))));
        for (text, expected) in [
            ("=eu", TagError::Length),
            ("region=", TagError::Length),
            (&format!("a={}", "x".repeat(65)), TagError::Length),
            ("a=b=c", characters("b=c")),
            ("a=b:c", characters("b:c")),
            ("a=b\npeer", characters("b\npeer")),
            ("$a=b", characters("$a")),
            ("a =b", characters("a ")),
        ] {
            assert_eq!(tags(&[text]), Err(expected), "{text}");
        }
        let duplicate = TagError::Duplicate("a".to_owned());
        assert_eq!(tags(&["a=1", "a=2"]), Err(duplicate));
        let mut many = Tags::default();
        let added = (0..=TAGS_MAX).try_for_each(|number| many.add(&format!("t{number}=x")));
        assert_eq!(added, Err(TagError::TooMany(TAGS_MAX, "tags")));
    }

    #[test]
    fn invalid_modes_are_rejected_with_the_cause() {
        for text in ["two", "two=region", "two=region:2,"] {
            assert!(matches!(modes(text), Err(TagError::Syntax(_))), "{text}");
        }
        for text in ["a=region:0", "a=region:-1", "a=region:51", "a=region:x"] {
            assert_eq!(modes(text), Err(TagError::Count), "{text}");
        }
        for text in ["majority=region:2", "2=region:2"] {
            assert!(matches!(modes(text), Err(TagError::Reserved(_))), "{text}");
        }
    }

    #[test]
    fn differing_definitions_of_a_mode_must_all_be_met() {
        let mut merged = modes("safe=region:2").expect("valid");
        merged.merge(modes("safe=region:1,rack:3").expect("valid"));
        let safe = merged.get("safe").expect("defined");
        assert_eq!(safe.to_string(), "rack:3,region:2");
        let members = [
            ["region=eu", "rack=1"],
            ["region=eu", "rack=2"],
            ["region=eu", "rack=3"],
            ["region=us", "rack=3"],
        ];
        let members = members.map(|texts| tags(&texts).expect("valid"));
        assert!(safe.is_met_by(members.iter()));
        assert!(!safe.is_met_by(members[..3].iter()), "one region");
        assert!(!safe.is_met_by(members[1..].iter()), "two racks");
    }
}
