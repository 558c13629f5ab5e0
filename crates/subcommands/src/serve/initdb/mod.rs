//! Initializes a new database as MongoDB's image does: creates the root user from
//! `MONGO_INITDB_ROOT_*`, then runs the scripts in the directory that the container's entry point
//! names.
//!
//! Both steps run before the server's ports open, on a node without a peer port, so no client or
//! member sees a partly initialized database. [`progress`] lets them resume after a crash. They
//! never run on a directory that has served clients, or on a member that joins a cluster.

mod credentials;
mod progress;
mod scripts;

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use node::{ExitReason, Identity, Node, Notices, Part};
use platform::OsDisk;
use server::{RootUser, RootUserError, RunningServer};

use super::listeners;
use super::options::{ServeOptions, TlsMode, Topology};
use super::process::{self, ServeError, StopSignals};
use super::settings::{Settings, SettingsError};
use credentials::CredentialsError;
use credentials::RootCredentials;
pub(crate) use credentials::{USERNAME, VARIABLES, has_root_user};
use progress::Progress;
use scripts::{Script, ScriptError};

/// The environment variable with the directory of the initialization scripts. Only the container's
/// entry point sets it.
pub(crate) const SCRIPTS_VARIABLE: &str = "CSTORE_INITDB_DIR";

/// The environment variable that `container::wrapper` sets when it removes `MONGO_INITDB_ROOT_*`,
/// so that the server can log why those variables were ignored.
pub(crate) const IGNORED_VARIABLE: &str = "CSTORE_INITDB_IGNORED";

/// The initialization to run before serving clients.
#[derive(Default)]
pub(crate) struct Initialization {
    root: Option<(RootCredentials, RootUser)>,
    scripts: Vec<Script>,
    /// Messages to write to the server log once it is open.
    remarks: Vec<String>,
}

