//! The join logic shared by `$lookup` and `$graphLookup`. Each input document gets an array field
//! with its matches. If an `$unwind` of that array follows, the matches are streamed instead.

use std::fmt::Debug;
use std::sync::Arc;

use bson::RawArrayBuf;
use bson::raw::{RawBsonRef, RawDocument};
use document::DocumentError;
use document::path::{Path, split_first};

use crate::aggregation::consumer::Consumer;
use crate::aggregation::nested_field::with_field;
use crate::aggregation::stage::{RunStage, Stage, flat_map, map};
use crate::aggregation::unwinding::Unwinding;
use crate::context::DocumentStream;
use crate::wanted::{ReadPaths, Wanted};

/// Finds the documents that are joined to an input document.
pub(super) trait Matcher: Debug + Send + Sync {
    /// The matches of `document`, as a lazy stream.
    fn stream(self: Arc<Self>, document: &RawDocument) -> Result<DocumentStream, DocumentError>;

    /// All matches; fails if they exceed the stage's size limit.
    fn array(self: Arc<Self>, document: &RawDocument) -> Result<Arc<RawArrayBuf>, DocumentError>;

    /// Adds the input paths that the matches depend on to `fields`. Returns false if they may depend
    /// on any field.
    fn add_needs(&self, fields: &mut dyn ReadPaths) -> bool;

    /// As [`RunStage::with_consumer`], for the consumer of each match.
    fn with_consumer(&self, _consumer: Consumer<'_>) -> Option<Arc<dyn Matcher>> {
        None
    }

    /// As [`RunStage::filtered_pipeline`].
    fn filtered_pipeline(&self) -> Option<RawArrayBuf> {
        None
    }
}

/// A stage that stores the matches at `target`.
pub(super) fn stage(matcher: impl Matcher + 'static, target: &str) -> Stage {
    Stage::Other(Box::new(Join {
        matcher: Arc::new(matcher),
        target: Path::parse(target),
    }))
}

#[derive(Debug)]
struct Join {
    matcher: Arc<dyn Matcher>,
    target: Path,
}

impl RunStage for Join {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let (matcher, target) = (Arc::clone(&self.matcher), self.target.clone());
        map(input, move |document| {
            let found = Arc::clone(&matcher).array(&document)?;
            let found = Some(RawBsonRef::Array(&found));
            Ok(with_field(&document, &target, found))
        })
    }

    fn wants(&self, mut later: Wanted) -> Wanted {
        later.replace(self.target.components());
        let is_known = self.matcher.add_needs(&mut later);
        later.or_whole(is_known)
    }

    fn add_touched(&self, paths: &mut dyn ReadPaths) -> bool {
        paths.add_dotted(self.target.as_str());
        self.matcher.add_needs(paths)
    }

    fn with_consumer(&self, consumer: Consumer<'_>) -> Option<Stage> {
        let matcher = match consumer {
            Consumer::Reader(row) => {
                let wanted = Some(row.at(self.target.components())).filter(|it| !it.is_whole())?;
                self.matcher.with_consumer(Consumer::Reader(&wanted))
            }
            other => self.matcher.with_consumer(other),
        }?;
        let target = self.target.clone();
        Some(Stage::Other(Box::new(Join { matcher, target })))
    }

    fn filtered_pipeline(&self) -> Option<RawArrayBuf> {
        self.matcher.filtered_pipeline()
    }

    fn origin(&self, path: &str) -> Option<String> {
        let is_spared = split_first(path).0 != split_first(self.target.as_str()).0;
        is_spared.then(|| path.to_owned())
    }

    fn gives_one_for_each(&self) -> bool {
        true
    }

    fn fused_with(&self, next: &dyn RunStage) -> Option<Box<dyn RunStage>> {
        let unwinding = next.unwinding()?;
        if unwinding.path.as_str() != self.target.as_str() {
            return None;
        }
        Some(Box::new(UnwoundJoin {
            matcher: Arc::clone(&self.matcher),
            unwinding: Arc::clone(unwinding),
        }))
    }
}

#[derive(Debug, Clone)]
struct UnwoundJoin {
    matcher: Arc<dyn Matcher>,
    unwinding: Arc<Unwinding>,
}

impl RunStage for UnwoundJoin {
    fn run(&self, input: DocumentStream) -> DocumentStream {
        let UnwoundJoin { matcher, unwinding } = self.clone();
        flat_map(input, move |document| {
            let matches = Arc::clone(&matcher).stream(&document)?;
            Ok(unwinding.of_matches(&document, matches))
        })
    }

    fn is_stateless(&self) -> bool {
        true
    }
}
