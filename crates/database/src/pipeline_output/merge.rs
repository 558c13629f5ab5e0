//! `$merge`: matches each result with a document of the target, and builds the write for it.

use bson::raw::{CString, RawBson, RawBsonRef, RawDocument, cstr};
use bson::{RawArrayBuf, RawDocumentBuf, rawdoc};
use document::path::Path;
use document::raw::{self, DocumentWriter};
use document::{Collation, DocumentError};
use query_language::update::{Update, compare_field_names};
use query_language::{Context, check_path};
use state_machine::{CommandError, EmptyTimestamps, IndexEntry, Namespace, Snapshot};
use writes::{BulkStatement, StatementOutcome, UpdateStatement};

use super::{Effects, RowWrite, TargetErrors, checked};
use crate::{Error, Runtime, values};

const MERGE: TargetErrors = TargetErrors {
    reserved_character: 73,
    system_collection: 31319,
    oplog: 31320,
};

#[derive(Clone, Copy, PartialEq)]
enum WhenMatched {
    Replace,
    Keep,
    Merge,
    Fail,
    Pipeline,
}

#[derive(Clone, Copy, PartialEq)]
enum WhenNotMatched {
    Insert,
    Discard,
    Fail,
}

/// A parsed `$merge` stage.
pub(super) struct Merge {
    pub into: Namespace,
    /// The join fields, which together are unique in the target.
    on: Vec<String>,
    /// Whether they are unique even if they are null or missing. `check_target` finds that out.
    allows_null: bool,
    matched: WhenMatched,
    not_matched: WhenNotMatched,
    pipeline: RawArrayBuf,
    variables: RawDocumentBuf,
}

impl Merge {
    pub(super) fn parse(
        database: &str,
        value: RawBsonRef<'_>,
        context: &Context,
    ) -> Result<Merge, Error> {
        let mut merge = Merge {
            into: Namespace::new(database, ""),
            on: vec!["_id".to_owned()],
            allows_null: true,
            matched: WhenMatched::Merge,
            not_matched: WhenNotMatched::Insert,
            pipeline: RawArrayBuf::new(),
            variables: rawdoc! { "new": "$$ROOT" },
        };
        let given = match value {
            RawBsonRef::String(name) => {
                merge.into = checked(Namespace::new(database, name), MERGE)?;
                return Ok(merge);
            }
            RawBsonRef::Document(given) => given,
            other => {
                return Err(DocumentError::type_mismatch(format!(
                    "$merge requires a string or object argument, but found {}",
                    values::type_name(other)
                ))
                .into());
            }
        };
        let mut has_variables = false;
        for element in values::given(given, &["let", "whenNotMatched"]) {
            let (name, value) = element?;
            match name {
                "into" => merge.into = checked(target(database, value)?, MERGE)?,
                "on" => merge.on = fields(value)?,
                "let" => {
                    let mut variables = values::document("$merge.let", value)?.to_owned();
                    match variables.get("new")? {
                        None => variables.append(cstr!("new"), "$$ROOT"),
                        Some(RawBsonRef::String("$$ROOT")) => {}
                        Some(_) => {
                            return Err(Error::numbered(
                                51273,
                                "'let' may not define a value for the reserved 'new' variable other than '$$ROOT'",
                            ));
                        }
                    }
                    merge.variables = variables;
                    has_variables = true;
                }
                "whenMatched" => merge.when_matched(value)?,
                "whenNotMatched" => merge.not_matched = when_not_matched(value)?,
                other => return Err(values::unknown_field("$merge", other).into()),
            }
        }
        if merge.into.collection.is_empty() {
            return Err(values::missing_field("$merge", "into").into());
        }
        if has_variables && merge.matched != WhenMatched::Pipeline {
            return Err(Error::numbered(
                51199,
                "Cannot use 'let' variables with 'whenMatched' other than a pipeline",
            ));
        }
        merge.check_modes(context)?;
        Ok(merge)
    }

    pub(super) fn effects(&self) -> Effects {
        Effects {
            inserts: self.not_matched == WhenNotMatched::Insert,
            updates: self.matched != WhenMatched::Fail,
            removes: false,
        }
    }

    fn when_matched(&mut self, value: RawBsonRef<'_>) -> Result<(), Error> {
        self.matched = match value {
            RawBsonRef::Array(pipeline) => {
                self.pipeline = pipeline.to_owned();
                WhenMatched::Pipeline
            }
            RawBsonRef::String("replace") => WhenMatched::Replace,
            RawBsonRef::String("keepExisting") => WhenMatched::Keep,
            RawBsonRef::String("merge") => WhenMatched::Merge,
            RawBsonRef::String("fail") => WhenMatched::Fail,
            RawBsonRef::String(other) => return Err(unknown_mode("whenMatched", other)),
            other => return Err(wrong_type(51191, "whenMatched", "an array", other)),
        };
        Ok(())
    }

