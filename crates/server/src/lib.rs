//! What clients and operators see of a [`node::Node`]: the MongoDB wire protocol, and health and
//! metrics over HTTP.
//!
//! A program opens the sockets and the node, says in [`Settings`] what clients are to be told, and
//! lets a [`RunningServer`] work until it stops it:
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
//! Knows of MongoDB's commands, codes and labels. What an operation does is [`database`]'s; Raft's
//! rules and command lines are not here either.
//!
//! Modules depend on each other one way: `request`, `security`, `command_entry`, `diagnostics`,
//! and above those `mongo_wire` and `admin_http`.
#![forbid(unsafe_code)]

mod admin_http;
mod client_listeners;
mod command_entry;
mod diagnostics;
mod failure;
mod horizon;
mod limits;
mod mongo_wire;
mod mongod;
mod program_log;
mod request;
mod root_user;
mod running;
mod security;
mod settings;

pub use admin_http::NOT_INITIATED;
pub use client_listeners::ClientListeners;
pub use database::time_series::buckets::unpack as unpack_bucket;
pub use horizon::{BadHorizon, Horizon};
pub use limits::MONGODB_VERSION;
pub use mongo_wire::{
    DryRunCollection, DryRunError, RefusedOption, dry_run_account, refused_options,
};
pub use mongod::{MongodSettings, Readiness};
pub use program_log::{
    BadLevel, Level, LevelOption, Levels, LogFile, LogFormat, ProgramLog, Rotation, RotationError,
};
pub use root_user::{RootUser, RootUserError};
pub use running::RunningServer;
pub use settings::Settings;