/// A failure of the first initialization.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InitdbError {
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error("cannot create the user in {USERNAME}: {0}")]
    User(#[from] RootUserError),
    #[error(transparent)]
    Script(#[from] ScriptError),
    #[error("cannot update {}: {source}", path.display())]
    Progress { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Serve(#[from] ServeError),
}

impl Initialization {
    /// Determines the work to do from the environment and the data directory, without changing
    /// anything.
    pub(crate) fn plan(options: &ServeOptions) -> Result<Initialization, InitdbError> {
        let mut plan = Initialization::default();
        let mut credentials = None;
        if options.auth {
            credentials = RootCredentials::from_env()?;
        } else if has_root_user(|name| std::env::var(name).ok()) {
            let remark = "ignoring MONGO_INITDB_ROOT_*, because authentication is off (see --auth)";
            plan.remarks.push(remark.to_owned());
        }
        if std::env::var_os(IGNORED_VARIABLE).is_some() {
            let remark = "ignoring MONGO_INITDB_ROOT_*, because a script started mongod: they neither \
                create a user nor enable authentication. Run `docker-entrypoint.sh mongod ...` \
                instead, or create the user and pass --auth";
            plan.remarks.push(remark.to_owned());
        }
        if !is_first_start(options) {
            plan.remarks.extend(credentials.map(|_| {
                format!(
                    "no user was created: {USERNAME} applies only to the first start of a new \
                     cluster"
                )
            }));
            return Ok(plan);
        }
        if let Some(credentials) = credentials {
            let user = RootUser::new(
                &credentials.name,
                credentials.password.reveal(),
                &options.mechanisms,
            )?;
            plan.root = Some((credentials, user));
        }
        if let Some(directory) = std::env::var_os(SCRIPTS_VARIABLE) {
            plan.scripts = scripts::find(Path::new(&directory), &mut plan.remarks)?;
        }
        Ok(plan)
    }

    /// Runs the initialization. Returns `Break` if a signal interrupted it; the process must then
    /// exit.
    pub(crate) fn run(mut self, options: &ServeOptions) -> Result<ControlFlow<()>, InitdbError> {
        let data_dir = options
            .data_dir
            .as_deref()
            .ok_or(SettingsError::NoDataDir)?;
        let progress = Progress::of(data_dir);
        self.scripts
            .iter_mut()
            .for_each(|it| it.set_data_dir(data_dir));
        let has_work = self.root.is_some() || !self.scripts.is_empty();
        if has_work || !self.remarks.is_empty() {
            let settings = self.temporary_settings(options)?;
            for remark in self.remarks.drain(..) {
                settings.node.notices.say(Part::Control, remark);
            }
            if has_work {
                progress.begin()?;
                let runtime = process::runtime(&settings)?;
                let outcome = runtime.block_on(self.work(settings, &progress));
                runtime.shutdown_background();
                if outcome?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        progress.finish()?;
        Ok(ControlFlow::Continue(()))
    }

    async fn work(
        mut self,
        mut settings: Settings,
        progress: &Progress,
    ) -> Result<ControlFlow<()>, InitdbError> {
        let mut stop = StopSignals::new().map_err(ServeError::Signals)?;
        let notices = settings.node.notices.clone();
        if let Some((credentials, user)) = &self.root {
            let node = start_node(&settings)?;
            let creating = user.create(node.clone(), &settings.server, notices.clone());
            let outcome = supervise(&node, &mut stop, creating).await;
            stop_node(&node)?;
            match outcome.transpose()? {
                None => return Ok(ControlFlow::Break(())),
                Some(false) => {}
                Some(true) => {
                    let name = &credentials.name;
                    let sentence = format!("created the user {name} with the role root");
                    notices.say(Part::Access, sentence);
                }
            }
        }
        self.scripts.retain(|it| !progress.has_run(&it.name));
        if !self.scripts.is_empty() {
            let sockets = listeners::open(&mut settings).map_err(ServeError::from)?;
            let (clients, _) = sockets.for_server().map_err(ServeError::Runtime)?;
            let node = start_node(&settings)?;
            let server =
                RunningServer::start(node.clone(), settings.server, settings.log, clients, None);
            let outcome = supervise(&node, &mut stop, self.run_scripts(progress, &notices)).await;
            server.stop().await;
            stop_node(&node)?;
            if outcome.transpose()?.is_none() {
                return Ok(ControlFlow::Break(()));
            }
        }
        // A signal may have arrived while a node was stopping.
        tokio::select! {
            biased;
            () = stop.received() => Ok(ControlFlow::Break(())),
            () = tokio::task::yield_now() => Ok(ControlFlow::Continue(())),
        }
    }

    async fn run_scripts(
        &mut self,
        progress: &Progress,
        notices: &Notices,
    ) -> Result<(), InitdbError> {
        let credentials = self.root.as_ref().map(|(credentials, _)| credentials);
        for script in &mut self.scripts {
            script.run(credentials, notices).await?;
            progress.record(&script.name)?;
        }
        Ok(())
    }

    /// The settings of the temporary server that the scripts connect to. It listens on loopback
    /// only, without authentication or TLS.
    fn temporary_settings(&self, options: &ServeOptions) -> Result<Settings, SettingsError> {
        let mut settings = Settings::resolve(&ServeOptions {
            listen: scripts::ADDRESS.to_owned(),
            // `rs.initiate` needs a peer address to store in the membership. The port is not
            // opened.
            peer_listen: Some("127.0.0.1:0".to_owned()),
            admin_listen: None,
            advertise: None,
            advertise_to: Vec::new(),
            join: Vec::new(),
            auth: false,
            key_file: None,
            admin_require_tls: false,
            tls_mode: TlsMode::Disabled,
            tls_certificate_key_file: None,
            tls_ca_file: None,
            log_file: None,
            // A replica set member accepts no writes before `rs.initiate`, so the root user is
            // created on a standalone. Without a root user, `--replSet` is kept, as in MongoDB's
            // image, so that a script can initiate the set.
            topology: match options.topology {
                Topology::ReplicaSet if self.root.is_some() => Topology::Standalone,
                topology => topology,
            },
            ..options.clone()
        })?;
        settings.node.peer_listen.clear();
        settings.admin_listen = None;
        Ok(settings)
    }
}

/// Marks the initialization as pending in a directory that `cstore init` is about to bootstrap, so
/// that the server's first start still runs it.
pub(super) fn defer(mut options: ServeOptions) -> Result<(), InitdbError> {
    options.join.clear();
    match &options.data_dir {
        Some(data_dir) if is_first_start(&options) => Progress::of(data_dir).begin(),
        _ => Ok(()),
    }
}

/// Whether this start bootstraps a cluster, or is the first since the bootstrap. Returns false for
/// a corrupt or foreign directory, which the node then reports.
fn is_first_start(options: &ServeOptions) -> bool {
    let Some(data_dir) = &options.data_dir else {
        return false;
    };
    match Identity::read(&OsDisk, data_dir) {
        Ok(Some(identity)) => identity.founder && Progress::of(data_dir).is_pending(),
        Ok(None) => {
            let entries = std::fs::read_dir(data_dir).into_iter().flatten().flatten();
            let names: Vec<_> = entries.map(|it| it.file_name()).collect();
            let names = names.iter().map(|name| name.to_str().unwrap_or_default());
            // mongod mode accepts a directory with other files in it.
            let is_usable =
                options.topology != Topology::Automatic || !node::is_foreign(names.clone());
            let has_history =
                |name| node::tells_of_member(name) || ["engine", "restoring"].contains(&name);
            let founds = options.join.is_empty() && !options.witness;
            founds && is_usable && !names.into_iter().any(has_history)
        }
        Err(_) => false,
    }
}

/// Runs `work` once the node accepts writes. Returns `None` if a signal arrives or the node exits
/// before `work` completes.
async fn supervise<T>(
    node: &Node,
    stop: &mut StopSignals,
    work: impl Future<Output = T>,
) -> Option<T> {
    let (sender, mut is_writable) = tokio::sync::watch::channel(false);
    node.on_change(Box::new(move |status| {
        sender.send_replace(status.writable && status.settled);
    }));
    let when_writable = async {
        drop(is_writable.wait_for(|is_writable| *is_writable).await);
        work.await
    };
    tokio::select! {
        outcome = when_writable => Some(outcome),
        () = stop.received() => None,
        _ = process::wait_for_end(node.clone()) => None,
    }
}

fn start_node(settings: &Settings) -> Result<Node, ServeError> {
    process::start_node(&settings.node, settings.log_dir.as_deref())
}

fn stop_node(node: &Node) -> Result<(), ServeError> {
    match node.stop() {
        ExitReason::Stopped => Ok(()),
        reason => Err(ServeError::Ended(reason)),
    }
}
