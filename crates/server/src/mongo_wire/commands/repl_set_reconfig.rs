//! `replSetInitiate` and `replSetReconfig`: set the replica set configuration.

use bson::rawdoc;
use document::raw::DocumentWriter;

use super::{Command, CommandFuture};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::replica_set::parse::{Proposal, invalid};
use crate::mongo_wire::replica_set::reconfigure::{self, Action};
use crate::mongo_wire::replica_set::{forced, require_config};
use crate::security::{Needs, actions};

pub(super) static INITIATE: Command = Command {
    admin_only: true,
    is_audited: true,
    ..Command::lenient(
        "replSetInitiate",
        "initiate a replica set",
        Needs::ClusterOrNoUsers(actions!("replSetConfigure")),
        initiate,
    )
};

pub(super) static RECONFIG: Command = Command {
    admin_only: true,
    is_audited: true,
    ..Command::lenient(
        "replSetReconfig",
        "change the replica set configuration",
        Needs::ClusterOrNoUsers(actions!("replSetConfigure")),
        reconfig,
    )
};

fn initiate<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let server = invocation.server;
        reconfigure::require_uninitiated(server)?;
        let (name, me) = (&*server.settings.replica_set, &*server.settings.advertise);
        let default = rawdoc! { "_id": name, "members": [{ "_id": 0, "host": me }] };
        let given = invocation.request.target.as_document();
        let given = given.filter(|config| !config.is_empty());
        let action = Action::Initiate {
            pins_host: given.is_some(),
        };
        reconfigure::run(server, action, Proposal::parse(given.unwrap_or(&default))?).await?;
        let mut fields = DocumentWriter::new();
        if given.is_none() {
            fields.string("info2", "no configuration specified; using one member");
            fields.string("me", me);
        }
        Ok(fields.into())
    })
}

fn reconfig<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let (server, request) = (invocation.server, &invocation.request);
        require_config(server)?;
        let given = request.target.as_document();
        let given = given.ok_or_else(|| invalid("no configuration specified"))?;
        let proposal = Proposal::parse(given)?;
        let force = request.boolean("force")?;
        let mut fields = DocumentWriter::new();
        if !force || server.database.status().writable {
            reconfigure::run(server, Action::Reconfigure { force }, proposal).await?;
        } else if let Some(warning) = forced::run(server, given).await? {
            fields.string("warning", &warning);
        }
        Ok(fields.into())
    })
}
