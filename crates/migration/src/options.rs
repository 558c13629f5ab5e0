//! The options of a migration, and the namespaces that they select.

use std::time::Duration;

use data_transfer::{Pattern, Selection};
use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// The options of a migration.
#[derive(clap::Args, Debug)]
pub struct MigrateOptions {
    /// Only report the source's unsupported features and documents; needs no target
    #[arg(long, conflicts_with_all = ["cut_over", "recopy"])]
    pub(crate) dry_run: bool,
    /// With --dry-run: do not read the documents
    #[arg(long, requires = "dry_run")]
    pub(crate) catalog_only: bool,
    /// Finish the migration and verify it; stop the application's writes first
    #[arg(long)]
    pub(crate) cut_over: bool,
    /// Include only namespaces that match this pattern, for example shop.*
    #[arg(long, alias = "nsInclude", value_name = "DB.COLL", value_parser = pattern)]
    ns_include: Vec<String>,
    /// Exclude namespaces that match this pattern
    #[arg(long, alias = "nsExclude", value_name = "DB.COLL", value_parser = pattern)]
    ns_exclude: Vec<String>,
    /// Skip and report unsupported options, indexes, views and users. A collection that cannot be
    /// created is skipped entirely, with all its documents
    #[arg(long)]
    pub(crate) skip_unsupported: bool,
    /// Discard the unfinished migration's copy of these namespaces; '*' starts over
    #[arg(long, value_name = "DB.COLL", value_parser = |text: &str| pattern(text)?.parse::<Pattern>())]
    pub(crate) recopy: Vec<Pattern>,
    /// Number of collections to copy or compare in parallel
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=64))]
    pub(crate) parallel: u8,
    /// Minimum time without writes on the source for a cut-over to succeed
    #[arg(long, value_name = "SECONDS", default_value_t = 2)]
    pub(crate) quiet_period: u32,
    /// Exit if the source or the target stays unavailable, or without a majority, for this long
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    retry_for: u32,
}

/// The `--ns-include` and `--ns-exclude` patterns as typed, which are stored with the checkpoint.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Patterns {
    included: Vec<String>,
    excluded: Vec<String>,
}

impl MigrateOptions {
    /// Adapts the options to a source that nothing writes to, which needs no separate cut-over.
    pub fn for_idle_source(&mut self) {
        (self.cut_over, self.quiet_period) = (!self.dry_run, 0);
    }

    pub(crate) fn retry_for(&self) -> Duration {
        Duration::from_secs(self.retry_for.into())
    }

    /// Combines the flags with the `stored` patterns of an unfinished migration, if there is one.
    /// Exclusions can be added on resume. Different inclusions are an error, because they would
    /// describe another migration.
    pub(crate) fn patterns(&self, stored: Option<&Patterns>) -> Result<Patterns> {
        let mut patterns = Patterns {
            included: self.ns_include.clone(),
            excluded: self.ns_exclude.clone(),
        };
        patterns.included.sort();
        if let Some(stored) = stored {
            if !patterns.included.is_empty() && patterns.included != stored.included {
                return Err(Error::Failed(format!(
                    "the target has an unfinished migration with other --ns-include patterns \
                     ({:?}); omit the flag to resume it",
                    stored.included
                )));
            }
            patterns.included.clone_from(&stored.included);
            patterns.excluded.extend_from_slice(&stored.excluded);
        }
        patterns.excluded.sort();
        patterns.excluded.dedup();
        Ok(patterns)
    }
}

impl Patterns {
    /// Fails if an `--ns-include` pattern matches nothing, since a typo would silently leave data
    /// unmigrated.
    pub fn check_matches(&self, namespaces: &[String]) -> Result<()> {
        let accounts = ["admin.system.users", "admin.system.roles"];
        for (text, pattern) in self.included.iter().zip(self.selection()?.included) {
            let mut names = namespaces.iter().map(String::as_str).chain(accounts);
            if !names.any(|it| pattern.matches(it)) {
                return Err(Error::Failed(format!(
                    "no collection of the source matches --ns-include '{text}'"
                )));
            }
        }
        Ok(())
    }

    /// Describes a restricted selection, which may come from the flags of an earlier process.
    pub fn note(&self) -> Option<String> {
        let included = self
            .included
            .iter()
            .map(|it| format!("--ns-include '{it}'"));
        let excluded = self
            .excluded
            .iter()
            .map(|it| format!("--ns-exclude '{it}'"));
        let flags = included.chain(excluded).collect::<Vec<_>>().join(" ");
        (!flags.is_empty()).then(|| format!("the migration is limited by {flags}"))
    }

    pub fn selection(&self) -> Result<Selection> {
        let parse = |texts: &[String]| -> Result<Vec<Pattern>> {
            let parsed = texts.iter().map(|text| text.parse().map_err(Error::Failed));
            parsed.collect()
        };
        Ok(Selection {
            included: parse(&self.included)?,
            excluded: parse(&self.excluded)?,
        })
    }
}

fn pattern(text: &str) -> Result<String, String> {
    text.parse::<Pattern>()?;
    if !text.contains(['.', '*', '$']) {
        return Err(format!("expected DB.COLL; a whole database is '{text}.*'"));
    }
    Ok(text.to_owned())
}
