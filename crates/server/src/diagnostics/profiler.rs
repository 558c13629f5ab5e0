//! The profiler. Records each database's operations in memory on the member that ran them, up to a
//! size limit at which the oldest are evicted. Clients read them from the database's
//! `system.profile` collection.
//!
//! While no database is profiled, the overhead per command is one atomic load.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bson::{Bson, Document, RawDocumentBuf, doc};
use database::wall_ms;
use parking_lot::Mutex;
use query_language::filter::Filter;

use super::ended_command::{EndedCommand, message_bytes, number};
use super::slow_log::SlowLog;
use crate::command_entry::Class;
use crate::failure::{Code, Failure};

/// Default size of a database's profile, as in MongoDB.
const PROFILE_BYTES_USUAL: u64 = 1 << 20;
/// Limit on the total size of all profiles.
const ALL_PROFILES_BYTES_MAX: u64 = 64 << 20;

/// The profiling level: which operations of a database are recorded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Level {
    #[default]
    Off,
    /// Slow operations, or those that match the filter.
    Slow,
    All,
}

impl Level {
    /// Converts 0, 1 or 2; `None` for other numbers, which leave the level unchanged.
    pub(crate) fn of(number: i64) -> Option<Level> {
        match number {
            0 => Some(Level::Off),
            1 => Some(Level::Slow),
            2 => Some(Level::All),
            _ => None,
        }
    }

    pub(crate) fn number(self) -> i32 {
        match self {
            Level::Off => 0,
            Level::Slow => 1,
            Level::All => 2,
        }
    }
}

/// A filter on an operation's profile entry. If set, it replaces the slow operation threshold, for
/// both the profile and the log.
#[derive(Debug)]
pub(crate) struct OperationFilter {
    pub given: RawDocumentBuf,
    pub parsed: Filter,
}

/// The profiler settings of a database.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rules {
    pub level: Level,
    pub filter: Option<Arc<OperationFilter>>,
}

/// The recorded operations of a database.
#[derive(Debug)]
struct Profile {
    operations: VecDeque<RawDocumentBuf>,
    bytes: u64,
    bytes_max: u64,
}

impl Profile {
    fn new(bytes_max: u64) -> Self {
        Profile {
            operations: VecDeque::new(),
            bytes: 0,
            bytes_max,
        }
    }

    fn keep(&mut self, operation: RawDocumentBuf) {
        self.bytes += operation.as_bytes().len() as u64;
        self.operations.push_back(operation);
        while self.bytes > self.bytes_max
            && let Some(oldest) = self.operations.pop_front()
        {
            self.bytes -= oldest.as_bytes().len() as u64;
        }
    }
}

/// The size and capacity of a profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProfileSize {
    pub operations: u64,
    pub bytes: u64,
    pub bytes_max: u64,
}

#[derive(Debug, Default)]
struct Database {
    rules: Rules,
    profile: Option<Profile>,
}

/// The profiles of this member.
#[derive(Debug, Default)]
pub(crate) struct Profiler {
    /// Whether any database has a profiling level or a filter.
    has_rules: AtomicBool,
    databases: Mutex<BTreeMap<String, Database>>,
}

impl Profiler {
    /// The settings of the command's database; `None` if it has the defaults.
    pub(crate) fn rules_of(&self, ended: &EndedCommand<'_>) -> Option<Rules> {
        if !self.has_rules.load(Ordering::Relaxed) {
            return None;
        }
        let rules = self.rules(ended.database());
        (rules.level != Level::Off || rules.filter.is_some()).then_some(rules)
    }

    pub(crate) fn rules(&self, database: &str) -> Rules {
        let databases = self.databases.lock();
        let known = databases.get(database);
        known.map(|known| known.rules.clone()).unwrap_or_default()
    }

    /// Changes the settings of a database. Enabling profiling creates its profile.
    pub(crate) fn set_rules(&self, database: &str, rules: Rules) -> Result<(), Failure> {
        let mut databases = self.databases.lock();
        let has_profile = databases
            .get(database)
            .is_some_and(|known| known.profile.is_some());
        if rules.level != Level::Off && !has_profile {
            make_profile(&mut databases, database, PROFILE_BYTES_USUAL)?;
        }
        databases.entry(database.to_owned()).or_default().rules = rules;
        databases.retain(|_, known| known.profile.is_some() || has_any(&known.rules));
        let has_rules = databases.values().any(|known| has_any(&known.rules));
        self.has_rules.store(has_rules, Ordering::Relaxed);
        Ok(())
    }

