//! A client for the Bare Metal API with typed maintenance, and for the cluster API.
//!
//! It covers nodes, their maintenance entries and history, and also members and their fencing, the audit
//! trail and the settings.
//!
//! * **Authentication** ([`Auth`]): none, a user with a password, a token, or a login at Keystone. Keystone's
//!   catalogue then gives the API's address. [`parse_openstack_env`] reads the `OS_*` variables of the
//!   `openstack` command.
//! * **Versions** are negotiated. Requests use [`Version::MAX`] or the server's highest version. If a request
//!   needs a higher one, it is not sent. Entries use version 1.1 of the typed maintenance API.
//! * **Retries** are limited in number and time ([`RetryPolicy`]). The client retries only if the request
//!   certainly had no effect: another operation has locked the node (409), or the server asks for a retry
//!   (503). A duplicate (409) is not retried.
//! * **Errors** ([`ClientError`]) contain the server's message with status and request id, or say that a
//!   change may have been made.
//! * **Secrets** are never printed. Their memory is overwritten when they are dropped.

mod audit;
mod auth;
mod base_url;
mod client;
mod cluster;
mod entry;
mod error;
mod history;
mod incidents;
mod keystone;
mod node;
mod openstack_env;
mod retry;
mod targets;
mod version;

pub use apelora_api as api;
pub use apelora_http::Trust;
pub use audit::{AuditCursor, AuditPage, AuditSearch, AuditTextFormat};
pub use auth::{Account, Auth, Domain, EndpointInterface, IdOrName, Login, LoginCredentials, RequestedScope};
pub use base_url::BaseUrl;
pub use client::{Client, ClientConfig, DEFAULT_ENDPOINT, api_address};
pub use entry::ReleaseOptions;
pub use error::{ClientError, Refusal};
pub use history::HistoryRecord;
pub use node::{Node, NodeSearch, PatchOp};
pub use openstack_env::{OpenStackEnv, parse_openstack_env};
pub use retry::RetryPolicy;
pub use version::Version;
