//! A cluster client: discovers the primary with `hello`, and again after a failover.

use std::collections::BTreeSet;
use std::time::Duration;

use bson::{RawDocument, RawDocumentBuf, rawdoc};

use super::liveness::{Greeting, HELLO_TIMEOUT, abandon_if_hung, greet_each};
use super::{Access, Backoff, ClientError, Connection, ReadMode, ReadPreference};

/// The default reply timeout. It is long enough for slow commands, such as hashing or dropping a
/// large collection.
const REPLY_TIMEOUT: Duration = Duration::from_secs(120);

/// The error code `InterruptedDueToReplStateChange`: the primary lost its leadership while it was
/// replicating the command, so the outcome is unknown.
const OUTCOME_UNKNOWN: i32 = 11602;

/// The code with which a server without retryable writes rejects a transaction number.
const ILLEGAL_OPERATION: i32 = 20;

/// Runs commands on the primary.
pub struct Client {
    seeds: BTreeSet<String>,
    known: BTreeSet<String>,
    primary: Option<Connection>,
    access: Access,
    reply_timeout: Duration,
    leaves_hung_primary: bool,
    session: RawDocumentBuf,
    transaction_number: i64,
    has_retryable_writes: bool,
}

impl Client {
    /// Creates a client that discovers the primary from the seeds and the members that they list.
    pub fn new(access: &Access) -> Self {
        let seeds: BTreeSet<String> = access.hosts.iter().cloned().collect();
        Client {
            known: seeds.clone(),
            seeds,
            primary: None,
            access: access.clone(),
            reply_timeout: REPLY_TIMEOUT,
            leaves_hung_primary: true,
            session: rawdoc! { "id": bson::Binary::from(bson::Uuid::new()) },
            transaction_number: 0,
            has_retryable_writes: true,
        }
    }

    /// Sets the reply timeout, after which the member is treated as unreachable.
    pub fn with_reply_timeout(mut self, timeout: Duration) -> Self {
        self.reply_timeout = timeout;
        self
    }

    /// Removes the time limit of replies, for commands whose duration grows with the data.
    pub fn remove_reply_timeout(&mut self) -> Result<(), ClientError> {
        self.reply_timeout = Duration::MAX;
        self.primary()?.set_reply_timeout(Duration::MAX)
    }

    /// Makes `open` and all new connections, also those of siblings, wait their whole reply timeout
    /// for a hung primary.
    pub fn wait_for_hung_primary(
        &mut self,
        open: Option<&mut Connection>,
    ) -> Result<(), ClientError> {
        self.leaves_hung_primary = false;
        open.map_or(Ok(()), |connection| connection.watch(Box::new(|| Ok(()))))
    }

    /// The connection to the primary. Runs discovery if there is none.
    pub fn primary(&mut self) -> Result<&mut Connection, ClientError> {
        if self.primary.is_none() {
            self.primary = Some(self.find_primary()?);
        }
        Ok(self.primary.as_mut().expect("found above"))
    }

    /// A connection to any member that answers, the primary or not. It is meant for diagnostics,
    /// and so does not check the name of the replica set. An arbiter, which has neither users nor
    /// collections, is chosen only if none of the members that it lists answers.
    pub fn any_member(&self) -> Result<Connection, ClientError> {
        let mut last = None;
        let mut any_set = self.access.clone();
        any_set.replica_set = None;
        let mut known = self.known.clone();
        let mut greetings = greet_each(&any_set, known.clone());
        let mut arbiter = None;
        while let Some(greeting) = greetings.next() {
            match greeting {
                Ok((hello, connection)) if is_arbiter(&hello) => {
                    for other in listed_members(&hello).filter(|_| !self.access.reads.is_direct) {
                        if known.insert(other.to_owned()) {
                            greetings.push(other.to_owned());
                        }
                    }
                    arbiter = Some((hello, connection));
                }
                Ok((hello, connection)) => match self.enter(&hello, connection) {
                    Err(error) if !error.is_refusal() => last = Some(error),
                    decided => return decided,
                },
                Err(error) if error.is_refusal() => return Err(error),
                Err(error) => last = Some(error),
            }
        }
        // Under authentication an arbiter reports nothing, so the others' failure is more useful.
        let is_useful = self.access.credentials().is_none() || last.is_none();
        if let Some((hello, connection)) = arbiter.filter(|_| is_useful) {
            return self.enter(&hello, connection);
        }
        let error = self.tls_mismatch().or(last);
        Err(error.expect("a connection string names at least one host"))
    }

