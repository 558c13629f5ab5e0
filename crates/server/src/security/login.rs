//! Authentication with SCRAM and X.509, and the limits on unauthenticated clients.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use database::{Database, read_point};
use parking_lot::Mutex;
use platform::{Entropy, OsEntropy};

use super::Subject;
use super::audit::Event;
use super::failed_logins::FailedLogins;
use super::identity::{Login, PendingExchange, Stage};
use super::users::{EXTERNAL, User, UserName};
use crate::failure::{Code, Failure};
use crate::request::check_database;
use requests::accounts::scram::{self, Exchange, ScramError};

/// Unauthenticated connections from one address may use the connection limit divided by this
/// number, and those from all addresses half of the limit, so that clients without credentials
/// cannot lock others out. The share must allow for drivers, which monitor each member with two
/// connections that never authenticate.
const UNAUTHENTICATED_SHARE_DIVISOR: usize = 10;
const UNAUTHENTICATED_LIMIT_MIN: usize = 64;

/// The reply to one step of a SASL conversation.
pub(crate) struct Step {
    pub conversation: i32,
    pub payload: Vec<u8>,
    pub done: bool,
}

/// The authentication state that all connections share.
pub(crate) struct Logins {
    /// The key from which mock SCRAM salts are derived for unknown users.
    secret: [u8; 32],
    /// Serializes changes of users and roles.
    pub changing: tokio::sync::Mutex<()>,
    pub failures: Arc<FailedLogins>,
    /// The number of unauthenticated connections from each address.
    strangers: Mutex<HashMap<IpAddr, usize>>,
}

impl Logins {
    pub(crate) fn new() -> Self {
        let mut secret = [0; 32];
        OsEntropy.fill(&mut secret);
        Logins {
            secret,
            changing: tokio::sync::Mutex::default(),
            failures: Arc::default(),
            strangers: Mutex::default(),
        }
    }

    /// Whether a new connection from `address` is admitted. If so, it is counted as unauthenticated
    /// until [`Logins::release`].
    pub(crate) fn admit(&self, address: IpAddr, connections_max: usize) -> bool {
        let mut strangers = self.strangers.lock();
        let all: usize = strangers.values().sum();
        let own = strangers.entry(address).or_default();
        let is_admitted = *own
            < (connections_max / UNAUTHENTICATED_SHARE_DIVISOR).max(UNAUTHENTICATED_LIMIT_MIN)
            && all < (connections_max / 2).max(UNAUTHENTICATED_LIMIT_MIN);
        match is_admitted {
            true => *own += 1,
            false if *own == 0 => drop(strangers.remove(&address)),
            false => {}
        }
        is_admitted
    }

    /// Stops counting an admitted connection, which has authenticated or closed.
    pub(crate) fn release(&self, address: IpAddr) {
        let mut strangers = self.strangers.lock();
        if let Some(own) = strangers.get_mut(&address) {
            *own -= 1;
            if *own == 0 {
                strangers.remove(&address);
            }
        }
    }
}

/// How long a login waits for this member to catch up with the leader. Applying a long log takes
/// time, but drivers give up on a new connection after 10 s.
const LATEST_USERS_TIMEOUT: Duration = Duration::from_secs(8);
/// Replaces `LATEST_USERS_TIMEOUT` while no leader is known.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits until this member's users are as current as the leader's. Otherwise a member that has just
/// started or been elected could reject a valid user, and a password change would not take effect
/// everywhere at once. The wait is the same for every user name, so its duration reveals nothing
/// about a user.
pub(crate) async fn know_latest_users(database: &Database) {
    let patience = match database.view().primary {
        Some(_) => LATEST_USERS_TIMEOUT,
        None => LEADERLESS_TIMEOUT,
    };
    let give_up = tokio::time::Instant::now() + patience;
    let confirmed = read_point::confirm(database, true, Some(give_up.into()));
    // On timeout, use the local users: an operator must be able to diagnose a leaderless cluster.
    let _ = tokio::time::timeout_at(give_up, confirmed).await;
}

/// The `AuthenticationFailed` error (code 18), whose message does not reveal the cause.
fn refused() -> Failure {
    Failure::new(Code::AuthenticationFailed, "Authentication failed.")
}

