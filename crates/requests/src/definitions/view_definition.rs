//! The `viewOn` and `pipeline` options of `create` and `collMod`, and the privileges they need.
//!
//! Reading a view needs no privilege on its source collections, so access to the sources is checked
//! when the view is defined.

use bson::raw::{RawArray, RawBsonRef};
use database::values;
use query_language::Context;
use query_language::aggregation::foreign_reads;
use state_machine::Namespace;

use crate::accounts::actions;
use crate::accounts::privileges::Need;
use crate::failure::{Code, Failure};
use crate::request::Request;

/// The parts of a view definition that a command gives; at least one is present.
#[derive(Clone, Copy)]
pub struct ViewDefinition<'a> {
    pub(crate) on: Option<&'a str>,
    pub(crate) pipeline: Option<&'a RawArray>,
}

impl<'a> ViewDefinition<'a> {
    /// Parses `viewOn` and `pipeline`; `None` if the command has neither.
    pub fn parse(request: &Request<'a>) -> Result<Option<Self>, Failure> {
        let pipeline = request
            .field("pipeline")?
            .map(|value| values::array("pipeline", value))
            .transpose()?;
        let on = request.string("viewOn")?;
        if let Some(pipeline) = pipeline {
            check_stages(pipeline)?;
        }
        Ok((on.is_some() || pipeline.is_some()).then_some(ViewDefinition { on, pipeline }))
    }

    /// Whether both `viewOn` and `pipeline` are given.
    pub fn is_complete(&self) -> bool {
        self.on.is_some() && self.pipeline.is_some()
    }

    /// The privileges needed to define `view`. A user who can read the view must be able to read
    /// its sources. A user who cannot read it, such as one with the `restore` role, may define it
    /// on any collection except those of users and roles.
    pub fn need(&self, view: &Namespace) -> Result<Need, Failure> {
        let mut sources = Vec::from_iter(self.on.map(str::to_owned));
        if let Some(pipeline) = self.pipeline {
            let context = Context::checking().with_user_roles(Default::default());
            sources.extend(foreign_reads(pipeline, &context)?);
        }
        // The user could define a second view on this one, so the user must be unable to read any
        // view in the database. That check is waived for a user with `grantRole` on the database,
        // who could get read access anyway.
        let is_undisclosed = Need::CannotReadViews(view.database.clone())
            .or(Need::cannot_read(view).and(Need::database(&view.database, actions!("grantRole"))));
        Ok(Need::all(sources.into_iter().map(|source| {
            let source = Namespace::new(&view.database, source);
            if source.is_about_access() {
                Need::read(&source)
            } else {
                Need::read(&source).or(is_undisclosed.clone())
            }
        })))
    }
}

fn check_stages(pipeline: &RawArray) -> Result<(), Failure> {
    for stage in pipeline {
        if let RawBsonRef::Document(stage) = stage?
            && let Some(Ok((name, _))) = stage.iter().next()
        {
            let code = match name.as_str() {
                "$out" | "$merge" | "$changeStream" => Code::OptionNotSupportedOnView,
                "$currentOp" | "$listSessions" | "$listLocalSessions" => Code::InvalidNamespace,
                _ => continue,
            };
            return Err(Failure::new(
                code,
                format!("The aggregation stage {name} in a view definition is not allowed"),
            ));
        }
    }
    Ok(())
}
