//! `--convertLegacyIndexes` and `--fixDottedHashIndex`, which rewrite index definitions that only
//! old versions of MongoDB accepted.

use bson::{Bson, Document};

use super::options::RestoreOptions;

/// The fields of a current index definition.
const FIELDS: &str = "2dsphereIndexVersion background bits bucketSize clustered \
    coarsestIndexedLevel collation default_language expireAfterSeconds finestIndexedLevel hidden \
    key language_override max min name ns partialFilterExpression prepareUnique sparse \
    storageEngine textIndexVersion unique v weights wildcardProjection";

/// The definition as the flags require it.
pub(super) fn converted(index: &Document, args: &RestoreOptions) -> Document {
    let is_kept =
        |name: &str| !args.convert_legacy_indexes || FIELDS.split(' ').any(|it| it == name);
    let mut index: Document = index
        .clone()
        .into_iter()
        .filter(|it| is_kept(&it.0))
        .collect();
    for (path, kind) in index
        .get_document_mut("key")
        .into_iter()
        .flat_map(Document::iter_mut)
    {
        let is_legacy = match &*kind {
            Bson::Int32(number) => *number == 0,
            Bson::Int64(number) => *number == 0,
            Bson::Double(number) => *number == 0.0,
            Bson::Decimal128(number) => number.to_string().parse() == Ok(0.0),
            Bson::String(name) => name.is_empty(),
            _ => true,
        };
        let is_dotted_hash = path.contains('.') && kind.as_str() == Some("hashed");
        if args.convert_legacy_indexes && is_legacy || args.fix_dotted_hash_index && is_dotted_hash
        {
            *kind = Bson::Int32(1);
        }
    }
    index
}
