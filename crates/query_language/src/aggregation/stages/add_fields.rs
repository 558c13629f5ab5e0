//! `$addFields` and its alias `$set`.

use std::sync::Arc;

use bson::raw::{RawBsonRef, RawDocument, RawDocumentBuf};
use document::raw::{self, DocumentWriter};
use document::{DocumentError, display, work};

use crate::aggregation::batch_stage::BatchStage;
use crate::aggregation::consumer::Consumer;
use crate::aggregation::needs::Needs;
use crate::aggregation::preselection::Preselection;
use crate::aggregation::stage::{RunStage, Stage, map};
use crate::assignments::Assignments;
use crate::context::{Context, DocumentStream};
use crate::expression::{Expression, Value};
use crate::field_path::check_path;
use crate::wanted::{ReadPaths, Wanted};

#[derive(Debug)]
struct AddFields {
    fields: Arc<Assignments<Expression>>,
    preselected: Option<Arc<Preselected>>,
}

/// The state for writing only the rows that pass a preselection.
#[derive(Debug)]
struct Preselected {
    preselection: Preselection,
    /// Assigns to each computed field the value of the same name.
    names: Assignments<String>,
}

pub(super) fn parse(argument: RawBsonRef<'_>, context: &Context) -> Result<Stage, DocumentError> {
    parse_named(argument, "$addFields", context)
}

pub(super) fn parse_set(
    argument: RawBsonRef<'_>,
    context: &Context,
) -> Result<Stage, DocumentError> {
    parse_named(argument, "$set", context)
}

fn parse_named(
    argument: RawBsonRef<'_>,
    stage: &str,
    context: &Context,
) -> Result<Stage, DocumentError> {
    let RawBsonRef::Document(specification) = argument else {
        return Err(DocumentError::location(
            40272,
            format!(
                "{stage} specification stage must be an object, got {}",
                display::type_name(argument.element_type())
            ),
        ));
    };
    let mut fields = Assignments::new();
    let inserted = insert_all(specification, "", &mut fields, context);
    inserted.map_err(|error| {
        let message = format!("Invalid {stage} :: caused by :: {}", error.message);
        DocumentError::new(error.kind, message)
    })?;
    Ok(Stage::Other(Box::new(AddFields {
        fields: Arc::new(fields),
        preselected: None,
    })))
}

/// A nested object that is not an expression adds fields to the subdocument at its path.
fn insert_all(
    specification: &RawDocument,
    prefix: &str,
    fields: &mut Assignments<Expression>,
    context: &Context,
) -> Result<(), DocumentError> {
    for field in raw::elements(specification) {
        let path = match prefix {
            "" => field.name.to_owned(),
            prefix => format!("{prefix}.{}", field.name),
        };
        work::charge(path.len())?;
        check_path(&path)?;
        if let RawBsonRef::Document(nested) = field.value() {
            check_nested(nested, context)?;
        }
        if let RawBsonRef::Document(nested) = field.value()
            && raw::elements(nested)
                .next()
                .is_some_and(|first| !first.name.starts_with('$'))
        {
            insert_all(nested, &path, fields, context)?;
            continue;
        }
        fields.insert(&path, Expression::parse(field.value(), context)?)?;
    }
    Ok(())
}

fn check_nested(nested: &RawDocument, context: &Context) -> Result<(), DocumentError> {
    if !context.is_strict() {
        return Ok(());
    }
    let has_siblings = raw::elements(nested).nth(1).is_some();
    for name in raw::elements(nested).map(|field| field.name) {
        if name.contains('.') {
            let message = format!("cannot use dotted field name '{name}' in a sub object");
            return Err(DocumentError::location(40183, message));
        }
        if has_siblings && name.starts_with('$') && !matches!(name, "$id" | "$ref" | "$db") {
            return Err(DocumentError::location(
                40181,
                format!(
                    "an expression specification must contain exactly one field, the name of the \
                     expression, but found {}",
                    display::document(nested)
                ),
            ));
        }
    }
    Ok(())
}

/// `row` with the values of `fields` for `document`.
fn assigned(
    fields: &Assignments<Expression>,
    row: &RawDocument,
    document: &RawDocument,
) -> Result<RawDocumentBuf, DocumentError> {
    let mut out = DocumentWriter::with_capacity(row.as_bytes().len() + 64);
    fields.write(row, &mut |it| it.evaluate(document), &mut out)?;
    Ok(out.finish())
}

impl Preselected {
    /// The row of `document`, unless it is rejected. Each expression is evaluated once.
    fn row(
        &self,
        fields: &Assignments<Expression>,
        document: &RawDocument,
    ) -> Result<Option<RawDocumentBuf>, DocumentError> {
        if !self.preselection.applies_to(document) {
            return assigned(fields, document, document).map(Some);
        }
        let computed = assigned(fields, &RawDocumentBuf::new(), document)?;
        if self.preselection.rejects(&computed) {
            return Ok(None);
        }
        let bytes = document.as_bytes().len() + computed.as_bytes().len();
        let mut out = DocumentWriter::with_capacity(bytes);
        let mut value = |name: &String| Ok(raw::field(&computed, name).map(Value::Borrowed));
        self.names.write(document, &mut value, &mut out)?;
        Ok(Some(out.finish()))
    }
}

impl RunStage for AddFields {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let fields = Arc::clone(&self.fields);
        let Some(preselected) = self.preselected.clone() else {
            return map(input, move |it| assigned(&fields, &it, &it));
        };
        let rows = input.map(move |document| preselected.row(&fields, &document?));
        Box::new(rows.filter_map(Result::transpose))
    }

    fn with_consumer(&self, consumer: Consumer<'_>) -> Option<Stage> {
        let Consumer::Filter(filter) = consumer else {
            return None;
        };
        let preselection = Preselection::of(filter, &self.fields)?;
        let mut names = Assignments::new();
        for (name, _) in self.fields.iter() {
            names.insert(name, name.to_owned()).ok()?;
        }
        Some(Stage::Other(Box::new(AddFields {
            fields: Arc::clone(&self.fields),
            preselected: Some(Arc::new(Preselected {
                preselection,
                names,
            })),
        })))
    }

    fn batch_stage(&self) -> Option<BatchStage<'_>> {
        Some(BatchStage::Reshape(None, Some(&self.fields)))
    }

    fn wants(&self, mut later: Wanted) -> Wanted {
        if !later.is_whole() {
            let reads = self.fields.reads(&later);
            for (path, _) in self.fields.leaves() {
                match path[..] {
                    // Looking for an old value of an unwanted field would scan the whole document.
                    [_] => later.remove(path),
                    _ => later.replace(path),
                }
            }
            later.unite(reads);
        }
        later
    }

    fn add_touched(&self, paths: &mut dyn ReadPaths) -> bool {
        self.fields.add_touched(paths)
    }

    fn needed_paths(&self, later: Needs) -> Needs {
        // An old value that is replaced decides only the field's position, and the fields of a row
        // from an index are not in document order anyway.
        let mut paths = later?;
        paths.retain(|path| self.fields.spares(path));
        let parents = self.fields.iter().map(|(name, _)| name);
        paths.extend(
            parents
                .filter(|it| self.fields.below(it).is_some())
                .map(str::to_owned),
        );
        let values = self.fields.leaves();
        let is_known = values.iter().all(|(_, value)| value.add_paths(&mut paths));
        is_known.then_some(paths)
    }

    fn needs_order(&self, later: bool) -> bool {
        later
    }

    fn origin(&self, path: &str) -> Option<String> {
        self.fields.origin(path)
    }

    fn gives_one_for_each(&self) -> bool {
        true
    }
}
