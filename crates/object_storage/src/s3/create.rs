//! Creates an object unless it exists. Some stores reject a conditional PUT and others ignore the
//! condition, so the first call tests it on a scratch object.
//!
//! Without conditional PUT, a writer stores an *intent* beside the key, and then lists the intents.
//! Listings are strongly consistent, so of two writers at least one sees the other, withdraws, and
//! tries again later. The intent of a killed writer expires by the store's clock. Two writers can
//! therefore both succeed only if a request is delayed for most of [`INTENT_LIFETIME`].
//!
//! After a failed PUT, a patient writer starts over with a new intent. Its earlier intents still
//! exclude other writers, but not itself: a late PUT of its own stores the same content and token.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use object_store::path::Path;
use object_store::{AttributeValue, ObjectStore, ObjectStoreExt, PutMode, PutOptions, PutPayload};

use super::patience::{jitter, random};
use super::{S3Store, failure};
use crate::key::RESERVED_PREFIX;
use crate::{Error, Store};

const CONDITIONAL_ATTEMPTS_MAX: u32 = 3;
const INTENT_ATTEMPTS_MAX: u32 = 10;
const INTENT_DELAY_MIN: Duration = Duration::from_millis(100);
const INTENT_DELAY_MAX: Duration = Duration::from_secs(4);
const INTENT_LIFETIME: Duration = Duration::from_secs(120);
/// A writer starts its PUT only this soon after its intent. The PUT may take another 30 s.
const INTENT_USE_PERIOD: Duration = Duration::from_secs(20);
/// Appended to the name of an intent that cannot be changed, for an empty object that cancels it.
const WITHDRAWN_SUFFIX: &str = "-withdrawn";

/// Whether the call has created the object; `None` if it must try again.
type Attempt = object_store::Result<Option<bool>>;

struct Creation<'a> {
    store: &'a S3Store,
    path: Path,
    /// The directory of the key's intents and scratch objects, which listings omit.
    scratch: String,
    content: PutPayload,
    options: PutOptions,
    token: AttributeValue,
    own_intents: Vec<Path>,
}

pub(super) fn create(store: &S3Store, key: &str, content: Vec<u8>) -> Result<bool, Error> {
    let path = store.path("write", key)?;
    let (directory, name) = key.split_at(key.rfind('/').map_or(0, |slash| slash + 1));
    let (attributes, token) = store.attributes_with_token(content.len());
    let mut creation = Creation {
        store,
        path,
        scratch: format!("{}{directory}{RESERVED_PREFIX}-{name}/", store.prefix),
        content: content.into(),
        options: attributes.into(),
        token,
        own_intents: Vec::new(),
    };
    let cause = "other requests for the same key keep conflicting with this one";
    let outcome = creation
        .run()
        .map_err(|it| store.error("write", key, &it))?;
    outcome.ok_or_else(|| Error::failed("write", store.url(key), cause))
}

