//! A `$lookup`'s sub-pipeline that is parsed once, with its `let` variables as parameters.
//!
//! Otherwise it is parsed for each input document, with the variables as constants. That remains
//! better where constants are put to use, as for a long list in `$in` or for many candidates.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bson::raw::RawBsonRef;
use document::DocumentError;

use super::join_arguments::Arguments;
use super::sub_pipeline::SubPipeline;
use crate::context::{Context, DocumentStream, Parameters};
use crate::expression::bytes_of;

/// A parameter is copied whenever it is read, and an array is searched without a set.
const VALUE_BYTES_MAX: usize = 1 << 10;
const ARRAY_BYTES_MAX: usize = 128;
/// With more candidates, parsing costs less than computing functions of the parameters for each.
const CANDIDATES_MAX: usize = 128;

/// Runs a parsed pipeline.
pub(super) type Run = Box<dyn Fn(DocumentStream) -> DocumentStream + Send + Sync>;

/// The sub-pipeline, which is parsed at its first use; `None` if it cannot take parameters.
#[derive(Default)]
pub(super) struct PreparedPipeline(OnceLock<Option<Arc<Parsed>>>);

struct Parsed {
    run: Run,
    parameters: Arc<Parameters>,
    is_running: AtomicBool,
}

/// One run, during which the parameters keep their values.
pub(super) struct Execution(Arc<Parsed>);

impl PreparedPipeline {
    /// Begins a run with `arguments` over about `candidates` rows; `None` if the caller should parse
    /// the pipeline with constants.
    pub fn begin(
        &self,
        (stages, names): (&SubPipeline, &[&str]),
        (arguments, candidates): (&Arguments, usize),
        context: &Context,
        parse: impl FnOnce(&Context) -> Result<Run, DocumentError>,
    ) -> Option<Execution> {
        let is_small = |value: RawBsonRef<'_>| {
            bytes_of(value)
                <= value
                    .as_array()
                    .map_or(VALUE_BYTES_MAX, |_| ARRAY_BYTES_MAX)
        };
        let is_worthwhile = names.is_empty()
            || candidates <= CANDIDATES_MAX && arguments.variables().flatten().all(is_small);
        let prepare = || {
            let parameters = Arc::new(Parameters::new(
                names.iter().map(|&it| it.to_owned()).collect(),
            ));
            let context = context
                .clone()
                .with_parameters(Some(Arc::clone(&parameters)));
            // If the error does not stem from the parameters, the caller meets it again.
            let run = stages
                .takes_parameters(names)
                .then(|| parse(&context).ok())??;
            let is_running = AtomicBool::new(false);
            Some(Arc::new(Parsed {
                run,
                parameters,
                is_running,
            }))
        };
        let parsed = is_worthwhile.then(|| self.0.get_or_init(prepare).as_ref())??;
        if parsed.is_running.swap(true, Ordering::Acquire) {
            return None;
        }
        parsed.parameters.bind(arguments.owned_variables());
        Some(Execution(Arc::clone(parsed)))
    }
}

impl Execution {
    /// The output of the pipeline over `input`.
    pub fn run(self, input: DocumentStream) -> DocumentStream {
        let mut rows = (self.0.run)(input);
        let mut running = Some(self);
        Box::new(std::iter::from_fn(move || {
            let next = running.as_ref().and_then(|_| rows.next());
            running.take_if(|_| next.is_none());
            next
        }))
    }
}

impl Drop for Execution {
    fn drop(&mut self) {
        self.0.is_running.store(false, Ordering::Release);
    }
}

impl std::fmt::Debug for PreparedPipeline {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("PreparedPipeline")
    }
}
