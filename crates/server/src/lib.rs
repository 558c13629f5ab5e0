//! The client and operator interfaces of a [`node::Node`]: the MongoDB wire protocol, and health
//! and metrics over HTTP.
//!
//! The caller opens the sockets and the node, provides the [`Settings`], and starts and stops a
//! [`RunningServer`]:
//!
//! ```no_run
//! # async fn example(
//! #     node: node::Node,
//! #     settings: server::Settings,
//! #     clients: server::ClientListeners,
//! #     admins: Option<tokio::net::TcpListener>,
//! # ) {
//! let log = server::ProgramLog::new(
//!     server::LogFormat::Text,
//!     server::Levels::default(),
//!     |_severity, line| eprintln!("{line}"),
//! );
//! let server = server::RunningServer::start(node, settings, log, clients, admins);
//! // … until the process is told to end; the node is stopped after this.
//! server.stop().await;
//! # }
//! ```
//!
//! This crate handles MongoDB's commands. [`requests`] parses their arguments and maps errors to
//! codes, and [`database`] implements the operations. Raft and command line parsing are also
//! outside this crate.
//!
//! Module dependencies are acyclic. From the lowest layer up, the order is `security`,
//! `command_entry`, `diagnostics`, and then `mongo_wire` and `admin_http`.
#![forbid(unsafe_code)]

mod admin_http;
mod client_listeners;
mod command_entry;
mod diagnostics;
mod horizon;
mod limits;
mod mechanisms;
mod mongo_wire;
mod mongod;
mod os_node;
mod program_log;
mod root_user;
mod running;
mod security;
mod settings;

use requests::{failure, request};

pub use admin_http::NOT_INITIATED;
pub use client_listeners::ClientListeners;
pub use horizon::{BadHorizon, Horizon};
pub use limits::mongodb_version;
pub use mechanisms::{Mechanisms, UnknownMechanism};
pub use mongod::{MongodSettings, Readiness};
pub use os_node::start_node;
pub use program_log::{
    BadLevel, Level, LevelOption, Levels, LogFile, LogFormat, ProgramLog, Rotation, RotationError,
};
pub use root_user::{RootUser, RootUserError};
pub use running::RunningServer;
pub use server_messages::{Exposure, checkup};
pub use settings::Settings;
