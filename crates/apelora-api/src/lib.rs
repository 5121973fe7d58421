//! The JSON types of the cluster API below `/apelora/v1`.
//!
//! The server writes them, the client reads them, and the document at `/openapi.json` describes them. Fields
//! may be added, so readers ignore unknown ones. String enums that newer versions may extend are wrapped in
//! [`OpenEnum`].

// The code that the derive macros generate contains unnecessary qualifications.
#![allow(unused_qualifications)]

mod audit;
mod confirmation;
mod fence_record;
mod maintenance;
mod member;
mod member_detail;
mod open_enum;
mod service;
mod settings;
mod state_history;

pub use audit::{AuditRow, AuditTrail};
pub use confirmation::{BootEnded, ConfirmOff, ConfirmedOff, EndBoot, TrustAgain, Trusted};
pub use fence_record::{Evidence, FenceRecord, FenceRecords};
pub use maintenance::{
    Link, MaintainedNode, MaintenanceEntries, MaintenanceEntry, NewMaintenanceEntry, NodeEntry, NodeEntryPage,
};
pub use member::{
    BmcMap, Check, Condition, InstanceCounts, Leader, LeaderState, Member, MemberVerdict, Members,
    OpenFenceRecord, Power, PowerLock, Proof, Reason,
};
pub use member_detail::{
    Explanation, GuardOutcome, Instance, MapEntry, MemberDetail, Recovery, StoredProof, VoidReason,
};
pub use open_enum::OpenEnum;
pub use service::{MaintenanceApi, Service};
pub use settings::{Setting, Settings};
pub use state_history::{PastState, PastStates};
