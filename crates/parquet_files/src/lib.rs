//! Converts between BSON documents and Parquet files.
#![forbid(unsafe_code)]
