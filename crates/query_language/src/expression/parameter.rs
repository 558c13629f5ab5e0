//! A path from a variable that is a [parameter](Parameters) of its pipeline.

use std::sync::Arc;

use document::DocumentError;

use super::environment::Environment;
use super::tree::{Compute, ParameterRead, follow};
use super::value::{Computation, Value};
use crate::context::Parameters;
use crate::wanted::ReadPaths;

#[derive(Debug)]
pub(super) struct ParameterPath {
    pub parameters: Arc<Parameters>,
    pub read: ParameterRead,
}

impl Compute for ParameterPath {
    fn compute(&self, _: Environment<'_, '_>) -> Computation {
        let values = self.parameters.values();
        // A parser that evaluates its argument fails here, and so gets constants instead.
        let unbound = || DocumentError::bad_value("a parameter has no value yet");
        let value = values.get(self.read.position).ok_or_else(unbound)?.as_ref();
        let found = value.and_then(|it| follow(it.as_raw_bson_ref(), &self.read.names));
        Ok(found.map(Value::into_owned))
    }

    fn add_needs(&self, reads: &mut dyn ReadPaths) -> bool {
        reads.add_parameter();
        true
    }

    fn as_parameter(&self) -> Option<&ParameterRead> {
        Some(&self.read)
    }
}
