//! What the program's log is told: a sentence, how much it matters, which part of the program it is
//! about, and by name what a program may want to know of it.
//!
//! Who listens decides what is written, and how.

use std::sync::Arc;

/// How much a notice matters, the gravest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// Something does not work, and somebody has to act.
    Error,
    /// Something is wrong, or was and is mended.
    Warning,
    /// Something has happened that an operator may ask about later.
    Info,
    /// For whoever looks into one part of the program.
    Debug,
}

/// The part of the program that a notice is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    /// The process as a whole: its start, its end, faults of the program.
    Control,
    /// Who leads, and why.
    Election,
    /// Members, their contact with each other, snapshots.
    Replication,
    /// Files: damage, repair, free disk space, the archive.
    Storage,
    /// Clients' connections.
    Network,
    /// Who may do what.
    Access,
    /// Clients' commands.
    Command,
    /// Clients' transactions.
    Transaction,
}

/// A value that stands in a notice by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Detail {
    /// A count, an id, a time in milliseconds.
    Number(i64),
    /// A name, an address, a cause.
    Text(String),
}

impl From<u64> for Detail {
    fn from(number: u64) -> Self {
        Detail::Number(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl From<&str> for Detail {
    fn from(text: &str) -> Self {
        Detail::Text(text.to_owned())
    }
}

impl From<String> for Detail {
    fn from(text: String) -> Self {
        Detail::Text(text)
    }
}

/// One thing that the log is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    /// How much it matters.
    pub severity: Severity,
    /// What it is about.
    pub part: Part,
    /// All of it, for people.
    pub sentence: String,
    /// What programs may want to know, by name.
    pub details: Vec<(&'static str, Detail)>,
}

impl Notice {
    /// A notice without details.
    pub fn new(severity: Severity, part: Part, sentence: impl Into<String>) -> Self {
        Notice {
            severity,
            part,
            sentence: sentence.into(),
            details: Vec::new(),
        }
    }

    /// Adds a detail.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<Detail>) -> Self {
        self.details.push((name, value.into()));
        self
    }
}

/// Takes what the program's log should say.
#[derive(Clone)]
pub struct Notices(Arc<dyn Fn(&Notice) + Send + Sync>);

impl Notices {
    /// Hands each notice to `to`, on the thread that has it: it must be quick.
    pub fn new(to: impl Fn(&Notice) + Send + Sync + 'static) -> Self {
        Notices(Arc::new(to))
    }

    /// Tells it.
    pub fn tell(&self, notice: &Notice) {
        (self.0)(notice);
    }

    /// Says what an operator may ask about later.
    pub fn say(&self, part: Part, sentence: impl Into<String>) {
        self.tell(&Notice::new(Severity::Info, part, sentence));
    }

    /// Says what is wrong, or was and is mended.
    pub fn warn(&self, part: Part, sentence: impl Into<String>) {
        self.tell(&Notice::new(Severity::Warning, part, sentence));
    }
}

impl Default for Notices {
    /// Nobody listens.
    fn default() -> Self {
        Notices::new(|_| {})
    }
}

impl std::fmt::Debug for Notices {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Notices")
    }
}
