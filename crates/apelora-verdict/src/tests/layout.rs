//! The cluster's own settings: unmanaged NICs, and services on one member.

use apelora_status::document::AwayInstances;
use apelora_status::instance::PlanKind;
use apelora_status::layout::{NicTie, Service};

use super::*;

const ON_PROFILE: &str = "incus profile set default cluster.evacuate=migrate";
const ON_INSTANCE: &str = "incus config set web cluster.evacuate=migrate";

/// The default profile's NIC ties `web` to s2, where `db` can move.
fn tied(change: impl FnOnce(&mut NicTie)) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.member("s2").status.instances = vec![instance("db", "s2"), staying("web", "s2", "local_device")];
    let mut tie = NicTie {
        instances: [("default".into(), "web".into())].into(),
        profile: Some(("default".into(), "default".into())),
        nics: [("eth0".into(), Some("br0".into()))].into(),
        ..NicTie::default()
    };
    change(&mut tie);
    cluster.layout.nic_ties.push(tie);
    cluster
}

#[track_caller]
fn assert_advice(cluster: &Cluster, words: &str, command: Option<&str>) {
    assert_eq!(cluster.findings(), ["unmanaged_nic s2"]);
    let finding = cluster.verdict().findings.remove(0);
    assert!(finding.needs_person && finding.sentence.contains(words), "{}", finding.sentence);
    assert_eq!(finding.command.as_deref(), command);
}

#[test]
fn an_unmanaged_nic_is_a_risk_only_for_its_own_instance() {
    let cluster = tied(|_| {});
    assert_advice(
        &cluster,
        "web would not fail over, because Incus does not manage the NIC eth0 on br0. Every server has br0.",
        Some(ON_PROFILE),
    );
    assert_eq!((cluster.verdict().level, cluster.verdict().protected), (Level::AtRisk, 3));
    let listed = cluster.judge(None, |facts| instances(facts, None)).instances;
    let named = |name| listed.iter().find(|it| it.name == name).unwrap();
    assert!(
        named("db").protected && !named("web").protected && named("web").sentence.contains("eth0 on br0")
    );
}

#[test]
fn the_nic_of_an_instance_that_its_owner_has_stopped_is_no_risk() {
    let mut cluster = tied(|_| {});
    cluster.member("s2").status.instances[1].activity = Some(Activity::Stopped);
    assert!(cluster.findings().is_empty());
}

#[test]
fn no_command_is_offered_until_every_server_is_known_to_have_the_parent() {
    let on_s4 = || [("br0".to_owned(), vec!["s4".into()])].into();
    assert_advice(&tied(|tie| tie.missing = on_s4()), "First add br0 on s4", None);
    assert_advice(&tied(|tie| tie.unchecked = on_s4()), "First make sure that br0 exists on s4", None);
}

#[test]
fn every_parent_that_may_be_missing_is_named_and_so_is_a_stopped_owner() {
    let on = |parent: &str, member: &str| (parent.to_owned(), vec![member.into()]);
    let cluster = tied(|tie| {
        tie.instances.insert(("default".into(), "old".into()));
        tie.nics.insert(("eth0".into(), Some("br1".into())));
        tie.missing = [on("br0", "s4"), on("br1", "s3")].into();
        tie.unchecked = [on("br1", "s1")].into();
    });
    let words = "That includes the NICs of old. First add br0 on s4, where it is missing. Also add br1 on s3, \
                 where it is missing. Also make sure that br1 exists on s1:";
    assert_advice(&cluster, words, None);
}

#[test]
fn the_offered_command_moves_nothing_that_must_stay() {
    assert_advice(
        &tied(|tie| tie.must_stay = vec!["gpu".into()]),
        "other local devices: gpu",
        Some(ON_INSTANCE),
    );
    assert_advice(&tied(|tie| tie.has_unread = true), "cannot be read now", Some(ON_INSTANCE));
    assert_advice(&tied(|tie| tie.profile = None), "for each instance", Some(ON_INSTANCE));
}

#[test]
fn the_command_fits_the_product_and_the_project_and_quotes_names() {
    let mut cluster = tied(|tie| tie.profile = Some(("shop".into(), "a;b".into())));
    cluster.product = Product::Lxd;
    assert_advice(
        &cluster,
        "LXD does not",
        Some("lxc profile set 'a;b' cluster.evacuate=migrate --project shop"),
    );
}

