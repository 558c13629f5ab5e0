//! Checks that the server, which may be MongoDB, can run the workload. The check runs before the
//! collection is dropped, so a run that is rejected changes nothing.

use bson::rawdoc;
use client::{Client, ClientError};

use super::BenchError;
use super::transfer::Level;
use super::{BenchArgs, Workload};

/// The error code that MongoDB returns for `cstoreStatus`.
pub(super) const COMMAND_NOT_FOUND: i32 = 59;

/// Fails if the server cannot run the workload.
pub(super) fn check(client: &mut Client, args: &BenchArgs) -> Result<(), BenchError> {
    let primary = client.primary()?;
    let hello = primary.hello()?;
    let is_router = hello.get_str("msg").is_ok_and(|it| it == "isdbgrid");
    if hello.get_str("setName").is_err() && !is_router {
        return Err(BenchError::Failed(format!(
            "{} is a standalone server, which has no retryable writes or transactions; start \
             mongod with --replSet and run rs.initiate()",
            primary.address()
        )));
    }
    if args.workload == Workload::Transaction
        && args.level == Level::Strict
        && let Err(ClientError::Command {
            code: COMMAND_NOT_FOUND,
            address,
            ..
        }) = primary.run("admin", rawdoc! { "cstoreStatus": 1 })
    {
        return Err(BenchError::Failed(format!(
            "{address} is not Collection Store, and MongoDB has no strictly serializable \
             transactions; use --level snapshot"
        )));
    }
    Ok(())
}
