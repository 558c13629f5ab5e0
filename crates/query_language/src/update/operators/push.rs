//! `$push`, with `$each`, `$position`, `$slice` and `$sort`.

use bson::raw::{RawBson, RawBsonRef, RawDocument};
use document::key_encoding::Direction;
use document::number::Numeric;
use document::path::{self, KeyRules, Path};
use document::value_order::ValueOrder;
use document::{DocumentError, Edition, raw, work};

use crate::context::Comparison;
use crate::interruption;
use crate::resources::TransientMemory;
use crate::sort::SortSpec;
use crate::update::operator::{
    Change, Operator, ParseResult, PathChange, Report, Target, require_array, shown_id, type_of,
};

#[derive(Debug)]
struct Push {
    values: Vec<RawBson>,
    /// The insertion index, from the end if negative; `None` appends.
    position: Option<i64>,
    sort: Option<MemberOrder>,
    /// Keeps this many elements from the start or, if negative, from the end.
    slice: Option<i64>,
}

#[derive(Debug)]
struct MemberOrder {
    by: By,
    order: ValueOrder,
    edition: Edition,
}

#[derive(Debug)]
enum By {
    /// Sorts by the element itself.
    Whole(Direction),
    /// Sorts by the values at these paths, which count as missing in elements that are not
    /// documents.
    Fields(Vec<(Path, Direction)>),
}

pub(super) fn parse(
    path: &str,
    argument: RawBsonRef<'_>,
    comparison: &Comparison,
    changes: &mut Vec<PathChange>,
) -> ParseResult {
    let push = match argument {
        RawBsonRef::Document(clauses) if matches!(clauses.get("$each"), Ok(Some(_))) => {
            parse_clauses(clauses, comparison)?
        }
        value => Push {
            values: vec![raw::owned(value)],
            position: None,
            sort: None,
            slice: None,
        },
    };
    changes.push(PathChange::new(path, push));
    Ok(())
}

fn parse_clauses(clauses: &RawDocument, comparison: &Comparison) -> Result<Push, DocumentError> {
    let mut push = Push {
        values: Vec::new(),
        position: None,
        sort: None,
        slice: None,
    };
    for clause in raw::elements(clauses) {
        let value = clause.value();
        match clause.name {
            "$each" => push.values = parse_each(value)?,
            "$position" => push.position = Some(parse_integer(value, "$position", "not of type")?),
            "$slice" => push.slice = Some(parse_integer(value, "$slice", "but was given type")?),
            "$sort" => push.sort = Some(MemberOrder::parse(value, comparison)?),
            unknown => {
                return Err(DocumentError::bad_value(format!(
                    "Unrecognized clause in $push: {unknown}"
                )));
            }
        }
    }
    Ok(push)
}

fn parse_each(value: RawBsonRef<'_>) -> Result<Vec<RawBson>, DocumentError> {
    let array = value.as_array().ok_or_else(|| {
        DocumentError::bad_value(format!(
            "The argument to $each in $push must be an array but it was of type: {}",
            type_of(value)
        ))
    })?;
    Ok(raw::members(array).map(raw::owned).collect())
}

fn parse_integer(value: RawBsonRef<'_>, clause: &str, but: &str) -> Result<i64, DocumentError> {
    Numeric::of(value)
        .and_then(Numeric::as_whole)
        .ok_or_else(|| {
            let joint = if but.starts_with("not") { "," } else { "" };
            DocumentError::bad_value(format!(
                "The value for {clause} must be an integer value{joint} {but}: {}",
                type_of(value)
            ))
        })
}

impl MemberOrder {
    fn parse(value: RawBsonRef<'_>, comparison: &Comparison) -> Result<MemberOrder, DocumentError> {
        Ok(MemberOrder {
            by: By::parse(value)?,
            order: comparison.value_order(),
            edition: comparison.edition(),
        })
    }

    fn sort(&self, members: &mut Vec<RawBsonRef<'_>>) -> Result<(), DocumentError> {
        match &self.by {
            By::Whole(direction) => self.order.sort(members, *direction),
            By::Fields(fields) if self.edition == Edition::First => {
                sort_as_an_index(members, fields);
            }
            By::Fields(fields) if members.len() > 1 => {
                // Account for the keys: their total size can be the array's size times the number
                // of sort fields.
                let mut memory = TransientMemory::default();
                let mut keyed = Vec::with_capacity(members.len());
                for member in members.drain(..) {
                    let key = self.key(member, fields)?;
                    memory.add(key.len())?;
                    keyed.push((key, member));
                }
                keyed.sort_by(|left, right| left.0.cmp(&right.0));
                members.extend(keyed.into_iter().map(|(_, member)| member));
            }
            By::Fields(_) => {}
        }
        Ok(())
    }

    /// The sort key of an element, which compares bytewise.
    fn key(
        &self,
        member: RawBsonRef<'_>,
        fields: &[(Path, Direction)],
    ) -> Result<Vec<u8>, DocumentError> {
        let mut key = Vec::new();
        for (path, direction) in fields {
            let value = member.as_document().and_then(|document| at(document, path));
            let start = key.len();
            self.order
                .encode(value.unwrap_or(RawBsonRef::Null), &mut key);
            if *direction == Direction::Descending {
                key[start..].iter_mut().for_each(|byte| *byte = !*byte);
            }
            work::hold(key.len() - start)?;
            interruption::count_bytes(work::value_bytes(member))?;
        }
        Ok(key)
    }
}

