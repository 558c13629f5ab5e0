//! `$rename`: moves a value to another path. Neither path may lead through an array.

use bson::raw::RawBsonRef;
use document::{DocumentError, Edition, ErrorKind, display, validate};

use super::unset::Unset;
use crate::context::Comparison;
use crate::update::operator::{
    Change, NonViable, Operator, ParseResult, PathChange, Report, Target,
};
use crate::update::path_lookup::{Gap, Place, RequestedPaths};
use crate::update::tree::is_placeholder;

#[derive(Debug)]
struct RenameTo {
    source: String,
    destination: String,
}

pub(super) fn parse(
    path: &str,
    argument: RawBsonRef<'_>,
    comparison: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    let RawBsonRef::String(destination) = argument else {
        return Err(DocumentError::bad_value(format!(
            "The 'to' field for $rename must be a string: {}",
            display::element(path, argument)
        )));
    };
    let shown = display::element(path, argument);
    if path == destination {
        return Err(DocumentError::bad_value(format!(
            "The source and target field for $rename must differ: {shown}"
        )));
    }
    let nested = |outer: &str, inner: &str| {
        inner
            .strip_prefix(outer)
            .is_some_and(|rest| rest.starts_with('.'))
    };
    if nested(path, destination) || nested(destination, path) {
        return Err(DocumentError::bad_value(format!(
            "The source and target field for $rename must not be on the same path: {shown}"
        )));
    }
    for (role, named) in [("source", path), ("destination", destination)] {
        let is_dynamic = match comparison.edition() {
            Edition::First => |part: &str| part.starts_with('$'),
            Edition::Second | Edition::Third | Edition::Fourth => is_placeholder,
        };
        if named.split('.').any(is_dynamic) {
            return Err(DocumentError::bad_value(format!(
                "The {role} field for $rename may not be dynamic: {named}"
            )));
        }
    }
    // Unlike other update paths, the destination is a string value and not a BSON field name, so it
    // may contain a NUL.
    if comparison.edition() > Edition::First {
        validate::check_field_name(destination)
            .map_err(|error| DocumentError::location(9_867_600, error.message))?;
    }
    changes.push(PathChange::new(path, Unset));
    changes.push(PathChange::new(
        destination,
        RenameTo {
            source: path.to_owned(),
            destination: destination.to_owned(),
        },
    ));
    Ok(())
}

impl RenameTo {
    fn moved<'a>(&'a self, target: &Target<'a>) -> Result<Change<'a>, DocumentError> {
        let refused = |role: &str, path: &str, array: &str| {
            let id = target.document.get("_id").ok().flatten();
            let id = id.map_or("no id".to_owned(), |id| display::element("_id", id));
            Err(DocumentError::bad_value(format!(
                "The {role} field cannot be an array element, '{path}' in doc with {id} has an array field called \
                 '{array}'"
            )))
        };
        match target.places.gap(&self.source) {
            Some(Gap::Absent) if target.edition >= Edition::Third => return Ok(Change::Keep),
            Some(Gap::NotViable(name, value)) if target.edition >= Edition::Third => {
                let (source, element) = (&self.source, display::element(name, value));
                return Err(DocumentError::new(
                    ErrorKind::PathNotViable,
                    format!(
                        "cannot use the part ({name} of {source}) to traverse the element ({{{element}}})"
                    ),
                ));
            }
            _ => {}
        }
        match target.places.at(&self.source) {
            Place::Missing => Ok(Change::Keep),
            Place::InArray(array) => refused("source", &self.source, array),
            Place::Value(value) => match target.places.at(&self.destination) {
                Place::InArray(array) => refused("destination", &self.destination, array),
                _ => Ok(Change::Borrowed(value)),
            },
        }
    }
}

impl Operator for RenameTo {
    fn report(&self, _existing: RawBsonRef<'_>, target: &Target<'_>) -> Report {
        match target.places.at(&self.source) {
            Place::Value(_) => Report::Always,
            _ => Report::IfChanged,
        }
    }

    fn source(&self) -> Option<&str> {
        Some(&self.source)
    }

    fn update<'a>(
        &'a self,
        _existing: RawBsonRef<'a>,
        target: &Target<'a>,
    ) -> Result<Change<'a>, DocumentError> {
        self.moved(target)
    }

    fn create<'a>(&'a self, target: &Target<'a>) -> Result<Change<'a>, DocumentError> {
        self.moved(target)
    }

    fn requests(&self, paths: &mut RequestedPaths) {
        paths.add(&self.source);
        paths.add(&self.destination);
    }

    fn non_viable(&self, target: &Target<'_>) -> NonViable {
        if target.edition >= Edition::Third {
            return match self.moved(target) {
                Ok(Change::Keep) => NonViable::Ignore,
                Ok(_) => NonViable::RefuseCreation,
                Err(error) => NonViable::Fail(error),
            };
        }
        match target.places.at(&self.source) {
            Place::Missing => NonViable::Ignore,
            _ => NonViable::RefuseCreation,
        }
    }
}
