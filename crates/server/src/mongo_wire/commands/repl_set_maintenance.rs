//! `replSetMaintenance`: takes a secondary out of service, or returns it to service. Requests nest:
//! each `true` needs its own `false`. A restart ends maintenance mode.

use database::topology::{Kind, MaintenanceRefusal};
use database::values;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::replica_set::require_config;
use crate::security::{Needs, actions};

pub(super) static COMMAND: Command = Command {
    admin_only: true,
    is_audited: true,
    ..Command::lenient(
        "replSetMaintenance",
        "enter or leave maintenance mode on a secondary",
        Needs::Cluster(actions!("replSetStateChange")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        require_config(server)?;
        let enters = values::boolean("replSetMaintenance", invocation.request.target)?;
        let topology = server.database.topology();
        let (code, message) = match topology.request_maintenance(server.database.node(), enters) {
            Ok(()) => return Ok(DocumentWriter::new().into()),
            Err(MaintenanceRefusal::NotSecondary(Kind::Primary)) => (
                Code::NotSecondary,
                "primaries can't modify maintenance mode",
            ),
            Err(MaintenanceRefusal::NotSecondary(_)) => (
                Code::NotSecondary,
                "only a secondary can modify maintenance mode",
            ),
            Err(MaintenanceRefusal::NotEntered) => {
                (Code::OperationFailed, "already out of maintenance mode")
            }
        };
        Err(Failure::new(code, message))
    })
}
