//! `setFeatureCompatibilityVersion`: records the version that `getParameter` and
//! `admin.system.version` report. The version disables no feature: whether the cluster can be
//! downgraded depends on its feature level instead.

use bson::rawdoc;
use database::{values, write_path};
use document::raw::DocumentWriter;
use state_machine::Namespace;

use super::{Command, CommandFuture};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::mongo_wire::system_version::{COMPATIBILITY_ID, CompatibilityVersion};
use crate::request::{Fields, Type};
use crate::security::{Needs, actions};

const NAME: &str = "setFeatureCompatibilityVersion";
/// A version that MongoDB accepts only as the starting point of an upgrade, so it has its own error
/// code.
const RAPID_RELEASE: &str = "7.3";

pub(super) static COMMAND: Command = Command {
    fields: Some(Fields {
        known: &["confirm"],
        refused: &[],
    }),
    types: &[("confirm", Type::Flag)],
    access: Access::Write,
    admin_only: true,
    ..Command::new(
        NAME,
        "set the reported feature compatibility version",
        Needs::Cluster(actions!("setFeatureCompatibilityVersion")),
        run,
    )
};

fn run<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let request = &invocation.request;
        let name = values::string(NAME, request.target)?;
        let version = CompatibilityVersion::named(name).ok_or_else(|| {
            let code = if name == RAPID_RELEASE {
                5_147_403
            } else {
                4_926_900
            };
            let message = format!(
                "Invalid feature compatibility version value '{name}'; expected '7.0' or '8.0'"
            );
            Failure::new(Code::Location(code), message)
        })?;
        if !request.boolean("confirm")? {
            return Err(Failure::new(
                Code::Location(7_369_100),
                "re-run this command with 'confirm: true' to set the feature compatibility version",
            ));
        }
        let document = rawdoc! { "_id": COMPATIBILITY_ID, "version": version.name() };
        let operation = write_path::replacement(COMPATIBILITY_ID, document);
        write_path::write_one(&invocation.context, Namespace::settings(), operation).await?;
        Ok(DocumentWriter::new().into())
    })
}
