//! Validates the options that define a collection or a view.

pub mod capped_options;
pub mod collation;
pub mod collection_options;
pub mod create;
pub mod recent_syntax;
pub mod storage_options;
pub mod time_series_options;
pub mod view_definition;
