//! Builds the simulated site of a scenario, and applies the scenario's events to it.

use std::path::Path;
use std::time::Duration;

use apelora_lab::incus::{
    Cluster, ClusterError, InstanceFault, InstanceName, InstancePlan, OfflineMessage, PlacementRule,
    ReportedUptime, RequestFault, VolumeLocking,
};
use apelora_lab::site::{BmcFault, BmcKind, Site, SiteError, SitePlan};
use apelora_nights::{
    BOOT_TIME, BmcEvent, ClusterEvent, Heartbeats, Instance, InstanceEvent, OFFLINE_THRESHOLD, Protocol,
    ServerEvent, Setup,
};
use serde_json::json;
use tokio::time::Instant;

const PROJECT: &str = "default";
/// The chassis that every simulated Redfish system links.
const CHASSIS: &str = "/redfish/v1/Chassis/1";
/// The error of a start that a scenario makes fail.
const START_ERROR: &str = "Failed to start device \"eth0\": Network is unavailable on this server";

pub(super) fn plan(setup: &Setup, folder: &Path) -> SitePlan {
    let names: Vec<&str> = setup.servers.iter().map(String::as_str).collect();
    let mut plan = SitePlan::new(&names, folder).with_bmc_kind(match setup.protocol {
        Protocol::Redfish => BmcKind::Redfish,
        Protocol::Ipmi => BmcKind::Ipmi,
        Protocol::Maas => BmcKind::Maas,
    });
    for member in &mut plan.members {
        member.bmc_needs_mains = setup.bmc_needs_mains.contains(&member.name);
    }
    plan.rotated.clone_from(&setup.rotated);
    plan.cluster.offline_threshold = OFFLINE_THRESHOLD;
    plan.cluster.boot_time = BOOT_TIME;
    plan.cluster.volume_locking = setup.lock_time.map_or(VolumeLocking::Shared, VolumeLocking::Exclusive);
    plan.cluster.offline_message = match setup.heartbeats {
        Heartbeats::Exact => OfflineMessage::Nanoseconds,
        Heartbeats::WholeSeconds => OfflineMessage::Seconds,
        Heartbeats::Untold => OfflineMessage::Unreadable,
    };
    plan.cluster.instances = setup.instances.iter().map(|instance| instance_plan(instance, setup)).collect();
    plan
}

fn instance_plan(instance: &Instance, setup: &Setup) -> InstancePlan {
    let mut plan = InstancePlan::new(PROJECT, &instance.name, &instance.server);
    if setup.autostart {
        plan = plan.autostart(true);
    }
    if instance.is_vm {
        plan = plan.virtual_machine();
    }
    if instance.on_local_disk {
        plan = plan.on_pool("local");
    }
    if let Some(memory) = instance.memory {
        plan = plan.memory(memory);
    }
    instance.volumes.iter().fold(plan, |plan, volume| plan.with_volume("shared", volume))
}

pub(super) fn change_server(site: &Site, server: &str, event: &ServerEvent) -> Result<(), SiteError> {
    let cluster = site.cluster();
    match event {
        ServerEvent::Crash => cluster.crash(server)?,
        ServerEvent::Hang => cluster.hang(server)?,
        ServerEvent::CutFromCluster => cluster.cut(server)?,
        ServerEvent::CutFromEverything => cluster.cut_off(server)?,
        ServerEvent::Reconnect => cluster.reconnect(server)?,
        ServerEvent::LoseMains => site.lose_power(server)?,
        ServerEvent::RegainMains => site.restore_power(server)?,
        ServerEvent::SwitchOn => cluster.switch(server)?.power_on(Instant::now()),
        ServerEvent::SwitchOff => cluster.switch(server)?.power_off(Instant::now(), Duration::ZERO),
        ServerEvent::Repair => site.heal(server)?,
        ServerEvent::KillDaemon => cluster.kill_daemon(server)?,
        ServerEvent::StopDaemonSlowly => cluster.stop_daemon_slowly(server)?,
        ServerEvent::UpdateIncus => cluster.update_incus(server)?,
        ServerEvent::BeginEvacuation => cluster.set_status(server, Some("Evacuating"))?,
        ServerEvent::Remove => cluster.remove(server)?,
        ServerEvent::BootTime(time) => cluster.set_boot_time(server, *time)?,
        ServerEvent::ReportUuid(uuid) => cluster.set_hardware_uuid(server, uuid)?,
        ServerEvent::ReportUuidOf(other) => cluster.set_hardware_uuid(server, site.bmc(other)?.uuid())?,
        ServerEvent::ReportSwappedUuid => {
            cluster.set_hardware_uuid(server, &swap(site.bmc(server)?.uuid()))?;
        }
        ServerEvent::ReportUptime(uptime) => {
            cluster
                .set_reported_uptime(server, uptime.map_or(ReportedUptime::Missing, ReportedUptime::Fixed))?;
        }
        ServerEvent::SlowUuid(time) => {
            cluster.set_request_fault(&format!("resources/{server}"), Some(RequestFault::Slow(*time)));
        }
        ServerEvent::PresentUnknownCertificate => drop(cluster.present_other_certificate(server)?),
        ServerEvent::FastClock(time) => cluster.set_skew(server, true, *time)?,
        ServerEvent::Mebibytes(memory) => cluster.set_memory(server, *memory)?,
        ServerEvent::FillPageCache => cluster.fill_page_cache(server)?,
        ServerEvent::JoinGroup(group) => cluster.set_groups(server, &["default", group])?,
        ServerEvent::ManualScheduling => cluster.set_member_config(server, "scheduler.instance", "manual")?,
        ServerEvent::RefuseMoves => {
            cluster.add_placement_rule(PlacementRule::RefuseTarget(server.to_owned()));
        }
        ServerEvent::FailStarts(instance) => {
            let instance = instance.as_ref().map(|name| InstanceName::new(PROJECT, name));
            cluster.fail_starts(server, instance, START_ERROR)?;
        }
        ServerEvent::AllowStarts => cluster.allow_starts(server)?,
        ServerEvent::HideSettings(hides) => cluster.hide_instance_states(server, *hides)?,
    }
    Ok(())
}

