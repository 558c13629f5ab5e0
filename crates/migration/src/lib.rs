//! Live migration from a MongoDB deployment.
#![forbid(unsafe_code)]
