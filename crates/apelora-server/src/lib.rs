//! The HTTP server for the OpenStack Bare Metal API and the cluster API.
//!
//! [`Server`] accepts a request, authenticates its caller, negotiates the version and finds the route. A
//! handler then reads the request, calls the application layer and renders the response.
//!
//! Separate modules without I/O implement the conventions of the Bare Metal API: paths, versions, error
//! formats and exact JSON output. The endpoints and the node fields are each declared in one static list.

mod accept_header;
mod admission;
mod app;
mod args;
mod auth;
mod authorise;
mod baremetal;
mod baremetal_route;
mod cluster;
mod config;
mod config_files;
mod connection_slots;
mod durability;
mod entry_gauges;
mod error;
mod gateway;
mod listener;
mod machine_accounts;
mod maintenance_version;
mod messages;
mod metrics;
mod microversion;
mod node;
mod node_ident;
mod openapi;
mod policy;
mod public_address;
mod python_format;
mod refusals;
mod reload;
mod request;
mod request_pipeline;
mod response;
mod server;
mod simulation;
mod stalled_body;
mod tls;
mod ui;
mod windows;

pub use auth::{Role, user_file};
pub use config::{AuthStrategy, ClockAndIds, KeystoneAuth, ServerConfig, ServerLimits, StartError, TlsFiles};
pub use gateway::{Gateway, GatewayConfig, ServiceAddress};
pub use messages::{is_heartbeat, send_directly};
pub use microversion::{BadVersion, Microversion};
pub use policy::PolicyFiles;
pub use server::Server;
pub use simulation::{FAILURES, SimulatedServer, Simulation};
