//! Parses the flag values for which MongoDB's tools accept a word or an object in the shell's syntax.

use std::io::Read;

use bson::{Bson, Document, RawDocumentBuf, doc};
use client::{ReadMode, ReadPreference};

use crate::import::{Json, ShellSyntax};

/// An object whose names need no quotes.
pub(crate) fn shell_object(text: &str) -> Result<Document, String> {
    let mut json = String::new();
    let read = ShellSyntax::new(text.as_bytes()).read_to_string(&mut json);
    read.map_err(|error| error.to_string())?;
    match serde_json::from_str::<Json>(&json) {
        Ok(Json(Bson::Document(document))) => Ok(document),
        Ok(_) => Err("expected an object such as {\"a\": 1}".to_owned()),
        Err(error) => Err(format!("not valid JSON: {error}")),
    }
}

/// `secondary`, or `{mode: "secondary", tagSets: [{zone: "a"}], maxStalenessSeconds: 120}`.
pub(crate) fn read_preference(text: &str) -> Result<ReadPreference, String> {
    if !text.trim_start().starts_with('{') {
        return text.parse().map(ReadPreference::new);
    }
    let given = shell_object(text)?;
    let mut preference = ReadPreference::new(given.get_str("mode").unwrap_or_default().parse()?);
    let tag_set = |set: &Bson| {
        let tags = set.as_document()?.iter();
        tags.map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
            .collect()
    };
    for (name, value) in &given {
        match (name.as_str(), value) {
            ("mode", _) => {}
            _ if preference.mode == ReadMode::Primary => {
                return Err(format!("{name} does not apply to the mode primary"));
            }
            ("tagSets", Bson::Array(sets)) => {
                let sets: Option<_> = sets.iter().map(tag_set).collect();
                preference.tag_sets = sets.ok_or("a tag set must be an object of strings")?;
            }
            ("maxStalenessSeconds", Bson::Int32(seconds)) => {
                preference.staleness_seconds_max = u32::try_from(*seconds).ok();
            }
            _ => return Err(format!("unknown or invalid field {name}")),
        }
    }
    Ok(preference)
}

/// `majority`, `3`, or `{w: 3, wtimeout: 500}`.
pub(crate) fn write_concern(text: &str) -> Result<RawDocumentBuf, String> {
    let mut concern = match text.parse::<i32>() {
        Ok(count) => doc! { "w": count },
        Err(_) if text.trim_start().starts_with('{') => shell_object(text)?,
        Err(_) => doc! { "w": text },
    };
    // MongoDB's tools ignore this field, which the server would reject together with `j`.
    concern.remove("fsync");
    // Retries and the count of rejected documents need acknowledgements.
    if concern.get("w") == Some(&Bson::Int32(0)) {
        concern.insert("w", 1);
    }
    RawDocumentBuf::try_from(&concern).map_err(|error| error.to_string())
}