/// Whether the user in a SCRAM client-first message exists but has no credentials for `mechanism`.
/// In that case the handshake lists the user's mechanisms and must not start speculative
/// authentication, because drivers would continue it with the wrong mechanism.
pub(crate) fn needs_another_mechanism(
    subject: Subject<'_>,
    database: &str,
    mechanism: &str,
    payload: &[u8],
) -> Result<bool, Failure> {
    let Ok(user) = scram::user_of(payload) else {
        return Ok(false);
    };
    let user = UserName::new(&user, database).find(&subject.security.database.local_snapshot())?;
    let has = |user: &User| {
        let mut kept = user.credentials.iter();
        kept.any(|kept| kept.mechanism.name() == mechanism)
    };
    Ok(user.is_some_and(|user| !has(&user)))
}

pub(crate) fn not_enabled(mechanism: &str) -> Failure {
    Failure::new(
        Code::MechanismUnavailable,
        format!("Received authentication for mechanism {mechanism} which is not enabled"),
    )
}

/// X.509 authentication: logs in the `$external` user named by the verified certificate's subject,
/// and returns that name. `claimed` is the user name that the client sent, if any.
pub(crate) async fn by_certificate(
    subject: Subject<'_>,
    certificate: Option<&tls::Subject>,
    claimed: Option<&str>,
) -> Result<String, Failure> {
    let Some(certificate) = certificate else {
        return Err(Failure::new(
            Code::AuthenticationFailed,
            "No verified subject name available from client: connect with tls=true and a certificate (tlsCertificateKeyFile)",
        ));
    };
    let name = UserName::new(certificate.as_str(), EXTERNAL);
    let spellings = certificate.user_names();
    if claimed.is_some_and(|claimed| !spellings.contains(&claimed)) {
        fail(
            subject,
            &name,
            "certificate subject does not match the user",
        )
        .await;
        return Err(Failure::new(
            Code::AuthenticationFailed,
            "There is no x.509 client certificate matching the user.",
        ));
    }
    for spelling in claimed.into_iter().chain(spellings) {
        let name = UserName::new(spelling, EXTERNAL);
        let found = name.find(&subject.security.database.local_snapshot())?;
        if let Some(user) = found {
            check_restrictions(subject, &user).await?;
            succeed(subject, Arc::new(Login { name, id: user.id }));
            return Ok(spelling.to_owned());
        }
    }
    fail(subject, &name, "no such user").await;
    Err(refused())
}

/// Runs `saslStart`.
pub(crate) fn start(
    subject: Subject<'_>,
    database: &str,
    mechanism: &str,
    payload: &[u8],
    skips_empty: bool,
) -> Result<Step, Failure> {
    let mut enabled = subject.security.mechanisms.scram().iter().copied();
    let Some(mechanism) = enabled.find(|it| it.name() == mechanism) else {
        return Err(not_enabled(mechanism));
    };
    // Speculative authentication passes the database in `db`, which unlike `$db` is not validated
    // yet.
    check_database(database)?;
    let malformed = |_| {
        Failure::new(
            Code::AuthenticationFailed,
            "Authentication failed. The first message of the exchange is malformed.",
        )
    };
    let user = scram::user_of(payload).map_err(malformed)?;
    let name = UserName::new(&user, database);
    let known = name.find(&subject.security.database.local_snapshot())?;
    let kept = known.and_then(|user| {
        let mut kept = user.credentials.into_iter();
        kept.find(|kept| kept.mechanism == mechanism)
    });
    let random = |bytes: &mut [u8]| OsEntropy.fill(bytes);
    let secret = &subject.security.logins.secret;
    let (exchange, answer) =
        Exchange::begin(mechanism, payload, kept, secret, &random).map_err(malformed)?;
    let mut state = subject.identity.login_state.lock();
    state.next_conversation += 1;
    let conversation = state.next_conversation;
    state.exchange = Some(PendingExchange {
        stage: Stage::Challenged(exchange),
        database: database.to_owned(),
        conversation,
        skips_empty,
    });
    Ok(Step {
        conversation,
        payload: answer.into_bytes(),
        done: false,
    })
}

