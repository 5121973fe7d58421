//! Tests a whole site: real clients switch machines off through their BMCs.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use apelora_fencing::MemberName;
use apelora_fencing::identity::{ByteOrder, SystemUuid};
use apelora_fencing_config::parse_bmc_map;
use apelora_ipmi::{Completion, Credentials, SendReport, Suites, Timers};
use apelora_lab::incus::InstancePlan;
use apelora_lab::site::{BmcFault, BmcKind, Site, SiteError, SitePlan};
use apelora_redfish::{Endpoint, PowerState, SystemChoice, SystemPath, Trust};
use serde_json::Value;
use tokio::time::{Instant, advance, pause};

use crate::support::{sleep_secs, wait_offline};
use crate::wire::get_over_tcp;

pub(crate) fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

fn plan(folder: &Path, kind: BmcKind) -> SitePlan {
    let mut plan = SitePlan::new(&["s1", "s2", "s3"], folder).with_bmc_kind(kind).with_instances(&[
        InstancePlan::new("default", "web", "s1"),
        InstancePlan::new("default", "db", "s3"),
        InstancePlan::new("default", "disk", "s3").on_pool("local"),
    ]);
    plan.cluster.boot_time = Duration::from_secs(2);
    plan
}

/// Returns a member's entry in the BMC map.
pub(crate) fn entry(site: &Site, member: &str) -> Value {
    let map: Value = serde_json::from_slice(&std::fs::read(site.bmc_map()).unwrap()).unwrap();
    map["members"][member].clone()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

/// Opens a session with a Redfish BMC, using only the files and secrets that the site provides.
pub(crate) async fn open_redfish(site: &Site, member: &str) -> Result<apelora_redfish::Conversation, String> {
    let entry = entry(site, member);
    let target = apelora_redfish::Target {
        endpoint: Endpoint::https(&text(&entry["address"])).unwrap(),
        trust: Trust::CaFile(text(&entry["ca_file"]).into()),
        user: text(&entry["user"]),
        system: SystemChoice::Path(SystemPath::parse(&text(&entry["system"])).unwrap()),
    };
    let password = site.secrets()[&text(&entry["secret"])].clone().into();
    apelora_redfish::Conversation::open(&target, &password, deadline())
        .await
        .map_err(|error| error.to_string())
}

/// Opens a session with an IPMI BMC, using only the files and secrets that the site provides.
pub(crate) async fn open_ipmi(site: &Site, member: &str) -> Result<apelora_ipmi::Conversation, String> {
    open_ipmi_with(site, member, Timers::DEFAULT).await
}

async fn open_ipmi_with(
    site: &Site,
    member: &str,
    timers: Timers,
) -> Result<apelora_ipmi::Conversation, String> {
    let entry = entry(site, member);
    let password = site.secrets()[&text(&entry["secret"])].clone().into();
    let target = apelora_ipmi::Target {
        address: text(&entry["address"]).parse().unwrap(),
        credentials: Credentials::new(&text(&entry["user"]), &password, None).unwrap(),
        suites: Suites::Only17,
    };
    apelora_ipmi::Conversation::open(&target, timers, deadline()).await.map_err(|error| error.to_string())
}

fn assert_accepted(report: &SendReport) {
    assert_eq!(*report, SendReport::Answered(Completion::SUCCESS));
}

/// Reads the power state over IPMI, but only if the BMC reports the UUID of `member`.
pub(crate) async fn read_ipmi_power(
    site: &Site,
    member: &str,
    conversation: &mut apelora_ipmi::Conversation,
) -> Result<apelora_ipmi::PowerState, String> {
    let uuid: SystemUuid = site.bmc(member).unwrap().uuid().parse().unwrap();
    let ours = uuid.encoded(ByteOrder::Smbios);
    let read = conversation.read(|guid| guid.0 == ours, deadline()).await;
    read.map(|read| read.power).map_err(|error| error.to_string())
}

/// Checks the cluster after `s3` was switched off: its instances stopped, the instance `db` can be moved, and
/// `s3` can rejoin.
async fn check_recovery_after_power_off(site: &Site) {
    assert!(!site.cluster().has_power("s3").unwrap() && !site.cluster().is_alive("s3").unwrap());
    assert!(
        site.cluster().running_on("default", "db").is_empty()
            && site.cluster().running_on("default", "disk").is_empty()
    );
    assert_eq!(site.cluster().running_on("default", "web"), ["s1"]);
    let bmc = site.bmc("s3").unwrap();
    assert_eq!((bmc.power_offs(), bmc.power_off_requests(), site.power_offs()), (1, 1, 1));
    assert!(bmc.requests() > 0);

    // No socket I/O follows, so it is safe to pause the clock.
    pause();
    let cluster = site.cluster();
    wait_offline(cluster, "s1", "s3").await;
    crate::support::move_to(cluster, "s1", "db", "s2").await.unwrap();
    crate::support::start(cluster, "s1", "db").await.unwrap();
    assert_eq!(site.cluster().running_on("default", "db"), ["s2"]);
    site.heal("s3").unwrap();
    sleep_secs(3.5).await;
    assert!(site.cluster().is_alive("s3").unwrap());
    assert_eq!(site.cluster().running_on("default", "disk"), ["s3"]);
    assert_eq!(site.cluster().running_on("default", "db"), ["s2"]);
    assert!(site.cluster().ran_twice().is_empty());
    let messages: Vec<String> = site.cluster().events().iter().map(|event| event.kind.to_string()).collect();
    assert!(messages.contains(&"s3 has lost its power.".to_owned()), "{messages:#?}");
    assert!(messages.contains(&"default/db no longer runs on s3.".to_owned()), "{messages:#?}");
}

#[tokio::test]
async fn a_power_off_through_redfish_ends_what_runs_on_the_machine() {
    let folder = tempfile::tempdir().unwrap();
    let site = Site::start(plan(folder.path(), BmcKind::Redfish)).await.unwrap();
    site.cluster().cut("s3").unwrap();
    assert_eq!(site.cluster().running_on("default", "db"), ["s3"]);
    let mut conversation = open_redfish(&site, "s3").await.unwrap();
    let read = conversation.read(deadline()).await.unwrap();
    assert_eq!(read.power, PowerState::On);
    assert_eq!(read.uuid.text(), Some(site.bmc("s3").unwrap().uuid()));
    conversation.force_off(&read, &mut || true, deadline()).await;
    assert_eq!(conversation.read(deadline()).await.unwrap().power, PowerState::Off);
    conversation.close(deadline()).await;
    check_recovery_after_power_off(&site).await;
}

#[tokio::test]
async fn a_power_off_through_ipmi_ends_what_runs_on_the_machine() {
    let folder = tempfile::tempdir().unwrap();
    let site = Site::start(plan(folder.path(), BmcKind::Ipmi)).await.unwrap();
    site.cluster().hang("s3").unwrap();
    assert_eq!(site.cluster().running_on("default", "db"), ["s3"]);
    let mut conversation = open_ipmi(&site, "s3").await.unwrap();
    assert_eq!(read_ipmi_power(&site, "s3", &mut conversation).await.unwrap(), apelora_ipmi::PowerState::On);
    assert_accepted(&conversation.force_off(deadline(), deadline()).await);
    assert_eq!(read_ipmi_power(&site, "s3", &mut conversation).await.unwrap(), apelora_ipmi::PowerState::Off);
    conversation.close(deadline()).await;
    check_recovery_after_power_off(&site).await;
}

#[tokio::test]
async fn a_switch_off_that_takes_time_leaves_the_machine_running_until_then() {
    for kind in [BmcKind::Redfish, BmcKind::Ipmi] {
        let folder = tempfile::tempdir().unwrap();
        let site = Site::start(plan(folder.path(), kind)).await.unwrap();
        site.bmc("s3").unwrap().set_delay(Duration::from_secs(3600));
        if let BmcKind::Redfish = kind {
            let mut conversation = open_redfish(&site, "s3").await.unwrap();
            let read = conversation.read(deadline()).await.unwrap();
            conversation.force_off(&read, &mut || true, deadline()).await;
        } else {
            let mut conversation = open_ipmi(&site, "s3").await.unwrap();
            read_ipmi_power(&site, "s3", &mut conversation).await.unwrap();
            assert_accepted(&conversation.force_off(deadline(), deadline()).await);
        }
        assert_eq!(site.power_offs(), 1);
        pause();
        advance(Duration::from_secs(3500)).await;
        assert_eq!(site.cluster().running_on("default", "db"), ["s3"], "{kind:?}");
        advance(Duration::from_secs(200)).await;
        assert!(site.cluster().running_on("default", "db").is_empty(), "{kind:?}");
        // The event carries the time at which it was due, not the time at which it was observed.
        let off = site
            .cluster()
            .events()
            .iter()
            .find(|h| h.kind.to_string() == "s3 has lost its power.")
            .unwrap()
            .at;
        assert!(Instant::now() - off > Duration::from_secs(95), "{kind:?}");
        tokio::time::resume();
    }
}

#[tokio::test]
async fn a_bmc_without_mains_reads_off_or_is_gone() {
    let folder = tempfile::tempdir().unwrap();
    let mut plan = SitePlan::new(&["a", "b", "c", "d"], folder.path());
    for member in &mut plan.members[2..] {
        member.bmc_needs_mains = true;
    }
    let site = Site::start(plan).await.unwrap();
    for member in ["a", "b", "c", "d"] {
        site.lose_power(member).unwrap();
    }
    let a = open_redfish(&site, "a").await.unwrap().read(deadline()).await.unwrap();
    assert_eq!(a.power, PowerState::Off);
    let mut b = open_ipmi(&site, "b").await.unwrap();
    assert_eq!(read_ipmi_power(&site, "b", &mut b).await.unwrap(), apelora_ipmi::PowerState::Off);
    assert!(open_redfish(&site, "c").await.is_err());
    // No response will come, so a short timeout is safe.
    let short_timers = Timers { step: Duration::from_millis(50), ..Timers::DEFAULT };
    let error = open_ipmi_with(&site, "d", short_timers).await.unwrap_err();
    assert!(error.contains("no usable"), "{error}");
    for member in ["c", "d"] {
        site.heal(member).unwrap();
        assert!(site.cluster().has_power(member).unwrap());
    }
    // The BMC's own task opens the port again.
    tokio::task::yield_now().await;
    assert_eq!(open_redfish(&site, "c").await.unwrap().read(deadline()).await.unwrap().power, PowerState::On);
    let mut d = open_ipmi(&site, "d").await.unwrap();
    assert_eq!(read_ipmi_power(&site, "d", &mut d).await.unwrap(), apelora_ipmi::PowerState::On);
}

#[tokio::test]
async fn troubles_are_the_same_for_both_kinds() {
    let folder = tempfile::tempdir().unwrap();
    let site = Site::start(SitePlan::new(&["r", "i"], folder.path())).await.unwrap();
    let other = [7; 16];
    for fault in [BmcFault::Reads(false), BmcFault::Impostor(other), BmcFault::Rejects, BmcFault::Ignores] {
        for member in ["r", "i"] {
            site.bmc(member).unwrap().set_fault(Some(&fault));
        }
        let (mut r, mut i) = (open_redfish(&site, "r").await.unwrap(), open_ipmi(&site, "i").await.unwrap());
        let (reading, power) = (r.read(deadline()).await.unwrap(), read_ipmi_power(&site, "i", &mut i).await);
        let off = fault == BmcFault::Reads(false);
        assert_eq!(reading.power == PowerState::Off, off);
        let is_impostor = fault == BmcFault::Impostor(other);
        assert_eq!(reading.uuid.text() == Some("07070707-0707-0707-0707-070707070707"), is_impostor);
        assert_eq!(power.is_err(), is_impostor, "{power:?}");
        if let Ok(power) = power {
            assert_eq!(power == apelora_ipmi::PowerState::Off, off);
        }
        if matches!(fault, BmcFault::Rejects | BmcFault::Ignores) {
            r.force_off(&reading, &mut || true, deadline()).await;
            let report = i.force_off(deadline(), deadline()).await;
            let rejected = fault == BmcFault::Rejects;
            assert_eq!(report == SendReport::Answered(Completion::SUCCESS), !rejected, "{report:?}");
        }
        r.close(deadline()).await;
        i.close(deadline()).await;
    }
    for member in ["r", "i"] {
        assert!(site.cluster().has_power(member).unwrap(), "{member}");
        let bmc = site.bmc(member).unwrap();
        assert_eq!((bmc.power_offs(), bmc.power_off_requests()), (0, 2), "{member}");
    }
}

#[tokio::test]
async fn a_worker_finds_all_it_needs_in_the_folder() {
    let folder = tempfile::tempdir().unwrap();
    let site = Site::start(SitePlan::demo(&folder.path().join("new"))).await.unwrap();
    let map = std::fs::read(site.bmc_map()).unwrap();
    let map = parse_bmc_map(&map, &[]).unwrap();
    assert_eq!(map.len(), 4);
    for member in site.cluster().members() {
        assert!(map.get(&MemberName::from(member.as_str())).is_some(), "{member}");
        assert!(site.secrets().contains_key(&text(&entry(&site, member)["secret"])));
    }
    let passwords: BTreeSet<&String> = site.secrets().values().collect();
    assert_eq!(passwords.len(), 4);
    for file in [site.bmc_map(), site.client_cert(), site.client_key(), site.server_cert()] {
        let mode = std::fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{}", file.display());
    }
    for (member, url) in site.cluster().members().iter().zip(site.incus_urls()) {
        let ours = (site.client_cert(), site.client_key());
        let (status, body) =
            get_over_tcp(&url, &site.server_cert(), (&ours.0, &ours.1), "/1.0").await.expect("an answer");
        let server = &body["metadata"];
        assert_eq!((status, text(&server["auth"])), (200, "trusted".to_owned()));
        assert_eq!(&text(&server["environment"]["server_name"]), member);
    }
    // The demo has an instance for every case in which an instance is restarted or left in place.
    let names: Vec<String> = site.cluster().instances().iter().map(ToString::to_string).collect();
    assert_eq!(names.len(), 10, "{names:?}");

    let mut twins = SitePlan::new(&["a-1", "a.1"], folder.path());
    twins.cluster.instances.clear();
    let Err(SiteError::DuplicateSecret(name)) = Site::start(twins).await else { panic!("accepted") };
    assert_eq!(name, "APELORA_BMC_SECRET_A_1");
}
