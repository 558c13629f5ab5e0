//! Variables whose values change between the runs of a pipeline that is parsed once.

use std::sync::{Mutex, MutexGuard};

use bson::RawBson;

/// The `let` variables of a `$lookup`. Its sub-pipeline must not be running when they are bound.
#[derive(Debug)]
pub(crate) struct Parameters {
    pub names: Vec<String>,
    /// Empty until the first run; `None` is a missing value.
    values: Mutex<Vec<Option<RawBson>>>,
}

impl Parameters {
    pub fn new(names: Vec<String>) -> Parameters {
        let values = Mutex::default();
        Parameters { names, values }
    }

    /// Sets the values for the next run, in the order of the names.
    pub fn bind(&self, values: impl Iterator<Item = Option<RawBson>>) {
        let mut bound = self.values();
        bound.clear();
        bound.extend(values);
    }

    pub fn values(&self) -> MutexGuard<'_, Vec<Option<RawBson>>> {
        self.values.lock().expect("a panic ends the pipeline")
    }
}