    /// Creates a database's profile, optionally with a custom size. Fails if it already exists.
    pub(crate) fn create(&self, database: &str, bytes_max: Option<u64>) -> Result<(), Failure> {
        let mut databases = self.databases.lock();
        let known = databases.get(database);
        if known.is_some_and(|known| known.profile.is_some()) {
            return Err(Failure::new(
                Code::NamespaceExists,
                format!(
                    "namespace '{database}.system.profile' already exists; drop it to change its size"
                ),
            ));
        }
        let bytes_max = bytes_max.unwrap_or(PROFILE_BYTES_USUAL);
        make_profile(&mut databases, database, bytes_max)
    }

    /// Drops the profile of a database, and returns whether it existed.
    pub(crate) fn drop_profile(&self, database: &str) -> Result<bool, Failure> {
        let mut databases = self.databases.lock();
        let Some(known) = databases.get_mut(database) else {
            return Ok(false);
        };
        if known.rules.level != Level::Off {
            return Err(Failure::new(
                Code::IllegalOperation,
                "turn off profiling before dropping system.profile collection",
            ));
        }
        Ok(known.profile.take().is_some())
    }

    /// Discards the recorded operations of a dropped database, but keeps its settings.
    pub(crate) fn empty_profile(&self, database: &str) {
        if let Some(known) = self.databases.lock().get_mut(database) {
            let profile = known.profile.take();
            known.profile = profile
                .filter(|_| known.rules.level != Level::Off)
                .map(|profile| Profile::new(profile.bytes_max));
        }
    }

    pub(crate) fn size(&self, database: &str) -> Option<ProfileSize> {
        let databases = self.databases.lock();
        let profile = databases.get(database)?.profile.as_ref()?;
        Some(ProfileSize {
            operations: profile.operations.len() as u64,
            bytes: profile.bytes,
            bytes_max: profile.bytes_max,
        })
    }

    /// The recorded operations of a database, oldest first.
    pub(crate) fn operations(&self, database: &str) -> Vec<RawDocumentBuf> {
        let databases = self.databases.lock();
        let profile = databases
            .get(database)
            .and_then(|known| known.profile.as_ref());
        profile.map_or(Vec::new(), |profile| {
            profile.operations.iter().cloned().collect()
        })
    }

    /// Profiles and logs a command according to its database's settings.
    pub(crate) fn note(
        &self,
        ended: &EndedCommand<'_>,
        shape: &dyn Fn() -> Option<String>,
        rules: &Rules,
        log: &SlowLog,
    ) {
        let mut described = None;
        let is_chosen = match &rules.filter {
            Some(filter) => {
                let operation = describe(ended);
                let passes = operation
                    .as_ref()
                    .is_ok_and(|operation| filter.parsed.matches(operation));
                described = Some(operation);
                passes
            }
            None => log.is_chosen(ended.elapsed),
        };
        log.note(ended, shape, || is_chosen);
        let is_wanted = match rules.level {
            Level::Off => false,
            Level::Slow => is_chosen,
            Level::All => true,
        };
        if !is_wanted || !ended.is_about_data() {
            return;
        }
        // Encoding cannot fail, because the entry holds data that a client sent as BSON.
        let Ok(operation) = described.unwrap_or_else(|| describe(ended)) else {
            return;
        };
        let mut databases = self.databases.lock();
        let known = databases.get_mut(ended.database());
        if let Some(profile) = known.and_then(|known| known.profile.as_mut()) {
            profile.keep(operation);
        }
    }
}

fn has_any(rules: &Rules) -> bool {
    rules.level != Level::Off || rules.filter.is_some()
}

fn make_profile(
    databases: &mut BTreeMap<String, Database>,
    database: &str,
    bytes_max: u64,
) -> Result<(), Failure> {
    let profiles = databases.iter().filter_map(|(name, known)| {
        let profile = known.profile.as_ref()?;
        Some((name, profile.bytes_max))
    });
    let taken: u64 = profiles.clone().map(|(_, bytes_max)| bytes_max).sum();
    if taken.saturating_add(bytes_max) > ALL_PROFILES_BYTES_MAX {
        let names: Vec<&str> = profiles.map(|(name, _)| name.as_str()).take(10).collect();
        let others = match names.is_empty() {
            true => String::new(),
            false => format!("; drop system.profile of: {}", names.join(", ")),
        };
        return Err(Failure::new(
            Code::InvalidOptions,
            format!(
                "profiler memory is limited to {ALL_PROFILES_BYTES_MAX} bytes; {taken} are in use \
                 and '{database}' needs {bytes_max} more{others}"
            ),
        ));
    }
    let known = databases.entry(database.to_owned()).or_default();
    known.profile = Some(Profile::new(bytes_max));
    Ok(())
}