impl Creation<'_> {
    fn run(&mut self) -> Attempt {
        let mut failing_since = None;
        loop {
            match self.contend() {
                Err(error)
                    if failure::is_temporary(&error)
                        && self.store.back_off(&mut failing_since, &error) => {}
                outcome => return outcome,
            }
        }
    }

    fn contend(&mut self) -> Attempt {
        let known = &self.store.support.has_conditional_put;
        let is_conditional = known.get().copied().map_or_else(|| self.probe(), Ok)?;
        if *known.get_or_init(|| is_conditional) {
            let mut attempts = 0..CONDITIONAL_ATTEMPTS_MAX;
            return attempts
                .find_map(|_| self.put_conditionally().transpose())
                .transpose();
        }
        for attempt in 0..INTENT_ATTEMPTS_MAX {
            if let Some(is_own) = self.existing()? {
                return Ok(Some(is_own));
            }
            if let Some(is_own) = self.put_with_intent()? {
                return Ok(Some(is_own));
            }
            std::thread::sleep(jitter(
                INTENT_DELAY_MAX.min(INTENT_DELAY_MIN * (1 << attempt)),
            ));
        }
        Ok(None)
    }

    /// Whether the store rejects the second of two conditional PUTs. The object is empty, and so
    /// does not count as an intent.
    fn probe(&self) -> object_store::Result<bool> {
        let path = self.scratch_path()?;
        let put = || {
            self.store
                .put_at(&path, PutPayload::new(), PutMode::Create.into())
        };
        let first = put();
        let is_stored = first.is_ok();
        let is_supported = match first.and_then(|()| put()) {
            Ok(()) => false,
            Err(object_store::Error::AlreadyExists { .. }) => true,
            // A lock is no substitute for the condition, because it ends.
            Err(error) if is_stored && failure::may_forbid_overwrite(&error) => false,
            Err(error) if failure::is_unsupported(&error) => return Ok(false),
            Err(error) => return Err(error),
        };
        self.remove(&path).ok();
        Ok(is_supported)
    }

    fn put_conditionally(&self) -> Attempt {
        let options = PutOptions {
            mode: PutMode::Create,
            ..self.options.clone()
        };
        match self.store.put_at(&self.path, self.content.clone(), options) {
            // The object is absent if the conflict (409) was with an unfinished write or a deletion.
            Err(object_store::Error::AlreadyExists { .. }) => self.existing(),
            Err(error) if failure::is_locked(&error) => self.existing(),
            outcome => outcome.map(|()| Some(true)),
        }
    }

    fn put_with_intent(&mut self) -> Attempt {
        let (intent, started) = (self.scratch_path()?, Instant::now());
        self.own_intents.push(intent.clone());
        let outcome = match self.announce(&intent) {
            Ok(true) => match self.existing() {
                Ok(None) if started.elapsed() < INTENT_USE_PERIOD => {
                    let (s3, path) = (self.store.client.clone(), self.path.clone());
                    let (content, options) = (self.content.clone(), self.options.clone());
                    let put = async move { s3.put_opts(&path, content, options).await };
                    // A PUT that has failed may still take effect, so its intent stays.
                    self.store.runtime.spawn(put).wait()?;
                    Ok(Some(true))
                }
                existing => existing,
            },
            contended => contended.map(|_| None),
        };
        // An intent that cannot be withdrawn expires.
        self.withdraw(&intent).ok();
        outcome
    }

    /// Credentials that may not delete can still empty the intent, and a write-once bucket accepts
    /// a marker beside it. Otherwise two writers' retries would keep excluding each other.
    fn withdraw(&self, intent: &Path) -> object_store::Result<()> {
        let put_empty = |path: &Path| {
            self.store
                .put_at(path, PutPayload::new(), PutOptions::default())
        };
        self.remove(intent)
            .or_else(|_| put_empty(intent))
            .or_else(|_| put_empty(&Path::parse(format!("{intent}{WITHDRAWN_SUFFIX}"))?))
    }

    /// Stores the intent, and returns whether no other writer's is in force.
    fn announce(&self, intent: &Path) -> object_store::Result<bool> {
        self.store
            .put_at(intent, "intent".into(), PutOptions::default())?;
        let mut intents = Vec::new();
        self.store
            .list_pages(&self.scratch, Default::default(), |page| {
                intents.extend(page.objects)
            })?;
        let Some(own) = intents.iter().find(|it| it.location == *intent) else {
            return Ok(false);
        };
        let withdrawn: BTreeSet<&str> = intents
            .iter()
            .filter_map(|it| it.location.as_ref().strip_suffix(WITHDRAWN_SUFFIX))
            .collect();
        let mut others = intents
            .iter()
            .filter(|it| !withdrawn.contains(it.location.as_ref()))
            .filter(|it| !self.own_intents.contains(&it.location) && it.size > 0);
        Ok(others.all(|it| it.last_modified + INTENT_LIFETIME < own.last_modified))
    }

    /// If the object exists, whether it is this call's own, as after a lost reply. The content
    /// cannot show that, because it can be the same for two writers.
    fn existing(&self) -> Attempt {
        match self.store.head(self.path.clone()) {
            Err(error) if failure::is_missing_key(&error) => Ok(None),
            head => Ok(Some(head?.1.as_ref() == Some(&self.token))),
        }
    }

    fn scratch_path(&self) -> object_store::Result<Path> {
        Ok(Path::parse(format!("{}{:016x}", self.scratch, random()))?)
    }

    fn remove(&self, path: &Path) -> object_store::Result<()> {
        let (s3, path) = (self.store.client.clone(), path.clone());
        self.store
            .runtime
            .spawn(async move { s3.delete(&path).await })
            .wait()
    }
}