    /// A new connection to one member.
    pub fn member(
        &self,
        host: &str,
        connect_timeout: Duration,
        hello_timeout: Duration,
    ) -> Result<Connection, ClientError> {
        let mut connection = self.access.connect(host, connect_timeout, hello_timeout)?;
        let hello = self.access.hello(&mut connection)?;
        self.enter(&hello, connection)
    }

    /// Prepares a connection for requests, and logs in.
    fn enter(
        &self,
        hello: &RawDocument,
        mut connection: Connection,
    ) -> Result<Connection, ClientError> {
        let mut members = self.seeds.clone();
        if !self.access.reads.is_direct {
            members.extend(listed_members(hello).map(str::to_owned));
        }
        if self.leaves_hung_primary {
            abandon_if_hung(&mut connection, hello, &self.access, members)?;
        }
        connection.set_reply_timeout(self.reply_timeout)?;
        if !is_arbiter(hello) {
            connection.log_in(&self.access)?;
        }
        Ok(connection)
    }

    /// Greets the known members. With a direct connection, the seeds finish first: behind a tunnel,
    /// a listed address can belong to an unrelated server, which must not overtake a slow seed.
    fn greet_known(&self) -> impl Iterator<Item = Greeting> + use<> {
        let is_first = |host: &String| !self.access.reads.is_direct || self.seeds.contains(host);
        let (first, rest): (Vec<_>, Vec<_>) = self.known.iter().cloned().partition(is_first);
        greet_each(&self.access, first).chain(greet_each(&self.access, rest))
    }

    fn tls_mismatch(&self) -> Option<ClientError> {
        let mut hosts = self.known.iter();
        hosts.find_map(|host| self.access.tls_mismatch(host, HELLO_TIMEOUT))
    }

    /// A connection to the first member that reports being a secondary, if any.
    pub fn secondary(&self) -> Result<Option<Connection>, ClientError> {
        let preference = ReadPreference::new(ReadMode::Secondary);
        match self.survey(&preference, None, &mut self.known.clone(), true) {
            Err(error) if !error.is_refusal() => Ok(None),
            decided => decided,
        }
    }

    /// A new connection to a member that suits `preference`, or to the seed of a direct connection.
    /// Waits until there is one. Among equals, the member `avoided` comes last.
    pub fn select(
        &mut self,
        preference: &ReadPreference,
        avoided: Option<&str>,
    ) -> Result<Connection, ClientError> {
        let is_direct = self.access.reads.is_direct && self.seeds.len() == 1;
        let any = ReadPreference::new(ReadMode::Nearest);
        let wanted = if is_direct { &any } else { preference };
        if wanted.mode == ReadMode::Primary {
            return self.find_primary();
        }
        let mut backoff = Backoff::begin(&self.access);
        let mut probe_tls = true;
        loop {
            let mut known = self.known.clone();
            let found = self.survey(wanted, avoided, &mut known, !is_direct);
            self.known = known;
            let last = match found {
                Ok(Some(connection)) => return Ok(connection),
                Ok(None) => "no reachable member is eligible".to_owned(),
                Err(error) if error.is_retryable() => error.to_string(),
                Err(error) => return Err(error),
            };
            if std::mem::take(&mut probe_tls)
                && let Some(error) = self.tls_mismatch()
            {
                return Err(error);
            }
            if !backoff.pause(&last) {
                return Err(ClientError::NoMember {
                    preference: preference.to_string(),
                    hosts: Vec::from_iter(self.known.clone()).join(", "),
                    seconds: self.access.patience.as_secs(),
                    last,
                });
            }
        }
    }

    /// A client with its own connection and session, which knows the same members.
    pub fn sibling(&self) -> Client {
        Client {
            known: self.known.clone(),
            leaves_hung_primary: self.leaves_hung_primary,
            ..Client::new(&self.access)
        }
    }

