//! `saslStart`, `saslContinue`, `authenticate`, `logout`.

use bson::raw::{RawBsonRef, RawDocument};
use database::values;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::command_entry::Threads;
use crate::failure::Failure;
use crate::mechanisms::X509;
use crate::mongo_wire::invocation::Invocation;
use crate::security::Needs;
use crate::security::login::{self, Step};
use crate::security::users::EXTERNAL;

pub(super) static START: Command = Command {
    threads: Threads::Exempt,
    has_secrets: true,
    in_api_1: true,
    ..Command::lenient(
        "saslStart",
        "start SASL authentication",
        Needs::Nothing,
        start,
    )
};
pub(super) static CONTINUE: Command = Command {
    threads: Threads::Exempt,
    has_secrets: true,
    in_api_1: true,
    ..Command::lenient(
        "saslContinue",
        "continue SASL authentication",
        Needs::Nothing,
        sasl_continue,
    )
};
pub(super) static AUTHENTICATE: Command = Command {
    in_api_1: true,
    ..Command::lenient(
        "authenticate",
        "authenticate with an X.509 certificate",
        Needs::Nothing,
        authenticate,
    )
};
pub(super) static LOGOUT: Command = Command::lenient("logout", "log out", Needs::Nothing, logout);

fn start<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        login::know_latest_users(&invocation.server.database).await;
        let step = begin(invocation, request.body, request.database)?;
        let mut fields = DocumentWriter::new();
        write(&step, &mut fields);
        Ok(fields.into())
    })
}

/// Starts speculative authentication for a handshake; `None` if the user needs another mechanism.
pub(super) fn begin_speculative(
    invocation: &Invocation<'_>,
    options: &RawDocument,
    database: &str,
) -> Result<Option<Step>, Failure> {
    let mechanism = options.get_str("mechanism")?;
    let payload = payload(options)?;
    match login::needs_another_mechanism(invocation.subject(), database, mechanism, payload)? {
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
    login::start(
        invocation.subject(),
        database,
        mechanism,
        payload,
        skips_empty,
    )
}

fn payload(options: &RawDocument) -> Result<&[u8], Failure> {
    match options.get("payload")? {
        Some(RawBsonRef::Binary(payload)) => Ok(payload.bytes),
        _ => Err(Failure::type_mismatch("'payload' must be binary data")),
    }
}

/// Writes the reply to one SASL step.
pub(super) fn write(step: &Step, fields: &mut DocumentWriter) {
    fields.i32("conversationId", step.conversation);
    fields.bool("done", step.done);
    fields.binary("payload", &step.payload);
}

fn sasl_continue<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let conversation = request.field("conversationId")?.unwrap_or(RawBsonRef::Null);
        let conversation = values::integer("conversationId", conversation)?;
        let conversation = i32::try_from(conversation).unwrap_or(-1);
        let payload = payload(request.body)?;
        let step = login::sasl_continue(invocation.subject(), conversation, payload).await?;
        let mut fields = DocumentWriter::new();
        write(&step, &mut fields);
        Ok(fields.into())
    })
}

fn authenticate<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        login::know_latest_users(&invocation.server.database).await;
        let mut fields = DocumentWriter::new();
        by_certificate(invocation, invocation.request.body, &mut fields).await?;
        Ok(fields.into())
    })
}

/// Authenticates the user named by the connection's certificate; also used by the handshake.
pub(super) async fn by_certificate(
    invocation: &Invocation<'_>,
    options: &RawDocument,
    fields: &mut DocumentWriter,
) -> Result<(), Failure> {
    let mechanism = options.get_str("mechanism").unwrap_or_default();
    if mechanism != X509 || !invocation.server.settings.mechanisms.has_x509() {
        return Err(login::not_enabled(mechanism));
    }
    let user = options.get_str("user").ok();
    let tls = invocation.session.tls.as_ref();
    let certificate = tls.and_then(|tls| tls.certificate_subject.as_ref());
    let user = login::by_certificate(invocation.subject(), certificate, user).await?;
    fields.string("dbname", EXTERNAL);
    fields.string("user", &user);
    Ok(())
}

fn logout<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        invocation.session.operation.identity.log_out();
        Ok(DocumentWriter::new().into())
    })
}
