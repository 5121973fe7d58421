//! Creates permit requests for tests.
#![expect(clippy::disallowed_methods, reason = "the tests stand in for the supervisor")]

use std::time::Duration;

use apelora_fencing::bmc_map::MapSha;
use apelora_fencing::proof::PermitRequest;
use apelora_fencing::{BootTime, RecordId};

const UNTIL: BootTime = BootTime::new(Duration::from_secs(60));

/// Returns the digest of one of two BMC maps.
pub fn map_sha(other: bool) -> MapSha {
    MapSha::from_bytes([if other { 0xb2 } else { 0xa1 }; 32])
}

/// Returns a permit request for `record`. `other_map` selects which of the two test BMC maps it uses.
pub fn request(record: RecordId, other_map: bool) -> PermitRequest {
    PermitRequest::new(record, Some(map_sha(other_map)), UNTIL)
}

/// Returns the permit request of a bar.
pub fn bar_request(record: RecordId) -> PermitRequest {
    PermitRequest::new(record, None, UNTIL)
}
