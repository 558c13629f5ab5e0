//! The options that all commands with a query share.

use std::sync::LazyLock;

use bson::oid::ObjectId;
use database::{values, wall_ms};
use document::Collation;
use memchr::memmem::Finder;
use query::Hint;
use query_language::Context;
use requests::definitions::collation::normalized_collation;
use state_machine::Namespace;
use writes::BulkStatement;

use super::server::Server;
use super::system_version;
use crate::failure::Failure;
use crate::request::Request;

/// The evaluation context of a command: the current time, a random seed, the collation, the user's
/// roles and the `let` variables.
pub(crate) fn context(request: &Request<'_>) -> Result<Context, Failure> {
    let mut context = database::query_context(wall_ms(), ObjectId::new());
    if let Some(collation) = collation(request)? {
        context = context.with_collation(collation);
    }
    if let Some(roles) = &request.user_roles {
        context = context.with_user_roles(roles.clone());
    }
    match request.document("let")? {
        Some(variables) => Ok(context.with_let(variables)?),
        None => Ok(context),
    }
}

/// [`context`] for a write. Only the context's constants (`let` variables and `$$USER_ROLES`) reach
/// the write's statements, so this is `None` if the write has no `let` and uses no `$$USER_ROLES`.
pub(crate) fn write_context(request: &Request<'_>) -> Result<Option<Context>, Failure> {
    static REFERENCE: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new("$$USER_ROLES"));
    let statements = request.sequences.iter().flat_map(|it| it.documents());
    let mut parts = statements.chain([request.body.as_bytes()]);
    if request.name != "insert" && parts.any(|bytes| REFERENCE.find(bytes).is_some()) {
        return Ok(Some(context(request)?.exporting_user_roles()));
    }
    request
        .document("let")?
        .map(|_| context(request))
        .transpose()
}

/// Provides memory for sorts and groups, and spill space unless `allowDiskUse` is false. Also sets
/// `$$CLUSTER_TIME`.
pub(crate) fn spilling(
    server: &Server,
    request: &Request<'_>,
    context: Context,
) -> Result<Context, Failure> {
    let refused = match request.field("allowDiskUse")? {
        Some(allowed) => !values::boolean("allowDiskUse", allowed)?,
        None => false,
    };
    let context = context.with_cluster_time(server.database.applied_time());
    Ok(server.database.with_resources(context, !refused))
}

/// The `hint` of a read command.
pub(crate) fn hint(request: &Request<'_>) -> Result<Option<Hint>, Failure> {
    let Some(value) = request.field("hint")? else {
        return Ok(None);
    };
    // Ignore hints on `admin.system.version`. It lists an `_id` index, which dump tools hint, but
    // the collection is generated on read and has no real index.
    let collection = request.target.as_str().unwrap_or_default();
    let is_generated = system_version::matches_namespace(request.database, collection);
    Ok(Hint::parse(value)?.filter(|_| !is_generated))
}

/// The request's `collation`: `None` if it has none, `Some(None)` for the simple collation.
pub(crate) fn collation(request: &Request<'_>) -> Result<Option<Option<Collation>>, Failure> {
    match request.document("collation")? {
        Some(collation) if !collation.is_empty() => {
            let collection = request.target.as_str().unwrap_or_default();
            let mut collation = Some(normalized_collation(collation)?);
            request.resolve_collation(
                &Namespace::new(request.database, collection),
                &mut collation,
            )?;
            Ok(collation.as_deref().map(Collation::parse).transpose()?)
        }
        _ => Ok(None),
    }
}

/// Resolves the collation of a statement on `namespace`.
pub(crate) fn resolve_statement_collation(
    request: &Request<'_>,
    namespace: &Namespace,
    statement: &mut BulkStatement,
) -> Result<(), Failure> {
    match statement {
        BulkStatement::Insert(_) => Ok(()),
        BulkStatement::Update(update, _) => {
            request.resolve_collation(namespace, &mut update.collation)
        }
        BulkStatement::Delete(delete) => {
            request.resolve_collation(namespace, &mut delete.collation)
        }
    }
}
