//! Exports a query's results as JSON, CSV or TSV, in a form that `import` reads back.
//!
//! The documents are read in batches from one snapshot. The output file gets its final name only
//! when it is complete and synced, so a failed export leaves an existing file unchanged.

mod cursor;
mod format;
mod options;
mod output;

#[cfg(test)]
mod tests;

use std::io::{self, IsTerminal};

use bson::raw::cstr;
use bson::{Document, RawDocumentBuf, doc, rawdoc};

use crate::import::Json;
use crate::progress::{TransferProgress, Unit};
use crate::{Connect, TransferError};
use cursor::Source;
use format::Writer;
pub use options::ExportOptions;
use options::Format;
pub(crate) use options::ReadPreference;
pub(crate) use output::Output;

/// Exports from `database` and returns the number of documents. `warn` receives notices.
pub fn run(
    args: &ExportOptions,
    database: &str,
    connect: Connect<'_>,
    warn: &dyn Fn(&str),
) -> Result<u64, TransferError> {
    let fields = args.field_names()?;
    if fields.is_empty() && args.format != Format::Json {
        let reason =
            "CSV and TSV output require a field list, for example --fields _id,name,address.city";
        return Err(TransferError::Failed(reason.to_owned()));
    }
    let find = find(args, &fields)?;
    let mut source = Source::open(&connect()?, args.read_preference)?;
    if args.assert_exists {
        let filter = rawdoc! { "listCollections": 1, "filter": { "name": &*args.collection }, "nameOnly": true };
        if source.find(database, filter)?.is_empty() {
            let place = format!("{database}.{}", args.collection);
            return Err(TransferError::Failed(format!(
                "collection {place} does not exist"
            )));
        }
    }
    let is_filtered = find.get("filter").ok().flatten().is_some();
    let total = match (is_filtered, args.limit) {
        (_, Some(limit)) => Some(u64::from(limit)),
        (false, None) => source.count(database, &args.collection),
        (true, None) => None,
    };
    let mut batch = source.find(database, find)?;
    let mut output = Output::create(args.out.as_deref())?;
    // Documents and a bar on one terminal would be hard to read.
    let is_hidden = args.quiet || (output.is_standard() && io::stdout().is_terminal());
    let progress = TransferProgress::of(Unit::Pieces, total, is_hidden);
    progress.say("documents");
    let mut writer = Writer::new(args, fields);
    let mut count = 0_u64;
    writer.begin(&mut output).map_err(TransferError::Output)?;
    while !batch.is_empty() {
        for raw in &batch {
            let document = Document::try_from(raw).map_err(|error| {
                TransferError::Failed(format!("document {} is not valid BSON: {error}", count + 1))
            })?;
            writer
                .write(document, &mut output)
                .map_err(TransferError::Output)?;
            count += 1;
        }
        progress.at_least(count);
        batch = source.more(database, &args.collection)?;
    }
    progress.finish();
    writer.end(&mut output).map_err(TransferError::Output)?;
    output.finish()?;
    if let escaped @ 1.. = writer.escaped_formulas() {
        warn(&format!(
            "cells that a spreadsheet would evaluate as formulas start with an apostrophe \
             ({escaped} in all); cstore import removes it, and --raw-formulas omits it"
        ));
    }
    Ok(count)
}

/// Builds the `find` command.
fn find(args: &ExportOptions, fields: &[String]) -> Result<RawDocumentBuf, TransferError> {
    let mut command = rawdoc! { "find": &*args.collection };
    let query = match &args.query_file {
        Some(path) => {
            let text = crate::read_text(path)?;
            Some(object(&text, "--query-file")?)
        }
        None => args
            .query
            .as_deref()
            .map(|text| object(text, "--query"))
            .transpose()?,
    };
    if let Some(query) = query {
        command.append(cstr!("filter"), query);
    }
    if let Some(sort) = &args.sort {
        command.append(cstr!("sort"), object(sort, "--sort")?);
    }
    if !fields.is_empty() {
        command.append(
            cstr!("projection"),
            raw(&projection(fields, args.format), "--fields")?,
        );
    }
    for (name, given) in [(cstr!("skip"), args.skip), (cstr!("limit"), args.limit)] {
        if let Some(given) = given {
            command.append(name, i64::from(given));
        }
    }
    if args.force_table_scan {
        command.append(cstr!("hint"), rawdoc! { "$natural": 1 });
    }
    Ok(command)
}

/// The projection for the selected fields.
fn projection(fields: &[String], format: Format) -> Document {
    // A projection cannot select an array index, so CSV and TSV fetch the whole top-level field.
    let sent = |field: &String| match format {
        Format::Json => field.clone(),
        Format::Csv | Format::Tsv => field.split('.').next().unwrap_or(field).to_owned(),
    };
    let sent: Vec<String> = fields.iter().map(sent).collect();
    let mut projection = Document::new();
    for field in &sent {
        // Projecting both a field and its ancestor would be a path collision.
        let inside = |outer: &String| {
            field
                .strip_prefix(outer)
                .is_some_and(|rest| rest.starts_with('.'))
        };
        if !sent.iter().any(inside) {
            projection.insert(field, 1);
        }
    }
    if format != Format::Json && !projection.contains_key("_id") {
        projection.extend(doc! { "_id": 0 });
    }
    projection
}

/// Parses an Extended JSON object. `flag` names it in errors.
pub(crate) fn object(text: &str, flag: &str) -> Result<RawDocumentBuf, TransferError> {
    match serde_json::from_str::<Json>(text) {
        Ok(Json(bson::Bson::Document(document))) => raw(&document, flag),
        Ok(_) => Err(TransferError::Failed(format!(
            "{flag}: expected an object such as {{\"a\": 1}}"
        ))),
        Err(error) => Err(TransferError::Failed(format!(
            "{flag}: not valid JSON (field names must be quoted): {error}"
        ))),
    }
}

fn raw(document: &Document, flag: &str) -> Result<RawDocumentBuf, TransferError> {
    RawDocumentBuf::try_from(document)
        .map_err(|error| TransferError::Failed(format!("{flag}: {error}")))
}