    /// Asks each member once, and logs in to the best one. Fails if none has answered. With
    /// `discovers`, the members that they list are added to `known` and asked too.
    fn survey(
        &self,
        preference: &ReadPreference,
        avoided: Option<&str>,
        known: &mut BTreeSet<String>,
        discovers: bool,
    ) -> Result<Option<Connection>, ClientError> {
        let mut greetings = greet_each(&self.access, known.clone());
        let (mut answered, mut errors) = (Vec::new(), Vec::new());
        while let Some(asked) = greetings.next() {
            let Ok((hello, connection)) = asked.map_err(|error| errors.push(error)) else {
                continue;
            };
            for other in listed_members(&hello).filter(|_| discovers) {
                if known.insert(other.to_owned()) {
                    greetings.push(other.to_owned());
                }
            }
            if avoided == Some(connection.address()) || !preference.is_ideal(&hello) {
                answered.push((hello, connection));
                continue;
            }
            match self.enter(&hello, connection).map(Some) {
                Err(error) if !error.is_refusal() => errors.push(error),
                decided => return decided,
            }
        }
        if answered.is_empty() {
            // One member that may come back is reason enough to wait.
            return errors
                .into_iter()
                .max_by_key(ClientError::is_retryable)
                .map_or(Ok(None), Err);
        }
        answered.sort_by_key(|(_, connection)| avoided == Some(connection.address()));
        let hellos: Vec<&RawDocument> = answered.iter().map(|(hello, _)| &**hello).collect();
        preference.choose(&hellos).map_or(Ok(None), |best| {
            let (hello, connection) = answered.swap_remove(best);
            self.enter(&hello, connection).map(Some)
        })
    }

    /// Runs a command on the primary, with retries during a failover. For reads and idempotent
    /// commands.
    pub fn run(
        &mut self,
        database: &str,
        command: &RawDocument,
    ) -> Result<RawDocumentBuf, ClientError> {
        self.run_with_retries(database, command, None, |_| {})
    }

    /// Like [`Client::run`], for a command that fails with the code `if_done` once it has taken
    /// effect, such as `createUser`. If a retry fails with that code, an earlier attempt may have
    /// succeeded. The result is then `Ok` if that attempt reached the log, and an error that states
    /// the uncertainty if its reply was lost.
    pub fn run_once(
        &mut self,
        database: &str,
        command: &RawDocument,
        if_done: i32,
    ) -> Result<(), ClientError> {
        let (mut was_proposed, mut lost_reply) = (false, None);
        let outcome = self.run_with_retries(database, command, None, |error| match error {
            ClientError::Command { code, .. } => was_proposed |= code == OUTCOME_UNKNOWN,
            network => lost_reply = Some(network),
        });
        let Err(error) = outcome else { return Ok(()) };
        let is_done = match &error {
            ClientError::Command { code, .. } => *code == if_done,
            // Creating the first user ends the localhost exception, so an unauthenticated retry is
            // rejected as unauthorized.
            ClientError::Unauthorized { user, .. } => user.is_none(),
            _ => false,
        };
        match lost_reply {
            // The server proposes such a command to the log only if its effect is absent, so the
            // effect that the retry found is that of our earlier attempt.
            _ if is_done && was_proposed => Ok(()),
            Some(ClientError::Network { address, reason }) if is_done => {
                let reason = format!(
                    "{reason}; the command may have succeeded, as its retry failed with: {error}"
                );
                Err(ClientError::Network { address, reason })
            }
            _ => Err(error),
        }
    }

    /// Runs a retryable write with an optional batch. The server recognizes a retry by its session
    /// and transaction number. A standalone MongoDB cannot, so it gets each write only once.
    pub fn write(
        &mut self,
        database: &str,
        command: &RawDocument,
        sequence: Option<(&str, &[RawDocumentBuf])>,
    ) -> Result<RawDocumentBuf, ClientError> {
        let implicit = self.access.write_concern.clone();
        let mut with_concern = command.to_owned();
        let mut has_implicit = false;
        if command.get_document("writeConcern").is_err()
            && let Some(concern) =
                implicit.next(|| self.run("admin", &rawdoc! { "buildInfo": 1 }))?
        {
            with_concern.append(bson::raw::cstr!("writeConcern"), concern);
            has_implicit = true;
        }
        if self.has_retryable_writes {
            self.transaction_number += 1;
            match self.run_numbered(database, &with_concern, sequence) {
                // With the same number, the server returns the result that it has stored.
                Err(error)
                    if has_implicit && implicit.give_up_after(&error, self.access.on_outage) =>
                {
                    return self.run_numbered(database, command, sequence);
                }
                // The code has other uses, so "Retryable Writes" prescribes this test of the text.
                Err(ClientError::Command {
                    code: ILLEGAL_OPERATION,
                    message,
                    ..
                }) if message.starts_with("Transaction numbers") => {
                    self.has_retryable_writes = false;
                }
                decided => return decided,
            }
        }
        let outcome = self.primary()?.run_batch(database, with_concern, sequence);
        self.primary
            .take_if(|_| matches!(outcome, Err(ClientError::Network { .. })));
        outcome
    }

