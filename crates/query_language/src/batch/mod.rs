//! The building blocks of batch execution: typed vectors, their extraction from documents, and the
//! loops over them.
//!
//! The interpreter defines the results. A batch either produces exactly those, or is [`Declined`]
//! before it has had any effect, and its documents then go through the interpreter. So this code
//! reports no errors, and need not handle unusual values.

mod builder;
mod distinct;
mod extracted;
mod extraction;
mod frame;
pub(crate) mod kernels;
mod vector;

pub(crate) use distinct::Distinct;
pub use extracted::{Extracted, Replacement};
pub(crate) use extraction::{COLUMNS_MAX, Content, Descent};
pub use extraction::{ColumnPath, Extraction, Extractor};
pub(crate) use frame::{Bindings, Frame, Inputs, Rows, Source};
pub use kernels::Accepted;
pub use vector::{Declined, Vector};