/// Runs `saslContinue`.
pub(crate) async fn sasl_continue(
    subject: Subject<'_>,
    conversation: i32,
    payload: &[u8],
) -> Result<Step, Failure> {
    let pending = subject.identity.login_state.lock().exchange.take();
    let Some(pending) = pending.filter(|pending| pending.conversation == conversation) else {
        return Err(Failure::new(
            Code::ProtocolError,
            "No SASL session state found",
        ));
    };
    let exchange = match pending.stage {
        Stage::Challenged(exchange) => exchange,
        Stage::Proved(login) => {
            succeed(subject, login);
            return Ok(Step {
                conversation,
                payload: Vec::new(),
                done: true,
            });
        }
    };
    let name = UserName::new(&exchange.user, &pending.database);
    // Look the user up again: it may have been dropped or given another password since `saslStart`.
    let user = name.find(&subject.security.database.local_snapshot())?;
    if user.is_none() {
        subject
            .security
            .logins
            .failures
            .note_misdirected(subject.identity.peer.ip(), &name.user);
    }
    let user = user.filter(|user| exchange.uses_one_of(&user.credentials));
    let (answer, user) = match (exchange.finish(payload), user) {
        (Ok(answer), Some(user)) => (answer, user),
        (outcome, _) => {
            let why = match outcome {
                Err(ScramError::Malformed) => "malformed message",
                _ => "wrong password, or no such user",
            };
            fail(subject, &name, why).await;
            return Err(refusal(subject));
        }
    };
    // Check the restrictions before sending the server's proof, which would confirm the password.
    check_restrictions(subject, &user).await?;
    let login = Arc::new(Login { name, id: user.id });
    match pending.skips_empty {
        true => succeed(subject, login),
        false => {
            subject.identity.login_state.lock().exchange = Some(PendingExchange {
                stage: Stage::Proved(login),
                database: pending.database,
                conversation,
                skips_empty: false,
            });
        }
    }
    Ok(Step {
        conversation,
        payload: answer.into_bytes(),
        done: pending.skips_empty,
    })
}

/// Enforces the user's `authenticationRestrictions`. To the client, an unmet restriction looks like
/// a wrong password.
async fn check_restrictions(subject: Subject<'_>, user: &User) -> Result<(), Failure> {
    let database = &subject.security.database;
    if user.may_connect(&database.local_snapshot(), subject.identity.endpoints)? {
        return Ok(());
    }
    let why = "the connection does not meet the authenticationRestrictions";
    fail(subject, &user.name, why).await;
    Err(refusal(subject))
}

/// The error for a login that the stored users do not allow.
fn refusal(subject: Subject<'_>) -> Failure {
    if subject.security.database.status().caught_up {
        return refused();
    }
    Failure::new(
        Code::NotPrimaryOrSecondary,
        "node is recovering: its user data may be out of date",
    )
}

/// Stops counting the connection as unauthenticated, after a login or when it closes.
pub(crate) fn release(subject: Subject<'_>) {
    if subject.identity.is_stranger.swap(false, Ordering::Relaxed) {
        subject.security.logins.release(subject.identity.peer.ip());
    }
}

/// Completes a successful authentication.
pub(crate) fn succeed(subject: Subject<'_>, login: Arc<Login>) {
    let name = login.name.to_string();
    subject
        .security
        .logins
        .failures
        .forgive_misdirected(subject.identity.peer.ip(), &login.name.user);
    subject.identity.log_in(login);
    release(subject);
    subject
        .security
        .audit
        .note(subject.identity, &Event::login(&name, None));
}

/// Audits and logs a failed authentication, then delays the reply if the client's address has
/// failed repeatedly.
pub(crate) async fn fail(subject: Subject<'_>, name: &UserName, why: &str) {
    let Subject { security, identity } = subject;
    let (name, now) = (name.to_string(), Instant::now());
    security
        .audit
        .note(identity, &Event::login(&name, Some(why)));
    let failures = &security.logins.failures;
    if let Some(notice) = failures.notice(identity.peer, &name, why, now) {
        security.database.notices().tell(&notice);
    }
    let penalty = failures.count(identity.peer.ip(), now);
    if !penalty.is_zero() {
        tokio::time::sleep(penalty).await;
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn unauthenticated_connections_are_limited_per_address_and_in_total() {
        let logins = Logins::new();
        let address = |last| IpAddr::from(Ipv4Addr::new(10, 0, 0, last));
        let served = |last| {
            (0..2_000)
                .filter(|_| logins.admit(address(last), 10_000))
                .count()
        };
        assert_eq!((served(1), served(1)), (1_000, 0));
        assert_eq!(
            (2..7).map(served).collect::<Vec<_>>(),
            [1_000, 1_000, 1_000, 1_000, 0]
        );
        logins.release(address(1));
        assert_eq!(served(7), 1);
    }
}