    /// Rejects unsupported combinations of modes, and invalid pipelines.
    fn check_modes(&self, context: &Context) -> Result<(), Error> {
        let nothing = matches!(
            (self.matched, self.not_matched),
            (
                WhenMatched::Keep | WhenMatched::Fail,
                WhenNotMatched::Discard | WhenNotMatched::Fail
            )
        );
        if nothing {
            return Err(Error::numbered(
                51181,
                "Combination of $merge modes 'whenMatched' and 'whenNotMatched' is not supported",
            ));
        }
        let names = raw::elements(&self.variables).map(|it| it.name);
        let context = context.clone().with_placeholders(names);
        Update::parse_in(RawBsonRef::Array(&self.pipeline), &[], &context)?;
        Ok(())
    }

    /// Checks that a unique index of the target covers the `on` fields, because otherwise a result
    /// could match several documents. `collation` is the pipeline's collation.
    pub(super) fn check_target(
        &mut self,
        snapshot: &Snapshot,
        collation: Option<&Collation>,
    ) -> Result<(), Error> {
        if snapshot.catalog().is_view_or_time_series(&self.into) {
            let namespace = self.into.clone();
            return Err(CommandError::NotOnView { namespace }.into());
        }
        if matches!(&self.on[..], [only] if only == "_id") {
            return Ok(());
        }
        let indexes = snapshot
            .collection(&self.into)
            .map(|collection| &collection.indexes[..])
            .unwrap_or_default();
        let unique = indexes.iter().filter(|it| self.is_unique_by(it, collation));
        if let Some(are_all_sparse) = unique.map(|it| it.sparse).min() {
            self.allows_null = !are_all_sparse;
            return Ok(());
        }
        Err(Error::numbered(
            51183,
            "Cannot find index to verify that join fields will be unique",
        ))
    }

    fn is_unique_by(&self, index: &IndexEntry, collation: Option<&Collation>) -> bool {
        let named = |name: &String| index.fields.iter().any(|(path, _)| path.as_str() == name);
        // A sparse index qualifies: it omits only documents that lack the fields, and every result
        // must then have them.
        index.unique
            && index.is_ready()
            && index.partial.is_none()
            && index.collation.as_ref() == collation
            && index.fields.len() == self.on.len()
            && self.on.iter().all(named)
    }

    /// Builds the write for one result.
    pub(super) fn statement(
        &self,
        row: &RawDocument,
        context: &Context,
        collation: Option<&Collation>,
        runtime: &Runtime,
    ) -> Result<RowWrite, Error> {
        let is_by_id = self.on.iter().any(|name| name == "_id");
        let document = match is_by_id {
            true => with_id(row, runtime)?,
            false => row.to_owned(),
        };
        if self.matched == WhenMatched::Fail {
            return Ok(BulkStatement::Insert(document).into());
        }
        let document = match self.matched {
            WhenMatched::Merge | WhenMatched::Keep => self.in_update_order(&document),
            _ => document,
        };
        let pipeline = match self.matched {
            WhenMatched::Pipeline => self.pipeline.clone(),
            WhenMatched::Replace => one_stage(rawdoc! { "$replaceWith": "$$new" }),
            WhenMatched::Merge => {
                one_stage(rawdoc! { "$replaceWith": { "$mergeObjects": ["$$ROOT", "$$new"] } })
            }
            WhenMatched::Keep | WhenMatched::Fail => RawArrayBuf::new(),
        };
        let statement = UpdateStatement {
            filter: self.filter(&document)?,
            update: RawBson::Array(pipeline),
            array_filters: Vec::new(),
            multi: false,
            upsert: self.not_matched == WhenNotMatched::Insert,
            hint: None,
            sort: None,
            collation: self.collation(collation),
        };
        let by_paths = self
            .update_by_paths(&document)
            .filter(|update| Update::parse_in(RawBsonRef::Document(update), &[], context).is_ok())
            .map(|update| UpdateStatement {
                update: RawBson::Document(update),
                ..statement.clone()
            });
        let by_names =
            BulkStatement::Update(statement, self.constants(&document, context, runtime)?);
        Ok(match by_paths {
            None => by_names.into(),
            // MongoDB treats dotted field names as paths, and fails if a path is invalid or cannot
            // be created. Our earlier releases accepted such results, so fall back to treating the
            // names literally.
            Some(by_paths) => RowWrite {
                statement: BulkStatement::Update(by_paths, RawDocumentBuf::new()),
                fallback: Some(by_names),
            },
        })
    }