    /// Runs a write with the current transaction number.
    fn run_numbered(
        &mut self,
        database: &str,
        command: &RawDocument,
        sequence: Option<(&str, &[RawDocumentBuf])>,
    ) -> Result<RawDocumentBuf, ClientError> {
        let mut numbered = command.to_owned();
        numbered.append(bson::raw::cstr!("lsid"), self.session.clone());
        numbered.append(bson::raw::cstr!("txnNumber"), self.transaction_number);
        self.run_with_retries(database, &numbered, sequence, |_| {})
    }

    fn run_with_retries(
        &mut self,
        database: &str,
        command: &RawDocument,
        sequence: Option<(&str, &[RawDocumentBuf])>,
        mut on_retry: impl FnMut(ClientError),
    ) -> Result<RawDocumentBuf, ClientError> {
        // The server recognizes a repeated retryable write, so its limit starts at the first failure.
        // Any other command may still be running after a reply timeout, and must not start again.
        let is_recognized = command.get_i64("txnNumber").is_ok();
        let mut outage = (!is_recognized).then(|| Backoff::begin(&self.access));
        loop {
            let outcome = self
                .primary()?
                .run_batch(database, command.to_owned(), sequence);
            match outcome {
                Err(error) if error.is_retryable() => {
                    self.primary = None;
                    let backoff = outage.get_or_insert_with(|| Backoff::begin(&self.access));
                    if !backoff.pause(&error) {
                        return Err(error);
                    }
                    on_retry(error);
                }
                decided => return decided,
            }
        }
    }

    /// A new connection to the primary, if one of the members known so far is the primary now.
    pub fn current_primary(&mut self) -> Result<Option<Connection>, ClientError> {
        for greeting in self.greet_known() {
            match self.enter_if_primary(greeting) {
                Err(error) if !error.is_refusal() => {}
                Ok(None) => {}
                decided => return decided,
            }
        }
        Ok(None)
    }

    /// A new connection to the primary. Waits for an election.
    pub fn find_primary(&mut self) -> Result<Connection, ClientError> {
        let mut backoff = Backoff::begin(&self.access);
        let mut last = "no host was contacted".to_owned();
        // Probe for a TLS mismatch only once, and only if no member has responded.
        let mut probe_tls = true;
        loop {
            let host_count = self.known.len();
            let mut untrusted = 0;
            for greeting in self.greet_known() {
                if let Ok((_, connection)) = &greeting {
                    last = format!("{} is not primary", connection.address());
                }
                match self.enter_if_primary(greeting) {
                    Ok(Some(connection)) => return Ok(connection),
                    Ok(None) => probe_tls = false,
                    Err(error) if error.is_refusal() => return Err(error),
                    Err(error @ ClientError::Encryption { .. }) => {
                        untrusted += 1;
                        // A single member may have an outdated certificate, but if TLS fails with
                        // all members, a retry cannot help.
                        if untrusted == host_count {
                            return Err(error);
                        }
                        last = error.to_string();
                    }
                    Err(error) => last = error.to_string(),
                }
            }
            if std::mem::take(&mut probe_tls)
                && let Some(error) = self.tls_mismatch()
            {
                return Err(error);
            }
            if !backoff.pause(&last) {
                let hosts = self.known.iter().cloned().collect::<Vec<_>>().join(", ");
                return Err(ClientError::NoPrimary {
                    hosts,
                    seconds: self.access.patience.as_secs(),
                    last,
                });
            }
        }
    }

    /// Records the members that a greeting lists. Returns its connection if that is to the primary.
    fn enter_if_primary(&mut self, greeting: Greeting) -> Result<Option<Connection>, ClientError> {
        let (hello, connection) = greeting?;
        if hello.get_array("hosts").is_ok() {
            let named = listed_members(&hello).map(str::to_owned);
            self.known = self.seeds.iter().cloned().chain(named).collect();
        }
        if !hello.get_bool("isWritablePrimary").unwrap_or(false) {
            return Ok(None);
        }
        self.enter(&hello, connection).map(Some)
    }
}

fn is_arbiter(hello: &RawDocument) -> bool {
    hello.get_bool("arbiterOnly").unwrap_or(false)
}

/// The addresses that a `hello` reply lists. Passive members are included, because they can serve
/// reads and become primary if no other member can.
fn listed_members(hello: &RawDocument) -> impl Iterator<Item = &str> {
    let lists = ["hosts", "passives"].into_iter();
    let entries = lists.flat_map(|list| hello.get_array(list)).flatten();
    entries.flatten().filter_map(|entry| entry.as_str())
}
