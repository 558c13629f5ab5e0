//! How much is written of each part of the program, by MongoDB's names and numbers: 0 is what an
//! operator wants to know, 1 to 5 are more and more for whoever looks for a fault. Below 0 is less:
//! warnings and errors, or errors alone, which MongoDB does not have.

use std::str::FromStr;
use std::sync::atomic::{AtomicI8, Ordering};

use node::{Part, Severity};

/// All parts: by how lines name them, by how `logComponentVerbosity` does, and by flag.
const PARTS: [(Part, &str, &str, &str); 8] = [
    (Part::Control, "CONTROL", "control", "control"),
    (Part::Election, "ELECTION", "election", "election"),
    (Part::Replication, "REPL", "replication", "replication"),
    (Part::Storage, "STORAGE", "storage", "storage"),
    (Part::Network, "NETWORK", "network", "network"),
    (Part::Access, "ACCESS", "accessControl", "access"),
    (Part::Command, "COMMAND", "command", "command"),
    (Part::Transaction, "TXN", "transaction", "transaction"),
];
/// What a part has that follows the whole program's level.
const INHERITED: i8 = i8::MIN;

/// How much is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level(i8);

impl Level {
    const ERROR: Level = Level(-2);
    const WARNING: Level = Level(-1);
    /// What holds where nothing is said.
    pub const INFO: Level = Level(0);
    const DEBUG: Level = Level(1);
    const MOST: i8 = 5;

    /// MongoDB's verbosity, from 0 to 5.
    pub(crate) fn from_verbosity(verbosity: i64) -> Option<Level> {
        let verbosity = i8::try_from(verbosity).ok()?;
        (0..=Level::MOST)
            .contains(&verbosity)
            .then_some(Level(verbosity))
    }

    /// The same back; what writes less than MongoDB can be told to is 0.
    pub(crate) fn verbosity(self) -> i32 {
        i32::from(self.0.max(0))
    }
}

impl FromStr for Level {
    type Err = BadLevel;

    fn from_str(text: &str) -> Result<Self, BadLevel> {
        match text.to_ascii_lowercase().as_str() {
            "error" => Ok(Level::ERROR),
            "warning" => Ok(Level::WARNING),
            "info" => Ok(Level::INFO),
            "debug" => Ok(Level::DEBUG),
            number => number
                .parse()
                .ok()
                .and_then(Level::from_verbosity)
                .ok_or_else(|| BadLevel::Level(text.to_owned())),
        }
    }
}

/// One level as an option says it: `debug`, or `network=debug` for a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LevelOption {
    part: Option<Part>,
    level: Level,
}

/// Why a text is none.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadLevel {
    /// The level is unknown.
    #[error(
        "unknown log level {0:?}; expected error, warning, info, debug, or a verbosity from 0 to 5"
    )]
    Level(String),
    /// The part is.
    #[error(
        "unknown log component {0:?}; expected control, election, replication, storage, network, \
         access, command or transaction"
    )]
    Part(String),
}

impl FromStr for LevelOption {
    type Err = BadLevel;

    fn from_str(text: &str) -> Result<Self, BadLevel> {
        let Some((part, level)) = text.split_once('=') else {
            let level = text.parse()?;
            return Ok(LevelOption { part: None, level });
        };
        let named = PARTS
            .iter()
            .find(|(_, _, _, name)| name.eq_ignore_ascii_case(part));
        let (part, ..) = named.ok_or_else(|| BadLevel::Part(part.to_owned()))?;
        Ok(LevelOption {
            part: Some(*part),
            level: level.parse()?,
        })
    }
}

/// The levels in force. Reading one costs a load or two.
#[derive(Debug)]
pub struct Levels {
    all: AtomicI8,
    /// In the order of [`PARTS`].
    parts: [AtomicI8; PARTS.len()],
}

impl Default for Levels {
    /// [`Level::INFO`] for everything.
    fn default() -> Self {
        Levels::of(&[])
    }
}

impl Levels {
    /// What options say; the later ones win.
    pub fn of(options: &[LevelOption]) -> Self {
        let levels = Levels {
            all: AtomicI8::new(Level::INFO.0),
            parts: std::array::from_fn(|_| AtomicI8::new(INHERITED)),
        };
        for option in options {
            match option.part {
                Some(part) => levels.set_part(part, Some(option.level)),
                None => levels.set_all(option.level),
            }
        }
        levels
    }

    /// The level of what has none of its own.
    pub(crate) fn all(&self) -> Level {
        Level(self.all.load(Ordering::Relaxed))
    }

    pub(crate) fn set_all(&self, level: Level) {
        self.all.store(level.0, Ordering::Relaxed);
    }

    /// A part's own level, if it has one.
    pub(crate) fn part(&self, part: Part) -> Option<Level> {
        let level = self.parts[position(part)].load(Ordering::Relaxed);
        (level != INHERITED).then_some(Level(level))
    }

    pub(crate) fn set_part(&self, part: Part, level: Option<Level>) {
        let level = level.map_or(INHERITED, |level| level.0);
        self.parts[position(part)].store(level, Ordering::Relaxed);
    }

    /// Whether something of this severity is written.
    pub(crate) fn lets_through(&self, part: Part, severity: Severity) -> bool {
        let least = match severity {
            Severity::Error => Level::ERROR,
            Severity::Warning => Level::WARNING,
            Severity::Info => Level::INFO,
            Severity::Debug => Level::DEBUG,
        };
        let own = self.part(part);
        // With MongoDB, elections are a part of replication.
        let inherited = match part {
            Part::Election => self.part(Part::Replication),
            _ => None,
        };
        own.or(inherited).unwrap_or_else(|| self.all()) >= least
    }
}

fn position(part: Part) -> usize {
    let found = PARTS.iter().position(|(listed, ..)| *listed == part);
    found.expect("every part is listed")
}

/// How lines name a part.
pub(super) fn name(part: Part) -> &'static str {
    PARTS[position(part)].1
}

/// The part that `logComponentVerbosity` names so.
pub(crate) fn part_of_component(component: &str) -> Option<Part> {
    let named = PARTS.iter().find(|(_, _, name, _)| *name == component);
    named.map(|(part, ..)| *part)
}

/// All parts with those names.
pub(crate) fn components() -> impl Iterator<Item = (Part, &'static str)> {
    PARTS.iter().map(|(part, _, name, _)| (*part, *name))
}
