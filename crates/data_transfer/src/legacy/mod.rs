//! Converts index specifications and collection options of old MongoDB versions, and of servers
//! that imitate MongoDB, to the form that current servers accept.
//!
//! MongoDB before 3.4 stored whatever a client sent, and upgrades keep those definitions. Each
//! conversion preserves what the old server did with the value, and has a notice unless it only
//! changes a spelling. Uniqueness is always preserved. A definition that has no equivalent is left
//! as it is, so that validation reports it.

use bson::{Bson, Document};
use state_machine::catalog::is_known_option;

#[cfg(test)]
mod tests;

const INDEX_FLAGS: [&str; 4] = ["background", "hidden", "sparse", "unique"];
/// Collection options of removed features, and arguments that old drivers sent along.
const OBSOLETE_OPTIONS: &str = "$nExtents autoIndex create flags fsync j noPadding \
    recordPreImages safe strict usePowerOf2Sizes w writeConcern wtimeout";
const EXPIRY: &str = "expireAfterSeconds";
const SPHERE_VERSION: &str = "2dsphereIndexVersion";
const ENGINE: &str = "storageEngine";

/// The result of a conversion.
#[derive(Clone, Debug, PartialEq)]
pub struct Converted<T> {
    /// The current form.
    pub current: T,
    /// One sentence for each change, without the collection's name.
    pub notices: Vec<String>,
}

/// Converts a row of `listIndexes`. The result is `None` for a geoHaystack index that is not unique,
/// which no query can use.
pub fn convert_index(index: &Document) -> Converted<Option<Document>> {
    let mut changes = Vec::new();
    let mut current = Document::new();
    for (option, value) in index {
        if let Some(value) = index_option(option, value, &mut changes) {
            current.insert(option, value);
        }
    }
    convert_expiry(&mut current, &mut changes);
    remove_other_engines(&mut current, &mut changes);
    if !has_kind(index, "text")
        && let Some(weights) = current.remove("weights")
    {
        changes.push(removal("weights", &weights));
    }
    if is_unversioned_sphere(index) {
        current.insert(SPHERE_VERSION, 1);
    }
    let is_omitted =
        has_kind(index, "geoHaystack") && current.get_bool("unique").ok() != Some(true);
    if is_omitted {
        changes = vec![
            "is omitted: only the removed command geoSearch used geoHaystack indexes; create a 2d \
             index for $geoNear or $geoWithin"
                .to_owned(),
        ];
    }
    let name = index.get_str("name").unwrap_or_default();
    let notices = changes.iter().map(|it| format!("the index {name} {it}"));
    Converted {
        notices: notices.collect(),
        current: (!is_omitted).then_some(current),
    }
}

/// Converts the `options` of a row of `listCollections`.
pub fn convert_options(options: &Document) -> Converted<Document> {
    let is_capped = options.get("capped").is_some_and(is_true);
    let mut changes = Vec::new();
    let mut current = Document::new();
    for (option, value) in options {
        match option.as_str() {
            "autoIndexId" if is_true(value) => {}
            "autoIndexId" => changes.push(
                "gets an _id index despite autoIndexId: false, so each document needs a unique _id"
                    .to_owned(),
            ),
            "capped" if is_capped => drop(current.insert(option, true)),
            "capped" => {}
            // `$out` marks the collection that it fills, and renames or drops it afterwards.
            "temp" => {}
            // Without `capped`, `size` only preallocated space.
            "size" | "max" if !is_capped => changes.push(removal(option, value)),
            "validationLevel" | "validationAction" if value.as_str() == Some("") => {}
            _ if is_null(value) => {}
            _ if is_among(OBSOLETE_OPTIONS, option) => changes.push(removal(option, value)),
            _ => drop(current.insert(option, value)),
        }
    }
    remove_other_engines(&mut current, &mut changes);
    if let Ok(defaults) = current.get_document_mut("indexOptionDefaults") {
        remove_other_engines(defaults, &mut changes);
    }
    let notices = changes.iter().map(|it| format!("the collection {it}"));
    Converted {
        notices: notices.collect(),
        current,
    }
}

/// Whether an index may reject documents after its conversion that it accepted before. For example,
/// text index version 1 ignored unknown languages.
pub(crate) fn may_become_stricter(index: &Document) -> bool {
    let version = |option: &str| index.get(option).and_then(number);
    version("textIndexVersion") == Some(1.0)
        || version(SPHERE_VERSION) == Some(4.0)
        || is_unversioned_sphere(index)
}

/// Whether an index is of a type whose conversion [`may_become_stricter`].
pub(crate) fn is_text_or_sphere(index: &Document) -> bool {
    has_kind(index, "text") || has_kind(index, "2dsphere")
}

/// Whether this is the `_id` index or the clustered index, which `create` makes.
pub(crate) fn is_id_index(index: &Document) -> bool {
    let mut key = index.get_document("key").into_iter().flatten();
    (index.get_str("name").ok() == Some("_id_") || index.contains_key("clustered"))
        && key.all(|(path, kind)| path == "_id" && kind.as_str() != Some("hashed"))
}

/// Whether an index, or a change of one, has a lifetime that current servers cannot store.
pub(crate) fn has_lifetime_out_of_range(index: &Document) -> bool {
    let seconds = index.get(EXPIRY).and_then(number);
    seconds.is_some_and(|it| !(0.0..=f64::from(i32::MAX)).contains(&it.trunc()))
}

