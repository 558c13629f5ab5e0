//! Blocking access to objects in an S3 bucket or a directory.
#![forbid(unsafe_code)]
