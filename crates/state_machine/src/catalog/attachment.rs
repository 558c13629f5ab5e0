//! Member-local data that readers attach to a collection or an index, such as cached plans and
//! usage counters.

use std::any::Any;
use std::sync::{Arc, OnceLock};

/// A type-erased slot for one value. It exists only in this member's memory: it is empty after a
/// restart, never replicated, and dropped with the last version of its catalog entry.
///
/// All versions of a catalog entry share the slot, unless a change resets it, as an index change
/// does for `CollectionEntry::attached`. A catalog that is reloaded as of an earlier log index has
/// its own slots.
#[derive(Debug, Clone, Default)]
pub struct Attachment(Arc<OnceLock<Box<dyn Any + Send + Sync>>>);

impl Attachment {
    /// The attached value, initialized with its default. Panics if the slot holds another type.
    pub fn get<T: Default + Send + Sync + 'static>(&self) -> &T {
        let value = self.0.get_or_init(|| Box::new(T::default()));
        value.downcast_ref().expect("a place has one reader")
    }
}