/// Whether two converted indexes differ only in their names and spelling.
pub(crate) fn is_same_index(left: &Document, right: &Document) -> bool {
    let essence = |index: &Document| {
        let key = index.get_document("key").into_iter().flatten();
        let key = key.map(|(path, kind)| {
            (
                path.clone(),
                number(kind).map_or(kind.clone(), Bson::Double),
            )
        });
        let options = index.clone().into_iter().filter(|(option, value)| {
            !is_among("background key name", option) && value.as_bool() != Some(false)
        });
        (Vec::from_iter(key), Document::from_iter(options))
    };
    essence(left) == essence(right)
}

/// The current value of one field of an index specification, or `None` if it is removed.
fn index_option(option: &str, value: &Bson, changes: &mut Vec<String>) -> Option<Bson> {
    match (option, value) {
        ("ns", _) => None,
        ("clustered", _) if !is_true(value) => None,
        ("v", _) => {
            if number(value) != Some(2.0) {
                changes.push(format!("is converted from index version {value}"));
            }
            None
        }
        ("key", Bson::Document(key)) => Some(converted_key(key, changes).into()),
        ("textIndexVersion", _) if number(value) == Some(1.0) => {
            changes.push(
                "is converted from text index version 1 to 3, which also ignores diacritics"
                    .to_owned(),
            );
            Some(Bson::Int32(3))
        }
        // The server converts this version itself.
        (SPHERE_VERSION, _) if number(value) == Some(4.0) => {
            changes.push(
                "becomes 2dsphere version 3, which reads a GeoJSON object whose first field is a \
                 number as a legacy point; put \"type\" first in such objects"
                    .to_owned(),
            );
            Some(value.clone())
        }
        _ if is_null(value) || !is_current_option(option) => {
            changes.push(removal(option, value));
            None
        }
        _ if INDEX_FLAGS.contains(&option) => {
            let flag = is_true(value);
            if value.as_bool().is_none() && number(value).is_none() {
                changes.push(format!("has {option}: {value}, which becomes {flag}"));
            }
            Some(flag.into())
        }
        _ => Some(value.clone()),
    }
}

/// `perSeries` is this server's own option. Servers still accept the other two, but ignore them.
fn is_current_option(option: &str) -> bool {
    option == "perSeries" || (is_known_option(option) && !is_among("bucketSize dropDups", option))
}

/// Old servers sorted a field in ascending order unless its value was a negative number. A string
/// that does not spell a direction may be the name of an index type, so it is kept.
fn converted_key(key: &Document, changes: &mut Vec<String>) -> Document {
    const DIRECTIONS: &str = "asc ascending desc descending false true";
    let mut key = key.clone();
    for (path, kind) in key.iter_mut() {
        let is_legacy = match &*kind {
            Bson::String(name) => {
                name.is_empty()
                    || name.parse::<f64>().is_ok()
                    || is_among(DIRECTIONS, &name.to_lowercase())
            }
            other => number(other).is_none_or(|number| number == 0.0 || number.is_nan()),
        };
        if is_legacy {
            changes.push(format!("has the key {path}: {kind}, which becomes 1"));
            *kind = Bson::Int32(1);
        }
    }
    key
}

/// An invalid lifetime is removed, because even the longest valid one (68 years) could delete
/// documents that the source kept.
fn convert_expiry(index: &mut Document, changes: &mut Vec<String>) {
    let Some(value) = index.get(EXPIRY) else {
        return;
    };
    let is_compound = index.get_document("key").is_ok_and(|key| key.len() > 1);
    if is_compound || number(value).is_none() {
        changes.push(removal(EXPIRY, value));
    } else if has_lifetime_out_of_range(index) {
        changes.push(format!(
            "has {EXPIRY}: {value}, which is out of range and is removed, so no document expires"
        ));
    } else {
        return;
    }
    index.remove(EXPIRY);
}

/// Removes the settings of storage engines other than WiredTiger, such as MMAPv1 and DocumentDB.
fn remove_other_engines(described: &mut Document, changes: &mut Vec<String>) {
    let Ok(engines) = described.get_document_mut(ENGINE) else {
        return;
    };
    for (engine, settings) in std::mem::take(engines) {
        if engine == "wiredTiger" {
            engines.insert(engine, settings);
        } else {
            changes.push(removal(&format!("{ENGINE}.{engine}"), &settings));
        }
    }
    if engines.is_empty() {
        described.remove(ENGINE);
    }
}

/// MongoDB 2.4 had only one version of 2dsphere indexes, and did not record it.
fn is_unversioned_sphere(index: &Document) -> bool {
    let is_old = index.get("v").and_then(number).is_some_and(|it| it < 2.0);
    is_old && has_kind(index, "2dsphere") && index.get(SPHERE_VERSION).is_none_or(is_null)
}

fn has_kind(index: &Document, kind: &str) -> bool {
    let mut key = index.get_document("key").into_iter().flatten();
    key.any(|(_, value)| value.as_str() == Some(kind))
}

fn removal(option: &str, value: &Bson) -> String {
    format!("has {option}: {value}, which has no effect and is removed")
}

fn is_among(names: &str, name: &str) -> bool {
    names.split(' ').any(|it| it == name)
}

fn is_null(value: &Bson) -> bool {
    matches!(value, Bson::Null | Bson::Undefined)
}

/// How old servers read a flag. Every string is true, even `"false"`.
fn is_true(value: &Bson) -> bool {
    !is_null(value) && value.as_bool() != Some(false) && number(value) != Some(0.0)
}

fn number(value: &Bson) -> Option<f64> {
    match value {
        Bson::Int32(number) => Some(f64::from(*number)),
        Bson::Int64(number) => Some(*number as f64),
        Bson::Double(number) => Some(*number),
        Bson::Decimal128(number) => number.to_string().parse().ok(),
        _ => None,
    }
}
