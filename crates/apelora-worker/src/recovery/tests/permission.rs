//! Tests of the permission to continue a restart.

use std::time::Duration;

use apelora_fencing::Incarnation;
use apelora_fencing::recovery::Permission;
use apelora_fencing::stored_rows::{MemberRow, ProofKind, ProofRow, StoredState};

use crate::recovery::permission;

fn stored(incarnation: u64, proof: Option<u64>, online: bool) -> StoredState {
    let proof = proof.map(|proven| ProofRow {
        kind: ProofKind::PowerOff,
        incarnation: Incarnation(proven),
        age: Duration::ZERO,
        recovery_started: false,
        seen_alive: false,
    });
    let row = MemberRow { incarnation: Incarnation(incarnation), proof, online, ..MemberRow::default() };
    StoredState { members: [("s1".into(), row)].into(), ..StoredState::default() }
}

#[test]
fn permission_ends_with_the_life_or_the_proof() {
    let ask = |may, stored: StoredState| permission(may, &stored, &"s1".into(), Incarnation(2));
    assert_eq!(ask(true, stored(2, Some(2), false)), Permission::Granted);
    assert_eq!(ask(false, stored(2, Some(2), false)), Permission::NotNow);
    assert_eq!(ask(true, stored(2, Some(2), true)), Permission::Revoked, "it is Online");
    assert_eq!(ask(true, stored(3, Some(3), false)), Permission::Revoked, "another life");
    assert_eq!(ask(false, stored(2, None, false)), Permission::Revoked, "withdrawn");
    assert_eq!(ask(true, StoredState::default()), Permission::NotNow, "nothing was read yet");
}
