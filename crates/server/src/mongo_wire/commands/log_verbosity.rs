//! The `logLevel` and `logComponentVerbosity` parameters, which set the server log's levels. Only
//! the MongoDB components that this server logs under are supported.

use bson::raw::{RawBsonRef, RawDocument};
use database::values;
use document::raw::DocumentWriter;
use node::Part;

use crate::failure::{Code, Failure};
use crate::program_log::{Level, Levels, components, part_of_component};

pub(super) const LEVEL: &str = "logLevel";
pub(super) const VERBOSITY: &str = "logComponentVerbosity";
/// The verbosity of a component that inherits from its parent.
const INHERITED: i32 = -1;

/// The log levels to set, as pairs of component and level. A component of `None` means the global
/// level; a level of `None` means that the component inherits its level.
#[derive(Debug, Default)]
pub(super) struct Changes(Vec<(Option<Part>, Option<Level>)>);

impl Changes {
    /// Parses a value of `logLevel`.
    pub(super) fn of_level(value: RawBsonRef<'_>) -> Result<Changes, Failure> {
        match level(values::integer(LEVEL, value)?)? {
            Some(level) => Ok(Changes(vec![(None, Some(level))])),
            None => Err(Failure::bad_value("logLevel must be from 0 to 5")),
        }
    }

    /// Parses a value of `logComponentVerbosity`.
    pub(super) fn of_verbosity(value: RawBsonRef<'_>) -> Result<Changes, Failure> {
        let RawBsonRef::Document(components) = value else {
            return Err(Failure::type_mismatch(
                "log component verbosity is not a document",
            ));
        };
        let mut changes = Changes::default();
        changes.read(components, None)?;
        Ok(changes)
    }

    fn read(&mut self, components: &RawDocument, of: Option<Part>) -> Result<(), Failure> {
        for field in components {
            let (name, value) = field?;
            let name = name.as_str();
            if name == "verbosity" {
                let level = level(values::integer(name, value)?)?;
                if of.is_none() && level.is_none() {
                    return Err(Failure::bad_value(
                        "the default verbosity must be from 0 to 5",
                    ));
                }
                self.0.push((of, level));
                continue;
            }
            let part = part_of_component(name)
                .filter(|part| is_within(*part, of))
                .ok_or_else(|| {
                    Failure::new(Code::BadValue, format!("unknown log component {name:?}"))
                })?;
            match value {
                RawBsonRef::Document(within) => self.read(within, Some(part))?,
                value => {
                    let level = level(values::integer(name, value)?)?;
                    self.0.push((Some(part), level));
                }
            }
        }
        Ok(())
    }

    pub(super) fn apply(&self, levels: &Levels) {
        for (part, level) in &self.0 {
            match (part, level) {
                (Some(part), level) => levels.set_part(*part, *level),
                (None, Some(level)) => levels.set_all(*level),
                (None, None) => {}
            }
        }
    }
}

fn level(verbosity: i64) -> Result<Option<Level>, Failure> {
    if verbosity == i64::from(INHERITED) {
        return Ok(None);
    }
    let level = Level::from_verbosity(verbosity);
    level.map(Some).ok_or_else(|| {
        Failure::bad_value(format!(
            "verbosity {verbosity} must be from 0 to 5, or -1 to inherit from the parent component"
        ))
    })
}

/// Whether `of` is the parent of the log component `part`. `Election` is under `Replication`; all
/// other components are top-level, with the parent `None`.
fn is_within(part: Part, of: Option<Part>) -> bool {
    match part {
        Part::Election => of == Some(Part::Replication),
        _ => of.is_none(),
    }
}

/// Writes all levels in the format of `logComponentVerbosity`.
pub(super) fn write(name: &str, levels: &Levels, fields: &mut DocumentWriter) {
    let verbosity = |part| levels.part(part).map_or(INHERITED, Level::verbosity);
    fields.open_document(name);
    fields.i32("verbosity", levels.all().verbosity());
    for (part, name) in components().filter(|(part, _)| is_within(*part, None)) {
        fields.open_document(name);
        fields.i32("verbosity", verbosity(part));
        for (within, name) in components().filter(|(it, _)| is_within(*it, Some(part))) {
            fields.open_document(name);
            fields.i32("verbosity", verbosity(within));
            fields.close();
        }
        fields.close();
    }
    fields.close();
}
