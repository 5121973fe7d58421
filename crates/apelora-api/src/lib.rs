//! The JSON types of the cluster API below `/apelora/v1`.
//!
//! The server writes them, the client reads them, and the document at `/openapi.json` describes them. Fields
//! may be added, so readers ignore unknown ones. String enums that newer versions may extend are wrapped in
//! [`Word`].

// The derived code contains unnecessary qualifications.
#![allow(unused_qualifications)]

mod audit;
mod confirmation;
mod fence_record;
mod maintenance;
mod member;
mod member_detail;
mod past_state;
mod service;
mod settings;
mod word;

pub use audit::{AuditRow, AuditTrail};
pub use confirmation::{BootEnded, ConfirmOff, ConfirmedOff, EndBoot, TrustAgain, Trusted};
pub use fence_record::{Evidence, FenceRecord, FenceRecords};
pub use maintenance::{
    Link, MaintainedNode, MaintenanceEntries, MaintenanceEntry, NewMaintenanceEntry,
    PlacedMaintenanceEntries, PlacedMaintenanceEntry,
};
pub use member::{
    BmcMap, Check, Condition, InstanceCounts, Judged, Leader, LeaderState, Member, Members, OpenFenceRecord,
    Power, PowerLock, Proof, Reason,
};
pub use member_detail::{
    Explanation, Guard, Instance, MapEntry, MemberDetail, Recovery, StoredProof, VoidReason,
};
pub use past_state::{PastState, PastStates};
pub use service::{MaintenanceApi, Service};
pub use settings::{Setting, Settings};
pub use word::Word;
