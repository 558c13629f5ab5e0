//! The table of command formats and the feature levels that can read them. Every proposer encodes
//! through this table, so no member receives a format that it cannot read.
//!
//! A cluster's *feature level* is the minimum of its members' levels: it determines the newest
//! formats that all of them can read. A format's *edition* is the set of rules under which its
//! commands are applied; the rules of old editions are frozen, so that old log entries always
//! replay the same way.

use bson::RawDocument;
use document::Edition;
use query_language::Context;
use query_language::filter::Filter;
use query_language::resources::outside_operation;

use super::timing::{Timing, VERSION_OF_TIMING};
use super::{Command, KnownCollection};
use crate::catalog::option_versions;
use crate::feature_level::{
    FEATURE_LEVEL_ARRAY_TYPES, FEATURE_LEVEL_COLLECTION_OPTIONS, FEATURE_LEVEL_IDENTITIES,
    FEATURE_LEVEL_INDEX_KINDS, FEATURE_LEVEL_SECOND_EDITION, FEATURE_LEVEL_THIRD_EDITION,
    FEATURE_LEVEL_TIMING, FEATURE_LEVEL_TRANSACTIONS,
};

/// One version of the encoding that [`Command::encode`] produces.
pub(super) struct Format {
    pub(super) version: u8,
    /// The lowest feature level that can read this format.
    pub(super) feature_level: u32,
    /// The rules under which its commands are applied.
    pub(super) edition: Edition,
}

pub(super) const VERSION_OF_IDENTITIES: u8 = 7;
pub(super) const VERSION_OF_COMPARISONS: u8 = 8;
const VERSION_OF_MOVES: u8 = 8;
const VERSION_OF_ARRAY_TYPES: u8 = 9;

/// All formats, oldest first.
pub(super) const FORMATS: &[Format] = &[
    Format {
        version: 1,
        feature_level: 0,
        edition: Edition::First,
    },
    // TTL indexes, validators, views, and writes with `WriteTerms`.
    Format {
        version: 2,
        feature_level: FEATURE_LEVEL_COLLECTION_OPTIONS,
        edition: Edition::First,
    },
    // Hashed, wildcard and text indexes.
    Format {
        version: 3,
        feature_level: FEATURE_LEVEL_INDEX_KINDS,
        edition: Edition::First,
    },
    // The second edition. A feature that the second edition lacks needs a later format.
    Format {
        version: 4,
        feature_level: FEATURE_LEVEL_SECOND_EDITION,
        edition: Edition::Second,
    },
    // Transactions.
    Format {
        version: 5,
        feature_level: FEATURE_LEVEL_TRANSACTIONS,
        edition: Edition::Second,
    },
    // The third edition.
    Format {
        version: 6,
        feature_level: FEATURE_LEVEL_THIRD_EDITION,
        edition: Edition::Third,
    },
    // The log carries results instead of statements, and identifies collections and index builds by
    // id.
    Format {
        version: VERSION_OF_IDENTITIES,
        feature_level: FEATURE_LEVEL_IDENTITIES,
        edition: Edition::Fourth,
    },
    // The `Timing` envelope, `CompareData`, results that name the log index of each read, commits with
    // deltas or in parts, indexes whose entries have types, and renames into another database.
    Format {
        version: VERSION_OF_TIMING,
        feature_level: FEATURE_LEVEL_TIMING,
        edition: Edition::Fourth,
    },
    // The same encoding. Indexes that the command creates have `StoredTypes::ValuesAndArrays`.
    Format {
        version: VERSION_OF_ARRAY_TYPES,
        feature_level: FEATURE_LEVEL_ARRAY_TYPES,
        edition: Edition::Fourth,
    },
];

/// The newest format that this build reads and writes.
pub(super) const NEWEST: &Format = &FORMATS[FORMATS.len() - 1];

/// The feature level that a member needs to read every command that this build writes.
pub const COMMAND_FEATURE_LEVEL: u32 = NEWEST.feature_level;

const _: () = {
    let mut at = 0;
    while at < FORMATS.len() {
        assert!(
            FORMATS[at].version as usize == at + 1,
            "versions count up from 1"
        );
        assert!(
            at == 0 || FORMATS[at - 1].feature_level < FORMATS[at].feature_level,
            "who reads a format reads those before it"
        );
        at += 1;
    }
};

/// A command needs a format that some member cannot read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the command needs feature level {needed}, and a member has {present}")]
pub struct FormatTooNew {
    /// The feature level that the command needs.
    pub needed: u32,
    /// The cluster's feature level.
    pub present: u32,
}

/// The newest format whose version is at most `version`.
fn format(version: u8) -> &'static Format {
    let mut older = FORMATS.iter().rev();
    let found = older.find(|format| format.version <= version);
    found.unwrap_or(&FORMATS[0])
}

/// The oldest version whose commands are applied under the rules of `edition`.
fn first_version_of(edition: Edition) -> u8 {
    let has_rules = |format: &&Format| format.edition == edition;
    FORMATS.iter().find(has_rules).unwrap_or(NEWEST).version
}

/// Whether the validator in `options` uses syntax that the third edition introduced. Under an
/// earlier edition, such a validator would fail every write.
fn has_validator_of_third_edition(options: &RawDocument) -> bool {
    options.get_document("validator").is_ok_and(|validator| {
        let parses_in =
            |edition| Filter::parse_in(validator, &Context::checking().in_edition(edition)).is_ok();
        outside_operation(|| !parses_in(Edition::Second) && parses_in(Edition::Third))
    })
}

