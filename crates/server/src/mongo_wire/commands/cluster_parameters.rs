//! `getClusterParameter` and `setClusterParameter`: replicated settings. The only parameter is the
//! default storage layout of new collections.

use bson::raw::{RawBsonRef, RawDocument};
use database::{values, write_path};
use document::raw::DocumentWriter;
use state_machine::{DefaultLayout, Namespace};

use super::{Command, CommandFuture};
use crate::command_entry::Access;
use crate::failure::{Code, Failure};
use crate::mongo_wire::invocation::Invocation;
use crate::request::Fields;
use crate::security::{Needs, actions};

const NO_FIELDS: Option<Fields> = Some(Fields {
    known: &[],
    refused: &[],
});

pub(super) static GET: Command = Command {
    fields: NO_FIELDS,
    admin_only: true,
    ..Command::new(
        "getClusterParameter",
        "get cluster-wide parameters",
        Needs::Cluster(actions!("getClusterParameter")),
        get,
    )
};

pub(super) static SET: Command = Command {
    fields: NO_FIELDS,
    access: Access::Write,
    admin_only: true,
    ..Command::new(
        "setClusterParameter",
        "set a cluster-wide parameter",
        Needs::Cluster(actions!("setClusterParameter")),
        set,
    )
};

fn get<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        match invocation
            .request
            .field(GET.name)?
            .unwrap_or(RawBsonRef::Null)
        {
            RawBsonRef::String("*") => {}
            RawBsonRef::Array(names) if names.is_empty() => {
                return Err(Failure::bad_value(
                    "getClusterParameter needs at least one name",
                ));
            }
            RawBsonRef::Array(names) => {
                for name in names {
                    check_name(values::string(GET.name, name?)?)?;
                }
            }
            name => check_name(values::string(GET.name, name)?)?,
        }
        let snapshot = invocation.server.database.local_snapshot();
        let layout = DefaultLayout::read(snapshot.catalog(), |key| snapshot.get_key(key))?;
        let mut fields = DocumentWriter::new();
        fields.open_array("clusterParameters");
        fields.push_document(&layout.to_document());
        fields.close();
        Ok(fields.into())
    })
}

fn set<'a>(invocation: &'a Invocation<'a>) -> CommandFuture<'a> {
    Box::pin(async move {
        let given = invocation
            .request
            .field(SET.name)?
            .unwrap_or(RawBsonRef::Null);
        let mut value = None;
        for element in values::document(SET.name, given)? {
            let (name, given) = element?;
            check_name(name.as_str())?;
            value = Some(given);
        }
        let value = value.ok_or_else(|| unknown_parameter(""))?;
        let layout = value.as_document().and_then(parse_layout).ok_or_else(|| {
            let values = DefaultLayout::ALL
                .map(|it| format!("{{{}: \"{}\"}}", DefaultLayout::FIELD, it.name()));
            Failure::bad_value(format!(
                "{} must be {}",
                DefaultLayout::SETTING,
                values.join(" or ")
            ))
        })?;
        let operation = write_path::replacement(DefaultLayout::SETTING, layout.to_document());
        write_path::write_one(&invocation.context, Namespace::settings(), operation).await?;
        Ok(DocumentWriter::new().into())
    })
}

fn parse_layout(value: &RawDocument) -> Option<DefaultLayout> {
    let name = value.get_str(DefaultLayout::FIELD).ok()?;
    DefaultLayout::parse(name).filter(|_| value.iter().count() == 1)
}

fn check_name(name: &str) -> Result<(), Failure> {
    if name == DefaultLayout::SETTING {
        Ok(())
    } else {
        Err(unknown_parameter(name))
    }
}

fn unknown_parameter(name: &str) -> Failure {
    let message = format!(
        "Unknown server parameter: {name}; the only one is {}",
        DefaultLayout::SETTING
    );
    Failure::new(Code::NoSuchKey, message)
}