#[test]
fn the_holder_of_a_sole_service_is_not_protected_and_while_it_is_down_nobody_is() {
    for (service, code) in
        [(Service::OvnDatabase, "only_ovn_database"), (Service::LinstorController, "only_linstor_controller")]
    {
        let mut cluster = Cluster::new();
        cluster.layout.sole_services.push((service, "s2".into()));
        assert_eq!(cluster.findings(), [format!("{code} s2")]);
        assert_eq!((cluster.verdict().protected, cluster.verdict().needs_person), (3, true));
        for (listed, state, is_lost) in [
            ("Offline", "proven_off", true),
            ("Evacuated", "unreachable", true),
            ("Evacuated", "evacuated", false),
        ] {
            let holder = cluster.member("s2");
            (holder.listed, holder.status.condition) = (Some(listed), condition(state, false));
            let found = cluster.verdict().findings.into_iter().find(|it| it.code == code);
            let found = found.map(|it| (it.members.join(","), it.sentence.contains("Until s2 is back")));
            assert_eq!(found, is_lost.then(|| ("s1,s3,s4".to_owned(), true)), "{state:?}");
        }
    }
}

#[test]
fn the_headline_counts_only_the_running_instances_that_would_come_back() {
    let mut cluster = Cluster::new();
    cluster.members.iter_mut().for_each(|member| member.status.instances.clear());
    let stopped =
        InstanceStatus { activity: Some(Activity::Stopped), ..staying("old", "s2", "local_storage") };
    cluster.member("s2").status.instances = vec![instance("db", "s2"), stopped];
    cluster.assert(0, false, "4 of 4 servers are protected. No action required.");

    let left = InstanceStatus { plan: PlanKind::Move, is_left_stopped: true, ..instance("batch", "s3") };
    let exempt = |instance| InstanceStatus { is_exempt: true, ..instance };
    cluster.member("s3").status.instances =
        [left, staying("cache", "s3", "local_storage")].map(exempt).into();
    let outlook = "1 of 3 running instances would restart after a failure.";
    cluster.assert(0, false, &format!("4 of 4 servers are protected. {outlook} No action required."));
    assert_eq!(cluster.verdict().brief.outlook.unwrap(), outlook);

    cluster.refuse(&["s2"], "not_mapped");
    cluster.assert(
        1,
        true,
        "3 of 4 servers are protected. 0 of 3 running instances would restart after a failure.",
    );
}

#[test]
fn a_server_is_unprotected_if_nothing_would_restart_unless_that_is_configured() {
    let exempt = |instance| InstanceStatus { is_exempt: true, ..instance };
    let stopped = |instance| InstanceStatus { activity: Some(Activity::Stopped), ..instance };
    let proxy = || staying("proxy", "s2", "local_device");
    for (instances, findings) in [
        (vec![proxy()], &["all_immovable s2"][..]),
        (vec![staying("db", "s2", "backups"), stopped(instance("idle", "s2"))], &["all_immovable s2"]),
        (vec![proxy(), exempt(staying("gpu", "s2", "evacuate_stop"))], &["all_immovable s2", "immovable"]),
        (vec![proxy(), instance("db", "s2")], &["immovable"]),
        (vec![exempt(proxy())], &["immovable"]),
        (vec![stopped(proxy())], &[]),
    ] {
        let mut cluster = Cluster::new();
        cluster.member("s2").status.instances = instances;
        assert_eq!(cluster.findings().iter().map(|it| it.trim()).collect::<Vec<_>>(), findings);
        let is_protected = cluster.verdict().server("s2").unwrap().protected;
        assert_eq!(is_protected, !findings.contains(&"all_immovable s2"), "{findings:?}");
    }
}

#[test]
fn a_repaired_server_with_only_immovable_instances_is_advised_to_take_its_others_back() {
    let mut cluster = Cluster::new();
    let repaired = &mut cluster.member("s2").status;
    repaired.instances = vec![staying("proxy", "s2", "local_device")];
    let away = AwayInstances { names: vec!["db".to_owned()], staying: Vec::new(), is_recent: false };
    repaired.away = Some(away);
    let finding = &cluster.verdict().findings[0];
    assert_eq!(
        (&*finding.code, finding.command.as_deref()),
        ("all_immovable", Some("apelora member move-back s2"))
    );
}
