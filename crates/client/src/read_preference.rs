//! Chooses the member to read from ("Server Selection" and "Max Staleness" of
//! mongodb/specifications). Latency is not measured: `nearest` takes the first eligible member.

use std::fmt;

use bson::RawDocument;

/// The read options of a connection string. They are validated only by commands that use them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadOptions {
    pub(crate) mode: Option<String>,
    pub(crate) tag_sets: Vec<String>,
    pub(crate) staleness_seconds_max: Option<String>,
    /// `readConcernLevel`.
    pub concern_level: Option<String>,
    /// `directConnection=true`.
    pub is_direct: bool,
}

impl ReadOptions {
    /// The preference that results from these options and a `flag`, whose parts take precedence.
    pub fn resolve(
        &self,
        flag: Option<&ReadPreference>,
        default: ReadMode,
    ) -> Result<ReadPreference, String> {
        let mut preference = match (flag, &self.mode) {
            (Some(flag), _) if flag.mode == ReadMode::Primary => return Ok(flag.clone()),
            (Some(flag), _) => flag.clone(),
            (None, Some(mode)) => ReadPreference::new(mode.parse()?),
            (None, None) if self.tag_sets.is_empty() => ReadPreference::new(default),
            (None, None) => ReadPreference::new(ReadMode::Nearest),
        };
        if preference.tag_sets.is_empty() {
            let sets = self.tag_sets.iter().map(|text| tag_set(text));
            preference.tag_sets = sets.collect::<Result<_, _>>()?;
        }
        if let Some(text) = self.staleness_seconds_max.as_ref().filter(|it| *it != "-1") {
            let seconds = text
                .parse()
                .map_err(|_| "maxStalenessSeconds must be a number")?;
            preference.staleness_seconds_max.get_or_insert(seconds);
        }
        Ok(preference)
    }
}

fn tag_set(text: &str) -> Result<Vec<(String, String)>, &'static str> {
    let tags = text.split_terminator(',').map(|tag| {
        let (name, value) = tag.split_once(':')?;
        Some((name.to_owned(), value.to_owned()))
    });
    tags.collect::<Option<_>>()
        .ok_or("readPreferenceTags must be NAME:VALUE[,NAME:VALUE]")
}

/// The roles that may serve a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "MongoDB's names")]
pub enum ReadMode {
    Primary,
    PrimaryPreferred,
    Secondary,
    SecondaryPreferred,
    Nearest,
}

const MODES: [(&str, ReadMode); 5] = [
    ("primary", ReadMode::Primary),
    ("primaryPreferred", ReadMode::PrimaryPreferred),
    ("secondary", ReadMode::Secondary),
    ("secondaryPreferred", ReadMode::SecondaryPreferred),
    ("nearest", ReadMode::Nearest),
];

impl std::str::FromStr for ReadMode {
    type Err = String;

    fn from_str(text: &str) -> Result<ReadMode, String> {
        let name = text.replace('-', "");
        let found = MODES.iter().find(|it| it.0.eq_ignore_ascii_case(&name));
        found.map(|it| it.1).ok_or_else(|| {
            let names = MODES.map(|it| it.0).join(", ");
            format!("unknown read preference {text:?}; expected one of {names}")
        })
    }
}

/// The members that may serve a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadPreference {
    /// The eligible roles.
    pub mode: ReadMode,
    /// Names and values that a member must all have. The first set that matches a member decides.
    pub tag_sets: Vec<Vec<(String, String)>>,
    /// The limit on a secondary's lag; 0 also means no limit, as in drivers.
    pub staleness_seconds_max: Option<u32>,
}

impl ReadPreference {
    /// A preference without tags or a limit on lag.
    pub fn new(mode: ReadMode) -> ReadPreference {
        ReadPreference {
            mode,
            tag_sets: Vec::new(),
            staleness_seconds_max: None,
        }
    }

    /// Whether no member can be preferable to the one that sent this `hello` reply.
    pub(crate) fn is_ideal(&self, hello: &RawDocument) -> bool {
        match self.mode {
            _ if is_outside_replica_set(hello) => true,
            ReadMode::Primary | ReadMode::PrimaryPreferred => is_primary(hello),
            _ => {
                self.staleness_seconds_max.is_none()
                    && self.is_candidate(hello)
                    && self.tag_sets.first().is_none_or(|set| has_tags(hello, set))
            }
        }
    }

    /// The position of the best member, given the `hello` replies of all reachable ones.
    pub(crate) fn choose(&self, hellos: &[&RawDocument]) -> Option<usize> {
        if let Some(only) = hellos.iter().position(|it| is_outside_replica_set(it)) {
            return Some(only);
        }
        let newest_ms = hellos.iter().filter_map(|it| last_write_ms(it)).max();
        let is_fresh = |hello| match (self.staleness_seconds_max, newest_ms, last_write_ms(hello)) {
            (Some(limit @ 1..), Some(newest), Some(own)) => {
                newest.saturating_sub(own) <= i64::from(limit) * 1000
            }
            _ => true,
        };
        let first_with = |set: &[(String, String)]| {
            hellos
                .iter()
                .position(|it| self.is_candidate(it) && is_fresh(it) && has_tags(it, set))
        };
        let tagged = if self.tag_sets.is_empty() {
            first_with(&[])
        } else {
            self.tag_sets.iter().find_map(|set| first_with(set))
        };
        let primary = hellos.iter().position(|it| is_primary(it));
        match self.mode {
            ReadMode::Primary => primary,
            ReadMode::PrimaryPreferred => primary.or(tagged),
            ReadMode::SecondaryPreferred => tagged.or(primary),
            ReadMode::Secondary | ReadMode::Nearest => tagged,
        }
    }

    fn is_candidate(&self, hello: &RawDocument) -> bool {
        hello.get_bool("secondary").unwrap_or(false)
            || self.mode == ReadMode::Nearest && is_primary(hello)
    }
}

impl fmt::Display for ReadPreference {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = MODES.iter().find(|it| it.1 == self.mode);
        write!(
            out,
            "readPreference={}",
            mode.expect("every mode is listed").0
        )?;
        for set in &self.tag_sets {
            let tags: Vec<_> = set
                .iter()
                .map(|(name, value)| format!("{name}:{value}"))
                .collect();
            write!(out, "&readPreferenceTags={}", tags.join(","))?;
        }
        self.staleness_seconds_max
            .map_or(Ok(()), |it| write!(out, "&maxStalenessSeconds={it}"))
    }
}

fn is_primary(hello: &RawDocument) -> bool {
    hello.get_bool("isWritablePrimary").unwrap_or(false)
}

/// A standalone server or a mongos, which suits every preference.
fn is_outside_replica_set(hello: &RawDocument) -> bool {
    is_primary(hello) && hello.get_str("setName").is_err() && hello.get_array("hosts").is_err()
}

fn has_tags(hello: &RawDocument, set: &[(String, String)]) -> bool {
    set.iter().all(|(name, value)| {
        let found = hello
            .get_document("tags")
            .and_then(|tags| tags.get_str(name));
        found.is_ok_and(|found| found == value)
    })
}

fn last_write_ms(hello: &RawDocument) -> Option<i64> {
    let date = hello
        .get_document("lastWrite")
        .ok()?
        .get_datetime("lastWriteDate");
    Some(date.ok()?.timestamp_millis())
}
