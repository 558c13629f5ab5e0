//! Records the inputs of a stage other than its rows, while the stage is parsed.
//! Only `explain` and the analysis of sub-pipelines turn this on.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use super::Context;

/// The variables, operators and metadata that some stages use, including their sub-pipelines.
#[derive(Debug, Clone, Default)]
pub(crate) struct Uses {
    /// The variables of the context. Those that an expression binds itself are not listed.
    pub variables: BTreeSet<String>,
    /// Set if a part was not parsed, and so may use any variable.
    pub is_incomplete: bool,
    /// Whether an operator's choice among equal values, or its speed, depends on which of its
    /// operands are constant.
    pub needs_constants: bool,
    /// Whether `$meta` or `$$SEARCH_META` is read.
    pub reads_metadata: bool,
    /// Whether an expression draws random numbers.
    pub is_random: bool,
}

#[derive(Debug, Default)]
pub(super) struct Recorder(Mutex<Uses>);

impl Uses {
    /// Whether one of the variables `names` may be used.
    pub fn has_any(&self, names: &[&str]) -> bool {
        let is_used = |name: &&str| self.is_incomplete || self.variables.contains(*name);
        names.iter().any(is_used)
    }

    pub fn unite(&mut self, other: &Uses) {
        self.variables.extend(other.variables.iter().cloned());
        self.is_incomplete |= other.is_incomplete;
        self.needs_constants |= other.needs_constants;
        self.reads_metadata |= other.reads_metadata;
        self.is_random |= other.is_random;
    }
}

impl Recorder {
    fn uses(&self) -> MutexGuard<'_, Uses> {
        self.0.lock().expect("a panic aborts the parse")
    }
}

impl Context {
    /// Makes a pipeline keep the text and the uses of its stages, as `explain` requires. Otherwise
    /// it does not, because each level of nested joins would hold another copy of the text.
    pub fn for_analysis(mut self) -> Context {
        self.recorder.get_or_insert_default();
        self
    }

    /// See [`Context::for_analysis`].
    pub(crate) fn is_for_analysis(&self) -> bool {
        self.recorder.is_some()
    }

    /// Starts a new record, which the enclosing one does not see.
    pub(crate) fn recording_uses(mut self) -> Context {
        self.recorder = Some(Arc::default());
        self
    }

    /// Adds to the record, if there is one.
    pub(crate) fn note_use(&self, note: impl FnOnce(&mut Uses)) {
        if let Some(recorder) = &self.recorder {
            note(&mut recorder.uses());
        }
    }

    /// Whether anything that was recorded reads metadata.
    pub(crate) fn has_read_metadata(&self) -> bool {
        let recorder = self.recorder.as_ref();
        recorder.is_some_and(|it| it.uses().reads_metadata)
    }

    /// The result of `parse` and the uses that it has noted, which stay in the record too.
    pub(crate) fn with_own_uses<T>(&self, parse: impl FnOnce() -> T) -> (T, Uses) {
        let Some(recorder) = &self.recorder else {
            return (parse(), Uses::default());
        };
        let earlier = std::mem::take(&mut *recorder.uses());
        let parsed = parse();
        let mut all = recorder.uses();
        let own = std::mem::replace(&mut *all, earlier);
        all.unite(&own);
        (parsed, own)
    }
}