/// Builds the profile entry of an operation.
fn describe(ended: &EndedCommand<'_>) -> Result<RawDocumentBuf, bson::error::Error> {
    let operation = ended.operation;
    let op = match ended.command.class {
        Class::BulkWrite => "bulkWrite",
        class => class.op(),
    };
    let command = ended.profiled_command();
    let mut about = doc! { "op": op, "ns": ended.namespace() };
    about.insert("command", command.clone());
    add_cursor(ended, command, &mut about);
    ended.add_counts(&mut about);
    if let Some(failure) = ended.failure {
        about.insert("ok", 0.0);
        about.insert("errMsg", failure.message.as_str());
        about.insert("errName", failure.code.name().to_string());
        ended.add_error(&mut about);
    }
    about.insert("responseLength", number(message_bytes(ended)));
    about.insert("protocol", "op_msg");
    let millis = u64::try_from(ended.elapsed.as_millis()).unwrap_or(u64::MAX);
    about.insert("millis", number(millis));
    about.insert("ts", bson::DateTime::from_millis(wall_ms()));
    about.insert("client", operation.identity.peer.ip().to_string());
    if let Some(app_name) = &*operation.app_name.lock() {
        about.insert("appName", app_name.as_str());
    }
    let login = operation.identity.login();
    let users = login.iter().map(|login| {
        let name = &login.name;
        Bson::Document(doc! { "user": name.user.as_str(), "db": name.database.as_str() })
    });
    about.insert("allUsers", users.collect::<Vec<Bson>>());
    let user = login.map(|login| format!("{}@{}", login.name.user, login.name.database));
    about.insert("user", user.unwrap_or_default());
    RawDocumentBuf::try_from(&about)
}

/// Adds the cursor fields and, for a `getMore`, the originating command.
fn add_cursor(ended: &EndedCommand<'_>, command: Document, about: &mut Document) {
    let is_later = ended.command.class == Class::GetMore;
    let opened = ended.cursor();
    let control = ended.operation.control();
    if is_later && let Some(origin) = control.as_ref().and_then(|control| control.origin()) {
        about.insert("originatingCommand", origin.clone());
    }
    let id = match is_later {
        true => ended.request.target.as_i64(),
        false => opened.filter(|id| *id != 0),
    };
    if let Some(id) = id {
        about.insert("cursorid", id);
    }
    match opened {
        Some(0) => {
            about.insert("cursorExhausted", true);
        }
        Some(_) if !is_later => {
            if let Some(control) = control {
                control.remember_origin(command);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use bson::rawdoc;

    use super::*;

    #[test]
    fn a_profile_keeps_the_newest_operations_within_its_size_limit() {
        let mut profile = Profile::new(100);
        let operation = |number: i32| rawdoc! { "n": number, "text": "x".repeat(20) };
        let bytes = operation(0).as_bytes().len() as u64;
        for number in 0..50 {
            profile.keep(operation(number));
            assert!(profile.bytes <= 100);
        }
        let kept = profile.operations.iter().map(|it| it.get_i32("n").ok());
        assert_eq!(kept.collect::<Vec<_>>(), [Some(48), Some(49)]);
        assert_eq!(profile.bytes, 2 * bytes);
        profile.keep(rawdoc! { "text": "x".repeat(200) });
        assert_eq!((profile.operations.len(), profile.bytes), (0, 0));
    }

    #[test]
    fn all_profiles_together_are_bounded() {
        let profiler = Profiler::default();
        let most = ALL_PROFILES_BYTES_MAX / PROFILE_BYTES_USUAL;
        let on = Rules {
            level: Level::All,
            filter: None,
        };
        for number in 0..most {
            let database = format!("d{number}");
            profiler.set_rules(&database, on.clone()).expect("free");
        }
        let refused = profiler.set_rules("one_more", on.clone());
        assert_eq!(refused.expect_err("taken").code, Code::InvalidOptions);
        assert_eq!(profiler.rules("one_more").level, Level::Off);
        profiler.set_rules("d0", Rules::default()).expect("off");
        assert_eq!(profiler.drop_profile("d0").ok(), Some(true));
        profiler.set_rules("one_more", on).expect("free again");
    }
}
