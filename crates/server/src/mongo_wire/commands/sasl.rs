//! `saslStart`, `saslContinue`, `authenticate`, `logout`.

use bson::raw::{RawBsonRef, RawDocument};

use super::{Command, CommandFuture};
use crate::mongo_wire::dispatch::Invocation;
use crate::mongo_wire::failure::Failure;
use crate::mongo_wire::security::login::{self, Step};
use crate::mongo_wire::security::users::EXTERNAL;
use crate::mongo_wire::values;
use document::raw::DocumentWriter;

pub(super) static START: Command =
    Command::lenient("saslStart", "start SASL authentication", start);
pub(super) static CONTINUE: Command =
    Command::lenient("saslContinue", "continue SASL authentication", go_on);
pub(super) static AUTHENTICATE: Command = Command::lenient(
    "authenticate",
    "authenticate with an X.509 certificate",
    authenticate,
);
pub(super) static LOGOUT: Command = Command::lenient("logout", "log out", logout);

fn start<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        login::know_latest_users(invocation.server).await;
        let step = begin(invocation, request.body, request.database)?;
        let mut fields = DocumentWriter::new();
        write(&step, &mut fields);
        Ok(fields.into())
    })
}

/// Begins an exchange for a handshake that carries the first message, if it can go on by it.
pub(super) fn begin_early(
    invocation: &Invocation<'_>,
    options: &RawDocument,
    database: &str,
) -> Result<Option<Step>, Failure> {
    let mechanism = options.get_str("mechanism")?;
    let payload = payload(options)?;
    match login::needs_another_mechanism(invocation.server, database, mechanism, payload)? {
        true => Ok(None),
        false => begin(invocation, options, database).map(Some),
    }
}

fn begin(
    invocation: &Invocation<'_>,
    options: &RawDocument,
    database: &str,
) -> Result<Step, Failure> {
    let mechanism = options.get("mechanism")?.unwrap_or(RawBsonRef::Null);
    let mechanism = values::string("mechanism", mechanism)?;
    let skips_empty = options
        .get_document("options")
        .is_ok_and(|options| options.get_bool("skipEmptyExchange").unwrap_or(false));
    let payload = payload(options)?;
    let (server, session) = (invocation.server, invocation.session);
    login::start(server, session, database, mechanism, payload, skips_empty)
}

fn payload(options: &RawDocument) -> Result<&[u8], Failure> {
    match options.get("payload")? {
        Some(RawBsonRef::Binary(payload)) => Ok(payload.bytes),
        _ => Err(Failure::type_mismatch("'payload' must be binary data")),
    }
}

/// Writes what a step is answered.
pub(super) fn write(step: &Step, fields: &mut DocumentWriter) {
    fields.i32("conversationId", step.conversation);
    fields.bool("done", step.done);
    fields.binary("payload", &step.payload);
}

fn go_on<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let conversation = request.field("conversationId")?.unwrap_or(RawBsonRef::Null);
        let conversation = values::integer("conversationId", conversation)?;
        let conversation = i32::try_from(conversation).unwrap_or(-1);
        let payload = payload(request.body)?;
        let (server, session) = (invocation.server, invocation.session);
        let step = login::go_on(server, session, conversation, payload).await?;
        let mut fields = DocumentWriter::new();
        write(&step, &mut fields);
        Ok(fields.into())
    })
}

fn authenticate<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let mut fields = DocumentWriter::new();
        by_certificate(invocation, invocation.request.body, &mut fields).await?;
        Ok(fields.into())
    })
}

/// Logs the user in whom the connection's certificate names; also for the handshake.
pub(super) async fn by_certificate(
    invocation: &Invocation<'_>,
    options: &RawDocument,
    fields: &mut DocumentWriter,
) -> Result<(), Failure> {
    let mechanism = options.get_str("mechanism").unwrap_or_default();
    if mechanism != "MONGODB-X509" {
        return Err(login::not_enabled(mechanism));
    }
    let user = options.get_str("user").ok();
    let user = login::by_certificate(invocation.server, invocation.session, user).await?;
    fields.string("dbname", EXTERNAL);
    fields.string("user", &user);
    Ok(())
}

fn logout<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        invocation.session.log_out();
        Ok(DocumentWriter::new().into())
    })
}
