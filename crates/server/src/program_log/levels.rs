//! Log levels per component, with MongoDB's names and numbers: 0 is informational, and 1 to 5 are
//! increasingly verbose debug levels. The negative levels, warning and error, have no MongoDB
//! equivalent.

use std::str::FromStr;
use std::sync::atomic::{AtomicI8, Ordering};

use node::{Part, Severity};

/// Every component, with its name in log lines, in `logComponentVerbosity` and in flags.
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
/// Marks a component that inherits the global level.
const INHERITED: i8 = i8::MIN;

/// A log level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level(i8);

impl Level {
    const ERROR: Level = Level(-2);
    const WARNING: Level = Level(-1);
    /// The default level.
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

    /// The level as MongoDB's verbosity; levels below `INFO` map to 0.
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

/// One log level option: `debug`, or `network=debug` for a single component.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LevelOption {
    part: Option<Part>,
    level: Level,
}

/// A log level option that cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadLevel {
    /// The level is unknown.
    #[error(
        "unknown log level {0:?}; expected error, warning, info, debug, or a verbosity from 0 to 5"
    )]
    Level(String),
    /// The component is unknown.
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

/// The current log levels. Reading one costs a few atomic loads.
#[derive(Debug)]
pub struct Levels {
    all: AtomicI8,
    /// The level of each component, or `INHERITED`, in the order of [`PARTS`].
    parts: [AtomicI8; PARTS.len()],
}

impl Default for Levels {
    /// [`Level::INFO`] for everything.
    fn default() -> Self {
        Levels::of(&[])
    }
}

impl Levels {
    /// Applies `options` in order, so later ones take precedence.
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

    /// The global level, for components without their own.
    pub(crate) fn all(&self) -> Level {
        Level(self.all.load(Ordering::Relaxed))
    }

    pub(crate) fn set_all(&self, level: Level) {
        self.all.store(level.0, Ordering::Relaxed);
    }

    /// A component's own level, if it has one.
    pub(crate) fn part(&self, part: Part) -> Option<Level> {
        let level = self.parts[position(part)].load(Ordering::Relaxed);
        (level != INHERITED).then_some(Level(level))
    }

    pub(crate) fn set_part(&self, part: Part, level: Option<Level>) {
        let level = level.map_or(INHERITED, |level| level.0);
        self.parts[position(part)].store(level, Ordering::Relaxed);
    }

    /// Whether a message of this component and severity is logged.
    pub(crate) fn lets_through(&self, part: Part, severity: Severity) -> bool {
        let least = match severity {
            Severity::Error => Level::ERROR,
            Severity::Warning => Level::WARNING,
            Severity::Info => Level::INFO,
            Severity::Debug => Level::DEBUG,
        };
        let own = self.part(part);
        // In MongoDB, election is a subcomponent of replication.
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

/// A component's name in log lines.
pub(super) fn name(part: Part) -> &'static str {
    PARTS[position(part)].1
}

/// The component with this `logComponentVerbosity` name.
pub(crate) fn part_of_component(component: &str) -> Option<Part> {
    let named = PARTS.iter().find(|(_, _, name, _)| *name == component);
    named.map(|(part, ..)| *part)
}

/// All components, with their `logComponentVerbosity` names.
pub(crate) fn components() -> impl Iterator<Item = (Part, &'static str)> {
    PARTS.iter().map(|(part, _, name, _)| (*part, *name))
}
