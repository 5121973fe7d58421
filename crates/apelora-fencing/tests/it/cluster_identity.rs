//! Tests whether a database is taken for that of another cluster after the certificate has changed.

use std::collections::BTreeMap;

use apelora_fencing::BootTime;
use apelora_fencing::cluster_view::MemberReport;
use apelora_fencing::cluster_view::{ClusterView, ListedMember, ListedStatus};
use apelora_fencing::identity::OwnUuid;
use apelora_fencing::ids::ClusterId;
use apelora_fencing::stored_rows::{MemberRow, StoredState};

use crate::data::uuid;

#[test]
fn a_followed_certificate_or_a_known_uuid_shows_the_same_cluster() {
    let id = |text: &str| ClusterId(text.to_owned());
    let members =
        BTreeMap::from([("a".into(), MemberRow { hardware: Some(uuid(1)), ..MemberRow::default() })]);
    let stored = StoredState { cluster: Some(id("old")), members, ..StoredState::default() };
    let listed = vec![ListedMember::new("a".into(), ListedStatus::Online)];
    let view = ClusterView::new(BootTime::default(), "a".into(), None, listed).unwrap();
    for (connected, former, hardware, expected) in [
        ("old", "", OwnUuid::Known(uuid(2)), Some(false)),
        ("new", "old", OwnUuid::Unread, Some(false)),
        ("new", "old", OwnUuid::Known(uuid(2)), Some(true)),
        ("new", "other", OwnUuid::Known(uuid(1)), Some(false)),
        ("new", "other", OwnUuid::Unread, None),
        ("new", "other", OwnUuid::Known(uuid(2)), Some(true)),
        ("new", "other", OwnUuid::Refused, Some(true)),
    ] {
        let reports = BTreeMap::from([("a".into(), MemberReport { hardware, ..MemberReport::default() })]);
        let is_other = stored.belongs_to_other_cluster((&id(connected), &[id(former)]), &view, &reports);
        assert_eq!(is_other, expected, "{connected} after {former}, {hardware:?}");
    }
}
