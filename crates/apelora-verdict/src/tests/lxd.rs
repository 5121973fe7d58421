//! Tests the advice for a cluster of LXD.

use apelora_status::document::AwayInstances;
use apelora_status::forecast::Gap;

use super::*;

fn lxd(product: Product) -> Cluster {
    Cluster { product, ..Cluster::new() }
}

#[test]
fn commands_name_lxc_and_the_network_lease_is_not_offered() {
    for (product, command, offers_lease) in [(Product::Incus, "incus", true), (Product::Lxd, "lxc", false)] {
        let mut cluster = lxd(product);
        cluster.member("s2").status.forecast.as_mut().unwrap().gaps.push(Gap::Uptime);
        cluster.refuse(&["s1"], "not_mapped");
        let [unmapped, uptime] = &cluster.verdict().findings[..] else { panic!("{:?}", cluster.findings()) };
        assert_eq!(unmapped.sentence.contains("network-lease"), offers_lease, "{}", unmapped.sentence);
        assert_eq!(uptime.command, Some(format!("{command} cluster info s2")));
    }
}

#[test]
fn the_limits_of_lxd_5_0_are_one_note_from_the_start() {
    let status = lxd(Product::OldLxd).verdict();
    let [note] = &status.findings[..] else { panic!("{:?}", status.findings) };
    assert_eq!((status.level, &*note.code, &note.command), (Level::Protected, "uptime_unreadable", &None));
    assert!(note.sentence.starts_with("LXD 5.0 reports no uptimes"));
}

#[test]
fn on_lxd_5_0_a_reboot_does_not_end_the_doubt_about_a_second_copy() {
    let mut cluster = lxd(Product::OldLxd);
    let instances = vec!["default/web".to_owned()];
    cluster.member("s3").double_run =
        Some(DoubleRun { instances, has_kept_running: false, since: Default::default() });
    let sentence = &cluster.verdict().findings[0].sentence;
    assert!(
        sentence.contains("LXD 5.0 cannot show") && sentence.ends_with("Then: `apelora member dismiss s3`."),
        "{sentence}"
    );
}

#[test]
fn on_lxd_5_0_instances_return_by_hand() {
    let mut cluster = lxd(Product::OldLxd);
    cluster.member("s3").status.away =
        Some(AwayInstances { names: vec!["db".to_owned()], staying: Vec::new(), is_recent: true });
    let status = cluster.verdict();
    let note = &status.findings[0];
    assert!(note.sentence.contains("`lxc move NAME --target s3`"), "{}", note.sentence);
    assert_eq!((&note.command, status.product), (&None, Product::OldLxd));
}