pub(super) fn change_bmc(site: &Site, server: &str, event: &BmcEvent) -> Result<(), SiteError> {
    let bmc = site.bmc(server)?;
    let fault = |fault| bmc.set_fault(Some(&fault));
    let redfish = || bmc.redfish().expect("this needs a Redfish BMC");
    match event {
        BmcEvent::Unreachable => fault(BmcFault::Unreachable),
        BmcEvent::Slow(time) => fault(BmcFault::Slow(*time)),
        BmcEvent::ReadsOn => fault(BmcFault::Reads(true)),
        BmcEvent::ReadsOff => fault(BmcFault::Reads(false)),
        BmcEvent::ReadsOffFor(time) => fault(BmcFault::ReadsOffFor(*time)),
        BmcEvent::ReadsOffEarly(time) => fault(BmcFault::OffEarly(*time)),
        BmcEvent::Reads(state) => fault(BmcFault::Says(Some(state.clone()))),
        BmcEvent::Refuses(None) => fault(BmcFault::Rejects),
        BmcEvent::Refuses(Some(message)) => fault(BmcFault::Refuses(400, message.clone())),
        BmcEvent::RefusesWhenOff => fault(BmcFault::RefusesWhenOff),
        BmcEvent::Ignores => fault(BmcFault::Ignores),
        BmcEvent::LosesAnswer => fault(BmcFault::LosesAnswer),
        BmcEvent::Works => bmc.set_fault(None),
        BmcEvent::SwitchTime(time) => bmc.set_delay(*time),
        BmcEvent::SwitchesOnAfter(time) => site.cluster().switch(server)?.set_restore_delay(Some(*time)),
        BmcEvent::WiredTo(other) => site.wire_bmc(server, other)?,
        BmcEvent::ReportsHealth(health) => redfish().set_health(0, health),
        BmcEvent::IsOpenBmc => redfish().set_openbmc(),
        BmcEvent::ChassisAlwaysOn => redfish().set_resource(CHASSIS, 200, json!({"PowerState": "On"})),
        BmcEvent::ChassisUnreadable => redfish().set_resource(CHASSIS, 500, json!({})),
        BmcEvent::ChassisWithoutPowerState => redfish().set_resource(CHASSIS, 200, json!({})),
    }
    Ok(())
}

pub(super) async fn change_instance(
    cluster: &Cluster,
    name: &str,
    event: &InstanceEvent,
) -> Result<(), ClusterError> {
    let configure = |key: &str, value: &str| cluster.set_instance_config(PROJECT, name, key, value);
    match event {
        InstanceEvent::MoveTo(server) => cluster.move_instance(PROJECT, name, server).await,
        InstanceEvent::Start => cluster.start_instance(PROJECT, name).await,
        InstanceEvent::Stop => cluster.stop_instance(PROJECT, name).await,
        InstanceEvent::CreateOn(server) => {
            cluster.create_instance(&InstancePlan::new(PROJECT, name, server).autostart(true))
        }
        InstanceEvent::Delete => cluster.delete_instance(PROJECT, name),
        InstanceEvent::Fail => {
            let status = InstanceFault::Reports(json!({"status": "Error", "status_code": 112}));
            cluster.set_instance_fault(PROJECT, name, Some(status))
        }
        InstanceEvent::Priority(priority) => configure("boot.autostart.priority", &priority.to_string()),
        InstanceEvent::StartDelay(delay) => configure("boot.autostart.delay", &delay.as_secs().to_string()),
        InstanceEvent::Configure { key, value } => configure(key, value),
    }
}

pub(super) fn change_cluster(cluster: &Cluster, event: &ClusterEvent) {
    match event {
        ClusterEvent::RestrictProject(group) => {
            cluster.set_project_config(PROJECT, "restricted", "true");
            cluster.set_project_config(PROJECT, "restricted.cluster.groups", group);
        }
        ClusterEvent::KeepApart(names) => cluster.add_placement_rule(PlacementRule::KeepApart(names.clone())),
        ClusterEvent::NewCertificate => drop(cluster.renew_certificate().expect("a new certificate")),
        ClusterEvent::FalseOffline => cluster.set_false_offline(true),
        ClusterEvent::StartTime(time) => cluster.set_start_time(*time),
        ClusterEvent::Healing(threshold) => cluster.set_healing_threshold(*threshold),
    }
}

/// Reverses the bytes of a UUID's first three fields, to simulate a board and BMC that disagree on byte
/// order.
fn swap(uuid: &str) -> String {
    let turn =
        |field: &str| -> String { (0..field.len()).step_by(2).rev().map(|at| &field[at..at + 2]).collect() };
    let fields = uuid.split('-').enumerate();
    let fields: Vec<String> =
        fields.map(|(number, field)| if number < 3 { turn(field) } else { field.to_owned() }).collect();
    fields.join("-")
}
