//! The collection options that this build knows, and the formats that introduced them.
//!
//! A member that ignored an option would diverge from the other members. So apply rejects any
//! option that is not listed in `OPTIONS`, and the listed versions protect older builds: the
//! option's command format is proposed only once every member can read it, and its catalog record
//! version stops an older build from loading the collection.

use bson::{RawBsonRef, RawDocument};

use super::OWN_OPTIONS;
use crate::error::CommandError;

/// The oldest command format and catalog record version whose readers understand an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OptionVersions {
    pub(crate) command: u8,
    pub(crate) record: u8,
}

/// The versions of the options that were released before options were versioned. A new option needs
/// a new command format and a new record version.
const ORIGINAL: OptionVersions = OptionVersions {
    command: 2,
    record: 1,
};

const CAPPED: OptionVersions = OptionVersions {
    command: 6,
    record: 7,
};

const TIME_SERIES: OptionVersions = OptionVersions {
    command: 6,
    record: 7,
};

const OPTIONS: &[(&str, OptionVersions)] = &[
    ("capped", CAPPED),
    ("changeStreamPreAndPostImages", ORIGINAL),
    ("clusteredIndex", ORIGINAL),
    ("collation", ORIGINAL),
    (OWN_OPTIONS, ORIGINAL),
    ("cstore.autoIncrement", ORIGINAL),
    ("cstore.required", ORIGINAL),
    ("cstore.timestamps", ORIGINAL),
    ("expireAfterSeconds", TIME_SERIES),
    ("indexOptionDefaults", ORIGINAL),
    ("max", CAPPED),
    ("pipeline", ORIGINAL),
    ("size", CAPPED),
    ("storageEngine", ORIGINAL),
    ("timeseries", TIME_SERIES),
    ("validationAction", ORIGINAL),
    ("validationLevel", ORIGINAL),
    ("validator", ORIGINAL),
    ("viewOn", ORIGINAL),
];

/// The versions of each option in `options`; an error for each unknown one.
pub(crate) fn option_versions(
    options: &RawDocument,
) -> impl Iterator<Item = Result<OptionVersions, CommandError>> {
    let mut names = Vec::new();
    for (name, value) in options.iter().flatten() {
        names.push(name.as_str().to_owned());
        if let (OWN_OPTIONS, RawBsonRef::Document(own)) = (name.as_str(), value) {
            let own = own.iter().flatten();
            names.extend(own.map(|(name, _)| format!("{OWN_OPTIONS}.{name}")));
        }
    }
    names.into_iter().map(|name| {
        let row = OPTIONS.iter().find(|(known, _)| *known == name);
        row.map(|(_, versions)| *versions)
            .ok_or_else(|| CommandError::InvalidOptions {
                message: format!("unknown collection option '{name}'"),
            })
    })
}
