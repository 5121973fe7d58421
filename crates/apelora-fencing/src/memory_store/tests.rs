#![expect(clippy::disallowed_methods, reason = "the tests stand in for the supervisor")]

use super::*;
use crate::bmc_map::{MapSha, Provider};
use crate::proof::PermitRequest;
use crate::time::BootTime;
use crate::write::{FinalRecord, GuardValues, Intent, Means};

const NOW: DbTime = Duration::from_secs(1_000);

fn store() -> (MemoryStore, (Epoch, HolderId)) {
    let mut store = MemoryStore::new(&Limits::PRODUCTION);
    let holder = HolderId(Uuid::from_u128(1));
    let epoch = store.campaign(NOW, holder).unwrap();
    let member = StoredMember { incarnation: Incarnation(1), ..StoredMember::default() };
    store.members.insert("a".into(), member);
    (store, (epoch, holder))
}

const BMC: Means = Means::Bmc(Provider::Lima, MapSha::from_bytes([1; 32]));

fn intent() -> Write {
    Write::Intent(Intent {
        record: RecordId(Uuid::from_u128(7)),
        member: "a".into(),
        incarnation: Incarnation(1),
        uuid: None,
        means: BMC,
        target: "apelora-a".into(),
        guard_values: GuardValues::default(),
        witnesses: ("b".into(), None),
        cloned_uuid: None,
        world: std::sync::Arc::default(),
    })
}

#[test]
fn an_expired_lease_writes_nothing_although_nobody_took_it() {
    let (mut store, me) = store();
    let end = NOW + Limits::PRODUCTION.lease_ttl;
    assert_eq!(store.commit(end, me, &intent()).0, Err(CommitError::Deposed));
    assert_eq!(store.renew(end, me.0, me.1), Err(CommitError::Deposed), "and is not revived");
    assert!(store.commit(end - Duration::from_nanos(1), me, &intent()).0.is_ok());
}

#[test]
fn a_permit_under_another_map_is_refused() {
    for (map, answer) in [(2, refused(ReasonCode::MappingChanged)), (1, Ok(Committed::Done))] {
        let (mut store, me) = store();
        assert!(store.commit(NOW, me, &intent()).0.is_ok());
        let record = RecordId(Uuid::from_u128(7));
        let request = PermitRequest::new(record, Some(MapSha::from_bytes([map; 32])), BootTime::default());
        assert_eq!(store.commit(NOW, me, &Write::Permit(request)).0, answer);
    }
}

#[test]
fn the_lease_row_is_taken_over_only_after_its_end_and_with_a_new_epoch() {
    let (mut store, me) = store();
    let other = HolderId(Uuid::from_u128(2));
    let end = NOW + Limits::PRODUCTION.lease_ttl;
    assert_eq!(store.campaign(end, other), None);
    assert_eq!(store.campaign(end + Duration::from_nanos(1), other), Some(Epoch(me.0.0 + 1)));
}

/// Opens, permits and closes a record `secs` after `NOW`. Returns why the intent was refused, if it was.
fn attempt(store: &mut MemoryStore, secs: u64, means: Means) -> Option<ReasonCode> {
    let (now, me) = (NOW + Duration::from_secs(secs), (store.lease.epoch, store.lease.holder.unwrap()));
    store.lease.expires_at = now + Duration::from_secs(1);
    let Write::Intent(usual) = intent() else { unreachable!() };
    let (_, map) = means.way_and_map();
    let record = RecordId(Uuid::from_u128(secs.into()));
    if let Err(CommitError::Refused(reason)) =
        store.commit(now, me, &Write::Intent(Intent { record, means, ..usual })).0
    {
        return Some(reason);
    }
    let permit = Write::Permit(PermitRequest::new(record, map, BootTime::default()));
    assert_eq!(store.commit(now, me, &permit).0, Ok(Committed::Done));
    let (outcome, reason) = (RecordOutcome::Failed, ReasonCode::NeverOff);
    let closing = FinalRecord { record, outcome, reason, sent: true, proof: None, evidence: Vec::new() };
    assert_eq!(store.commit(now, me, &Write::Final(closing)).0, Ok(Committed::Proof(false)));
    None
}

#[test]
fn a_power_off_and_a_bar_of_one_boot_count_once() {
    let power_off = BMC;
    let bar = |age| Means::Bar { boot: 1, boot_age: Some(Duration::from_secs(age)) };
    let looping = Some(ReasonCode::PoweredOffRecently);
    for (first, second, refusal) in [
        (power_off, bar(9_000), None),
        (bar(9_000), power_off, None),
        (bar(9_000), bar(9_100), None),
        (power_off, power_off, looping),
        (power_off, bar(50), looping),
        (bar(9_000), bar(50), looping),
    ] {
        let (mut store, _) = store();
        assert_eq!(attempt(&mut store, 0, first), None);
        assert_eq!(attempt(&mut store, 100, second), refusal, "{first:?}, then {second:?}");
    }
}

#[test]
fn a_distrusted_bmc_forbids_no_bar_but_a_power_lock_does() {
    let bar = Means::Bar { boot: 1, boot_age: None };
    let (mut store, _) = store();
    store.members.get_mut(&"a".into()).unwrap().distrusted = true;
    assert_eq!(attempt(&mut store, 0, BMC), Some(ReasonCode::Distrusted));
    assert_eq!(attempt(&mut store, 1, bar), None);
    store.set_power_locked(&"a".into(), true);
    assert_eq!(attempt(&mut store, 2, bar), Some(ReasonCode::PowerLocked));
}

#[test]
fn the_bar_after_a_proof_needs_that_proof_and_is_audited() {
    let (mut store, me) = store();
    let bar = Write::Bar { member: "a".into(), incarnation: Incarnation(1), boot: 1 };
    assert_eq!(store.commit(NOW, me, &bar), (refused(ReasonCode::BackOnline), Vec::new()));
    store.confirm_off(NOW, &"a".into(), Incarnation(1), false).unwrap();
    let permitted = audit(AuditAction::BarPermitted, &"a".into(), None);
    assert_eq!(store.commit(NOW, me, &bar), (Ok(Committed::Done), vec![permitted]));
    store.enabled = Some(false);
    assert_eq!(store.commit(NOW, me, &bar), (refused(ReasonCode::DryRun), Vec::new()));
}
