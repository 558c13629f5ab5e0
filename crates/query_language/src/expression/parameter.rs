//! A path from a variable that is a [parameter](Parameters) of its pipeline.

use std::sync::Arc;

use document::DocumentError;

use super::environment::Environment;
use super::tree::{Compute, follow};
use super::value::{Computation, Value};
use crate::context::Parameters;
use crate::wanted::ReadPaths;

#[derive(Debug)]
pub(super) struct ParameterPath {
    pub parameters: Arc<Parameters>,
    pub position: usize,
    pub names: Vec<String>,
}

impl Compute for ParameterPath {
    fn compute(&self, _: Environment<'_>) -> Computation {
        let values = self.parameters.values();
        // A parser that evaluates its argument fails here, and so gets constants instead.
        let unbound = || DocumentError::bad_value("a parameter has no value yet");
        let value = values.get(self.position).ok_or_else(unbound)?.as_ref();
        let found = value.and_then(|it| follow(it.as_raw_bson_ref(), &self.names));
        Ok(found.map(Value::into_owned))
    }

    fn add_needs(&self, _: &mut dyn ReadPaths) -> bool {
        true
    }
}
