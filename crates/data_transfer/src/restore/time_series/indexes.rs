//! Converts an index on MongoDB's buckets, as its oplog shows it, to the index on the measurements.

use bson::Document;

/// Rewrites an index specification in place.
pub(super) fn convert(index: &mut Document, meta_field: &str) {
    // MongoDB records the user's specification unless the key alone determines it.
    if let Ok(original) = index.get_document("originalSpec") {
        *index = original.clone();
        return;
    }
    let Ok(key) = index.get_document_mut("key") else {
        return;
    };
    for (path, direction) in std::mem::take(key) {
        // The minimum and the maximum of a field have the same direction, and become one key.
        let mut bounds = ["control.min.", "control.max."].into_iter();
        let field = bounds.find_map(|it| path.strip_prefix(it));
        match path.strip_prefix("meta") {
            Some(rest) => key.insert(format!("{meta_field}{rest}"), direction),
            None => key.insert(field.unwrap_or(&path), direction),
        };
    }
}

/// Gives the index that `create` adds the collation of its series. On this server, unlike in
/// MongoDB, it inherits that collation, and another one would conflict with it.
pub(super) fn match_default_index(index: &mut Document, options: &Document) {
    if let Ok(series) = options.get_document("timeseries")
        && let (Ok(meta), Ok(time)) = (series.get_str("metaField"), series.get_str("timeField"))
        && let Some(collation) = options.get("collation")
        && index
            .get_str("name")
            .is_ok_and(|it| it == format!("{meta}_1_{time}_1"))
        && !index.contains_key("collation")
    {
        index.insert("collation", collation);
    }
}