    /// MongoDB merges and keeps with modifiers, which leave empty timestamps as they are.
    pub(super) fn empty_timestamps(&self) -> EmptyTimestamps {
        match self.matched {
            WhenMatched::Merge | WhenMatched::Keep => EmptyTimestamps::Keep,
            WhenMatched::Fail | WhenMatched::Pipeline => EmptyTimestamps::Fill,
            WhenMatched::Replace => EmptyTimestamps::FillAlways,
        }
    }

    /// Whether an equal `_id` of another type leaves the stored one as it is. MongoDB rejects such
    /// a merge, but our releases accept it.
    pub(super) fn keeps_id_type(&self) -> bool {
        self.matched == WhenMatched::Merge
    }

    /// An update that treats the result's field names as paths, if one of them contains a dot.
    fn update_by_paths(&self, document: &RawDocument) -> Option<RawDocumentBuf> {
        let modifier = match self.matched {
            WhenMatched::Merge => cstr!("$set"),
            WhenMatched::Keep => cstr!("$setOnInsert"),
            WhenMatched::Replace | WhenMatched::Fail | WhenMatched::Pipeline => return None,
        };
        raw::elements(document)
            .any(|it| it.name.contains('.'))
            .then(|| {
                let mut update = RawDocumentBuf::new();
                update.append(modifier, document);
                update
            })
    }

    /// The variables of the update pipeline for one result.
    fn constants(
        &self,
        document: &RawDocument,
        context: &Context,
        runtime: &Runtime,
    ) -> Result<RawDocumentBuf, Error> {
        let variables = context.evaluate_over(&self.variables, document)?;
        if document.get("_id")?.is_some() {
            return Ok(variables);
        }
        // The variable `new` is defined twice. An upsert inserts the first definition, which needs
        // an `_id`. The pipeline sees the last definition, which has no `_id` so that it does not
        // change that of the matched document.
        let mut constants = RawDocumentBuf::new();
        constants.append(cstr!("new"), with_id(document, runtime)?);
        for variable in &variables {
            let (name, value) = variable?;
            constants.append(name, value);
        }
        Ok(constants)
    }

    /// The result with its fields in the order in which MongoDB adds them: it upserts with `$set` or
    /// `$setOnInsert`, so the fields of `on` come first and the others are sorted.
    fn in_update_order(&self, document: &RawDocument) -> RawDocumentBuf {
        let on = &self.on;
        let rank = |name: &str| {
            let position = on
                .iter()
                .position(|path| path.split('.').next() == Some(name));
            (name != "_id", position.unwrap_or(on.len()))
        };
        let mut fields: Vec<_> = raw::elements(document)
            .map(|it| (rank(it.name), it))
            .collect();
        fields.sort_by(|(left_rank, left), (right_rank, right)| {
            left_rank
                .cmp(right_rank)
                .then_with(|| compare_field_names(left.name, right.name))
        });
        let mut ordered = DocumentWriter::with_capacity(document.as_bytes().len());
        fields.iter().for_each(|(_, field)| ordered.copy(field));
        ordered.finish()
    }

    /// The collation for matching: the pipeline's, or `None` for the target's default if the only
    /// join field is `_id`.
    fn collation(&self, collation: Option<&Collation>) -> Option<RawDocumentBuf> {
        if matches!(&self.on[..], [only] if only == "_id") {
            return None;
        }
        Some(match collation {
            Some(collation) => collation.document().to_owned(),
            None => rawdoc! { "locale": "simple" },
        })
    }

    fn filter(&self, document: &RawDocument) -> Result<RawDocumentBuf, Error> {
        let mut filter = RawDocumentBuf::new();
        for name in &self.on {
            let found = Path::parse(name)
                .get(document)
                .unwrap_or_else(|| absent_value(document, name));
            match (found, CString::try_from(name.as_str())) {
                (RawBsonRef::Array(_), _) => {
                    return Err(Error::numbered(
                        51185,
                        format!("$merge write error: 'on' field '{name}' cannot be an array"),
                    ));
                }
                (value, Ok(name))
                    if value != RawBsonRef::Undefined
                        && (self.allows_null || value != RawBsonRef::Null) =>
                {
                    let mut equal = RawDocumentBuf::new();
                    equal.append(cstr!("$eq"), value);
                    filter.append(name, equal);
                }
                _ => {
                    return Err(Error::numbered(
                        51132,
                        format!(
                            "$merge write error: 'on' field '{name}' cannot be missing, null, undefined or an array"
                        ),
                    ));
                }
            }
        }
        Ok(filter)
    }

