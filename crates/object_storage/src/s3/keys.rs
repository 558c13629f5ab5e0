//! Access keys that follow their file, so that a rotation needs no restart.
//!
//! The last keys stay in use while the file is missing or incomplete. They also stay if it names
//! another endpoint, whose keys must not be sent to this one.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;
use reqwest::Url;

use crate::settings::{Credentials, Settings};

/// How often a store in use reads its settings, so that it drops old keys before they are revoked.
const RELOAD_PERIOD: Duration = Duration::from_secs(10);

/// Resolves the settings again.
pub(crate) type Reload = Box<dyn Fn() -> Option<Settings> + Send + Sync>;

pub(super) struct Keys {
    reload: Reload,
    endpoint: Option<Url>,
    /// The keys, and when the settings were last read.
    state: Mutex<(Arc<AwsCredential>, Instant)>,
}

impl Keys {
    /// `None` for a role, whose credentials the client renews by itself.
    pub(super) fn new(settings: &Settings, reload: Reload) -> Option<Arc<Keys>> {
        Some(Arc::new(Keys {
            reload,
            endpoint: settings.endpoint.clone(),
            state: Mutex::new((access_keys(settings)?, Instant::now())),
        }))
    }

    /// The keys for the next request.
    pub(super) fn current(&self) -> Arc<AwsCredential> {
        let (keys, read_at) = self.state.lock().clone();
        if read_at.elapsed() < RELOAD_PERIOD {
            keys
        } else {
            self.reload()
        }
    }

    pub(super) fn reload(&self) -> Arc<AwsCredential> {
        let mut state = self.state.lock();
        let settings = (self.reload)().filter(|it| it.endpoint == self.endpoint);
        let keys = settings
            .as_ref()
            .and_then(access_keys)
            .unwrap_or_else(|| state.0.clone());
        *state = (keys.clone(), Instant::now());
        keys
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Keys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        Ok(self.state.lock().0.clone())
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}

fn access_keys(settings: &Settings) -> Option<Arc<AwsCredential>> {
    let Credentials::Static {
        key_id,
        secret,
        token,
    } = &settings.credentials
    else {
        return None;
    };
    Some(Arc::new(AwsCredential {
        key_id: key_id.clone(),
        secret_key: secret.clone(),
        token: token.clone(),
    }))
}