/// The value at `path`; an array on the way is entered by position only.
fn at<'a>(document: &'a RawDocument, path: &Path) -> Option<RawBsonRef<'a>> {
    let mut value = RawBsonRef::Document(document);
    for name in path.components() {
        value = raw::metered_field(raw::as_container(value)?, name)?;
    }
    Some(value)
}

/// The first edition's sort: by the lowest index key of each element. An element without a key is
/// compared field by field.
fn sort_as_an_index(members: &mut Vec<RawBsonRef<'_>>, fields: &[(Path, Direction)]) {
    let empty = bson::RawDocumentBuf::new();
    let rules = KeyRules {
        edition: Edition::First,
        ..KeyRules::default()
    };
    let first_key = |member: RawBsonRef<'_>, fields: &[(Path, Direction)]| {
        let document = member.as_document().unwrap_or(&empty);
        let keys = path::index_keys_by(document, fields, &rules).ok();
        keys.and_then(|(keys, _)| keys.into_iter().next())
    };
    let keyed = members.iter().map(|member| {
        let separate: Vec<Vec<u8>> = fields
            .iter()
            .map(|field| first_key(*member, std::slice::from_ref(field)).unwrap_or_default())
            .collect();
        (first_key(*member, fields), separate, *member)
    });
    let mut keyed: Vec<_> = keyed.collect();
    keyed.sort_by(|left, right| match (&left.0, &right.0) {
        (Some(left), Some(right)) => left.cmp(right),
        _ => left.1.cmp(&right.1),
    });
    *members = keyed.into_iter().map(|(_, _, member)| member).collect();
}

impl By {
    fn parse(value: RawBsonRef<'_>) -> Result<By, DocumentError> {
        if let RawBsonRef::Document(fields) = value {
            if fields.is_empty() {
                return Err(DocumentError::bad_value(
                    "The $sort pattern is empty when it should be a set of fields.",
                ));
            }
            let fields =
                SortSpec::parse(fields).map_err(|error| DocumentError::bad_value(error.message))?;
            let fields = fields.fields().iter();
            let paths = fields.map(|field| (Path::parse(field.path.as_str()), field.direction));
            return Ok(By::Fields(paths.collect()));
        }
        match Numeric::of(value).map(Numeric::as_whole) {
            Some(Some(1)) => Ok(By::Whole(Direction::Ascending)),
            Some(Some(-1)) => Ok(By::Whole(Direction::Descending)),
            Some(_) => Err(DocumentError::bad_value(
                "The $sort element value must be either 1 or -1",
            )),
            None => Err(DocumentError::bad_value(
                "The $sort is invalid: use 1/-1 to sort the whole element, or {field:1/-1} to sort embedded fields",
            )),
        }
    }
}

impl Push {
    fn apply<'a>(&'a self, mut members: Vec<RawBsonRef<'a>>) -> Result<Change<'a>, DocumentError> {
        for value in &self.values {
            work::charge_value(value.as_raw_bson_ref())?;
        }
        interruption::count(self.values.len())?;
        let length = members.len();
        let at = match self.position {
            None => length,
            Some(position) if position >= 0 => length.min(position.unsigned_abs() as usize),
            Some(position) => length.saturating_sub(position.unsigned_abs() as usize),
        };
        members.splice(at..at, self.values.iter().map(RawBson::as_raw_bson_ref));
        if let Some(order) = &self.sort {
            order.sort(&mut members)?;
        }
        match self.slice {
            None => {}
            Some(first) if first >= 0 => members.truncate(first.unsigned_abs() as usize),
            Some(last) => {
                let surplus = members.len().saturating_sub(last.unsigned_abs() as usize);
                members.drain(..surplus);
            }
        }
        Ok(Change::Owned(RawBson::Array(raw::array_of(members))))
    }
}

impl Operator for Push {
    fn report(&self, existing: RawBsonRef<'_>, _target: &Target<'_>) -> Report {
        let length = existing.as_array().map_or(0, |it| raw::members(it).count());
        let total = (length + self.values.len()) as u64;
        let is_sliced = self.slice.is_some_and(|kept| kept.unsigned_abs() < total);
        let is_at_end = self.position.is_none_or(|at| at > length as i64);
        if self.sort.is_some() && total > 0 || is_sliced {
            Report::Always
        } else if length > 0 && is_at_end {
            Report::Appended
        } else {
            Report::IfChanged
        }
    }

    fn update<'a>(
        &'a self,
        existing: RawBsonRef<'a>,
        target: &Target<'a>,
    ) -> Result<Change<'a>, DocumentError> {
        let array = require_array(existing, || {
            DocumentError::bad_value(format!(
                "The field '{}' must be an array but is of type {} in document {}",
                target.dotted_path(),
                type_of(existing),
                shown_id(target.document)
            ))
        })?;
        self.apply(raw::members(array).collect())
    }

    fn create<'a>(&'a self, _target: &Target<'a>) -> Result<Change<'a>, DocumentError> {
        self.apply(Vec::new())
    }
}