    /// Fails if the statement failed, or matched nothing under `whenNotMatched: "fail"`.
    pub(super) fn check(&self, outcome: &StatementOutcome) -> Result<(), Error> {
        match outcome {
            StatementOutcome::Failed(error) => Err(error.clone().into()),
            StatementOutcome::Updated {
                matched: 0,
                upserted: None,
                ..
            } if self.not_matched == WhenNotMatched::Fail => Err(Error::numbered(
                13113, // MergeStageNoMatchingDocument
                "$merge could not find a matching document in the target collection for at least one document in the source collection",
            )),
            _ => Ok(()),
        }
    }
}

fn when_not_matched(value: RawBsonRef<'_>) -> Result<WhenNotMatched, Error> {
    match values::string("$merge.whenNotMatched", value)? {
        "insert" => Ok(WhenNotMatched::Insert),
        "discard" => Ok(WhenNotMatched::Discard),
        "fail" => Ok(WhenNotMatched::Fail),
        other => Err(unknown_mode("whenNotMatched", other)),
    }
}

fn unknown_mode(field: &str, mode: &str) -> Error {
    let message = format!("Enumeration value '{mode}' for field '{field}' is not a valid value.");
    DocumentError::bad_value(message).into()
}

/// The error for an option that is neither a string nor of its `other_type`.
fn wrong_type(code: i32, field: &str, other_type: &str, found: RawBsonRef<'_>) -> Error {
    let found = values::type_name(found);
    Error::numbered(
        code,
        format!(
            "$merge '{field}' field must be either a string or {other_type}, but found {found}"
        ),
    )
}

fn target(database: &str, value: RawBsonRef<'_>) -> Result<Namespace, Error> {
    let given = match value {
        RawBsonRef::String("") => {
            return Err(Error::numbered(
                5_786_800,
                "$merge 'into' field cannot be an empty string",
            ));
        }
        RawBsonRef::String(name) => return Ok(Namespace::new(database, name)),
        RawBsonRef::Document(given) => given,
        other => return Err(wrong_type(51178, "into", "an object", other)),
    };
    let mut into = Namespace::new(database, "");
    for element in values::given(given, &["db", "coll"]) {
        match element? {
            ("db", RawBsonRef::String("")) => {}
            ("db", value) => into.database = values::string("$merge.into.db", value)?.to_owned(),
            ("coll", value) => {
                into.collection = values::string("$merge.into.coll", value)?.to_owned()
            }
            (other, _) => return Err(values::unknown_field("$merge.into", other).into()),
        }
    }
    if into.collection.is_empty() {
        return Err(Error::numbered(
            5_786_801,
            "$merge 'into' field must specify a 'coll' that is not empty, null or undefined",
        ));
    }
    Ok(into)
}

fn fields(value: RawBsonRef<'_>) -> Result<Vec<String>, Error> {
    let mut names: Vec<String> = Vec::new();
    match value {
        RawBsonRef::String(name) => names.push(name.to_owned()),
        RawBsonRef::Array(listed) => {
            for name in listed {
                let RawBsonRef::String(name) = name? else {
                    return Err(Error::numbered(
                        51134,
                        "$merge 'on' array elements must be strings",
                    ));
                };
                if names.iter().any(|known| known == name) {
                    return Err(Error::numbered(
                        31465,
                        format!("Found a duplicate field in the $merge.on list: '{name}'"),
                    ));
                }
                names.push(name.to_owned());
            }
        }
        other => return Err(wrong_type(51186, "on", "an array of strings", other)),
    }
    for name in &names {
        check_path(name)?;
    }
    match names.is_empty() {
        true => Err(Error::numbered(
            51187,
            "If explicitly specifying $merge 'on', must include at least one field",
        )),
        false => Ok(names),
    }
}

/// The result with an `_id`, which is generated if it is missing.
fn with_id(row: &RawDocument, runtime: &Runtime) -> Result<RawDocumentBuf, Error> {
    if row.get("_id")?.is_some() {
        return Ok(row.to_owned());
    }
    let mut document = RawDocumentBuf::new();
    document.append(cstr!("_id"), runtime.object_id());
    for element in row {
        let (name, value) = element?;
        document.append(name, value);
    }
    Ok(document)
}

/// What stands for a join field that `document` lacks: null, or undefined if an array is in the way,
/// because the index then has other keys.
fn absent_value(document: &RawDocument, path: &str) -> RawBsonRef<'static> {
    let mut parent = document;
    for name in path.split('.') {
        match raw::field(parent, name) {
            Some(RawBsonRef::Document(inner)) => parent = inner,
            Some(RawBsonRef::Array(_)) => return RawBsonRef::Undefined,
            _ => break,
        }
    }
    RawBsonRef::Null
}

fn one_stage(stage: RawDocumentBuf) -> RawArrayBuf {
    let mut stages = RawArrayBuf::new();
    stages.push(stage);
    stages
}
