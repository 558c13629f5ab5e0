//! Separates a server's own collections from those that an application keeps beside them. Tools
//! leave out the former without comment, and must name the latter if they skip them.

/// The databases that a full dump and a migration leave out.
pub const SERVER_DATABASES: [&str; 2] = ["config", "local"];

/// Whether the server maintains the collection for itself. An unknown name counts as an
/// application's, and so does `config.settings`, which holds an operator's choices.
pub fn is_server_state(database: &str, collection: &str) -> bool {
    match (database, collection) {
        ("local", "oplog.rs" | "startup_log")
        | (
            "config",
            "analyzeShardKeySplitPoints"
            | "external_validation_keys"
            | "image_collection"
            | "queryShapeRepresentativeQueries"
            | "sampledQueries"
            | "sampledQueriesDiff"
            | "tenantMigrationDonors"
            | "tenantMigrationRecipients"
            | "transactions",
        ) => true,
        ("local", name) if name.starts_with("replset.") => true,
        (_, name) => name.starts_with("system.") && name != state_machine::SCRIPTS_COLLECTION,
    }
}

/// Whether a database with these collections holds the metadata of a sharded cluster. Its
/// collections vary too much between versions to be listed.
pub fn has_sharding_metadata<'a>(database: &str, mut names: impl Iterator<Item = &'a str>) -> bool {
    database == "config" && names.any(|name| name == "shards")
}