impl Command {
    /// Encodes the command for a cluster at `feature_level`, using the newest edition that every
    /// member supports.
    pub fn encode_for(&self, feature_level: u32) -> Result<Vec<u8>, FormatTooNew> {
        self.encode_timed(feature_level, None)
    }

    /// [`Command::encode_for`] in the envelope `timing`, if every member can read it.
    pub fn encode_timed(
        &self,
        feature_level: u32,
        timing: Option<Timing>,
    ) -> Result<Vec<u8>, FormatTooNew> {
        let timing = timing.filter(|_| feature_level >= FEATURE_LEVEL_TIMING);
        let version = self.version_for(feature_level);
        let needed = format(version).feature_level;
        match needed <= feature_level {
            true => Ok(self.encode_after(timing, version)),
            false => Err(FormatTooNew {
                needed,
                present: feature_level,
            }),
        }
    }

    /// The newest edition that every member of a cluster at `feature_level` supports.
    pub fn edition_for(feature_level: u32) -> Edition {
        let is_known = |format: &&Format| format.feature_level <= feature_level;
        let newest_known = FORMATS.iter().rfind(is_known);
        newest_known.map_or(Edition::First, |format| format.edition)
    }

    /// The format version in which this command is encoded for a cluster at `feature_level`.
    pub(super) fn version_for(&self, feature_level: u32) -> u8 {
        // These also fit earlier formats: results without the log indexes of their reads, and
        // indexes with fewer types.
        if feature_level >= FEATURE_LEVEL_ARRAY_TYPES
            && (self.may_create_collection() || self.creates_indexes())
        {
            return VERSION_OF_ARRAY_TYPES;
        }
        if (matches!(self, Command::Results(_)) || self.creates_indexes())
            && feature_level >= format(VERSION_OF_COMPARISONS).feature_level
        {
            return VERSION_OF_COMPARISONS;
        }
        self.version_in(Command::edition_for(feature_level))
    }

    fn may_create_collection(&self) -> bool {
        match self {
            Command::Results(_) | Command::CreateCollection { .. } => true,
            Command::CommitTransaction(commit) => commit
                .collections
                .iter()
                .any(|it| matches!(it.collection, KnownCollection::Created { .. })),
            _ => false,
        }
    }

    fn creates_indexes(&self) -> bool {
        match self {
            Command::CreateIndexes { .. } | Command::StartIndexBuild { .. } => true,
            Command::CommitTransaction(commit) => commit.collections.iter().any(|it| {
                matches!(&it.collection, KnownCollection::Created { indexes, .. } if !indexes.is_empty())
            }),
            _ => false,
        }
    }

    /// The feature level of an encoded command's own format, whatever its envelope. It selects the
    /// rules of apply that changed within an edition.
    pub(crate) fn format_level(bytes: &[u8]) -> u32 {
        Command::feature_level_of(Timing::split(bytes).1)
    }

    /// The oldest format version that has the rules of `edition` and can express this command.
    pub(super) fn version_in(&self, edition: Edition) -> u8 {
        // Apply evaluates statements only under a frozen edition, and the third is the last of
        // those.
        let edition = match self {
            Command::Write(_) => edition.min(Edition::Third),
            _ => edition,
        };
        // Not in `oldest_version`: earlier releases decoded such a rename and rejected it in apply,
        // and its replay must have the same effect on the checksum.
        let of_move = match self {
            Command::RenameCollection { from, to, .. } if from.database != to.database => {
                VERSION_OF_MOVES
            }
            _ => 1,
        };
        self.oldest_version()
            .max(of_move)
            .max(self.version_of_options(edition))
            .max(first_version_of(edition))
    }

    /// The oldest version whose readers support the command's collection options. An unknown option
    /// selects the first version in which apply rejects unknown options.
    fn version_of_options(&self, edition: Edition) -> u8 {
        let options = match self {
            Command::CreateCollection { options, .. } => vec![options],
            Command::ModifyCollection { changes, .. } => vec![changes],
            Command::CommitTransaction(commit) => commit
                .collections
                .iter()
                .filter_map(|changes| match &changes.collection {
                    KnownCollection::Created { options, .. } => Some(options),
                    KnownCollection::Present(_) => None,
                })
                .collect(),
            _ => Vec::new(),
        };
        if edition < Edition::Third && options.iter().any(|it| has_validator_of_third_edition(it)) {
            return first_version_of(Edition::Third);
        }
        let versions = options.into_iter().flat_map(|it| option_versions(it));
        let rejecting = first_version_of(Edition::Third);
        let versions = versions.map(|it| it.map_or(rejecting, |known| known.command));
        versions.max().unwrap_or(1)
    }

    /// The lowest feature level that can read an encoded command.
    pub fn feature_level_of(bytes: &[u8]) -> u32 {
        bytes.first().map_or(0, |it| format(*it).feature_level)
    }

    /// The lowest feature level at which this command can be proposed.
    pub fn feature_level(&self) -> u32 {
        format(self.version_in(Edition::First)).feature_level
    }

    /// The rules under which an encoded command is applied.
    pub fn edition(bytes: &[u8]) -> Edition {
        match Timing::split(bytes).1.first() {
            Some(version) => format(*version).edition,
            None => Edition::First,
        }
    }
}
