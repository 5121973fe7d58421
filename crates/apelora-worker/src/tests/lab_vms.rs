//! Tests of the Lima provider with a fake `limactl`.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use apelora_fencing::bmc_map::{Access, MapEntry, MapSha};
use apelora_fencing::identity::MappedIdentity;
use apelora_fencing::proof::{PowerState, Reading, SendAnswer};
use apelora_fencing::write::RecordOutcome;
use apelora_fencing::{Clock as _, ReasonCode, Ticket};
use apelora_leader::event::{BmcError, SessionMode, Target};
use serde_json::json;
use tempfile::TempDir;
use tokio::time::Instant;

use super::harness::{ManualClock, fence, permit};
use super::simulated_bmcs::{map_of, soon};
use crate::secret::EnvironmentSecrets;
use crate::{ProviderSettings, Providers};

struct FakeLimactl {
    home: TempDir,
}

impl FakeLimactl {
    fn with_vms(vms: &str) -> Self {
        let lab = Self { home: tempfile::tempdir().unwrap() };
        fs::write(lab.file("vms"), vms).unwrap();
        lab
    }

    fn file(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn set_fault(&self, fault: &str) {
        fs::write(self.file("fault"), format!("{fault}\n")).unwrap();
    }

    /// Returns the arguments of each `limactl` call so far.
    fn calls(&self) -> Vec<String> {
        let text = fs::read_to_string(self.file("calls")).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    fn stops(&self) -> usize {
        self.calls().iter().filter(|call| call.starts_with("stop")).count()
    }

    fn settings(&self) -> ProviderSettings {
        ProviderSettings {
            allow_lab: true,
            limactl: Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fake/limactl"),
            path: Some("/usr/bin:/bin".into()),
            home: Some(self.home.path().into()),
            ..ProviderSettings::default()
        }
    }

    fn providers(&self) -> Providers {
        providers_from(self.settings())
    }

    /// Opens a session for `vm` and reads the VM's power state.
    async fn read(&self, vm: &str) -> Result<PowerState, BmcError> {
        let target = target(vm);
        let mut session = self.providers().open(Ticket(1), &target, soon()).await?;
        let reported = session.read(soon()).await?;
        target.entry.identity.check(&reported.identity).unwrap();
        Ok(reported.power)
    }
}

fn providers_from(settings: ProviderSettings) -> Providers {
    Providers::new(settings, Arc::new(EnvironmentSecrets::new::<&str, &str>([])))
}

/// Creates a power-off target for `vm`, bypassing the BMC map's validation of VM names.
fn target(vm: &str) -> Target {
    let entry = MapEntry {
        access: Access::Lima { vm: vm.into() },
        identity: MappedIdentity::LabName(vm.into()),
        node: None,
        second: None,
    };
    Target {
        member: "s1".into(),
        entry: Arc::new(entry),
        map: MapSha::from_bytes([0; 32]),
        mode: SessionMode::Normal,
    }
}

#[tokio::test]
async fn a_vm_is_stopped_and_read_back() {
    let lab = FakeLimactl::with_vms("apelora-s1 Running\napelora-s11 Running\napelora-san Running\n");
    let map = map_of([("s1", json!({"provider": "lima", "address": "apelora-s1"}))]);
    let ended = fence(&lab.providers(), &map).await;
    let last = &ended.record;
    assert_eq!(
        (last.outcome, last.reason, last.sent),
        (RecordOutcome::Success, ReasonCode::PoweredOff, true)
    );
    let vms = fs::read_to_string(lab.file("vms")).unwrap();
    assert_eq!(vms, "apelora-s1 Stopped\napelora-s11 Running\napelora-san Running\n");
    assert_eq!(lab.stops(), 1);
    assert!(lab.calls().contains(&"stop --force -- apelora-s1".to_owned()));
    // The command sees only `PATH` and `HOME`, plus the variables that a shell sets itself.
    let environment = fs::read_to_string(lab.file("environment")).unwrap();
    let names: Vec<_> = environment.lines().filter_map(|line| Some(line.split_once('=')?.0)).collect();
    let own = |name: &&str| !["PWD", "SHLVL", "_", "OLDPWD"].contains(name);
    assert_eq!(names.into_iter().filter(own).collect::<Vec<_>>(), ["HOME", "PATH"]);
}

#[tokio::test]
async fn states_are_read_by_exact_words() {
    let lab = FakeLimactl::with_vms(
        "apelora-s1 Running\napelora-s2 Stopped\napelora-s3 Broken\napelora-s4 stopped\n",
    );
    assert_eq!(lab.read("apelora-s1").await, Ok(PowerState::On));
    assert_eq!(lab.read("apelora-s2").await, Ok(PowerState::Off));
    assert_eq!(lab.read("apelora-s3").await, Ok(PowerState::Unknown));
    assert_eq!(lab.read("apelora-s4").await, Ok(PowerState::Unknown));
}

#[tokio::test]
async fn what_is_not_a_clear_answer_is_none() {
    for (fault, vms, text) in [
        ("good", "apelora-s2 Stopped", "there is no VM apelora-s1"),
        ("good", "", "there is no VM apelora-s1"),
        ("good", "apelora-s1 Stopped\napelora-s1 Running\n", "two VMs"),
        ("garbage", "", "not understood"),
        ("huge", "", "more than 1048576 bytes"),
        ("fails", "", "exit status: 1: level=fatal  [31mmsg=\"it broke\""),
    ] {
        let lab = FakeLimactl::with_vms(vms);
        lab.set_fault(fault);
        let error = lab.read("apelora-s1").await.unwrap_err();
        assert_eq!((error.reason, error.transient), (ReasonCode::LabCommand, false), "{fault}");
        assert!(error.detail.contains(text) && error.detail.len() < 1000, "{error:?}");
    }
    let lab = FakeLimactl::with_vms("apelora-s1 Stopped\n");
    lab.set_fault("noisy");
    assert_eq!(lab.read("apelora-s1").await, Ok(PowerState::Off), "noise beside the answer is no trouble");
    let nowhere = providers_from(ProviderSettings { limactl: "/nowhere/limactl".into(), ..lab.settings() });
    let error = nowhere.open(Ticket(1), &target("apelora-s1"), soon()).await.unwrap_err();
    assert!(error.detail.contains("/nowhere/limactl cannot be started"), "{error:?}");
}

/// Whether the process has ended and was reaped.
fn is_gone(pid: &str) -> bool {
    !Path::new("/proc").join(pid.trim()).exists()
}

#[tokio::test]
async fn a_command_that_hangs_is_killed_at_the_deadline_and_collected() {
    let lab = FakeLimactl::with_vms("apelora-s1 Running\n");
    lab.set_fault("hang");
    let providers = lab.providers();
    let mut by = Instant::now() + Duration::from_millis(300);
    let pid = loop {
        let error = providers.open(Ticket(1), &target("apelora-s1"), by).await.unwrap_err();
        assert_eq!((error.reason, error.transient), (ReasonCode::Deadline, true));
        // On a busy machine, the deadline may pass before the command has started.
        if let Ok(pid) = fs::read_to_string(lab.file("pid")) {
            break pid;
        }
        by = Instant::now() + Duration::from_secs(3);
    };
    assert!(is_gone(&pid), "{pid}");
}

#[tokio::test]
async fn a_stop_is_reported_as_what_became_of_it() {
    for (fault, answer) in [
        ("good", SendAnswer::Accepted),
        ("fails-stop", SendAnswer::Declined),
        ("hang-stop", SendAnswer::Unanswered),
    ] {
        let lab = FakeLimactl::with_vms("apelora-s1 Running\n");
        lab.set_fault(fault);
        let map = map_of([("s1", json!({"provider": "lima", "address": "apelora-s1"}))]);
        let target = Target { map: map.sha(), ..target("apelora-s1") };
        let clock = Arc::<ManualClock>::default();
        let permit = permit(&map, &clock).await;
        let mut session = lab.providers().open(Ticket(1), &target, soon()).await.unwrap();
        let reported = session.read(soon()).await.unwrap();
        let now = clock.boot();
        let reading = Reading::verify(&reported, &target.entry.identity, Ticket(1), (now, now)).unwrap();
        let by = if fault == "hang-stop" { Instant::now() + Duration::from_millis(300) } else { soon() };
        let report = session.force_off(&permit, &reading, &*clock, by).await;
        assert_eq!((report.answer, report.may_have_been_sent()), (answer, true), "{fault}");
    }
    let lab = FakeLimactl::with_vms("apelora-s1 Running\n");
    let map = map_of([("s1", json!({"provider": "lima", "address": "apelora-s1"}))]);
    let target = Target { map: map.sha(), ..target("apelora-s1") };
    let clock = Arc::<ManualClock>::default();
    let permit = permit(&map, &clock).await;
    let mut session = lab.providers().open(Ticket(1), &target, soon()).await.unwrap();
    let reported = session.read(soon()).await.unwrap();
    let now = clock.boot();
    let reading = Reading::verify(&reported, &target.entry.identity, Ticket(1), (now, now)).unwrap();
    clock.set(permit.until());
    let report = session.force_off(&permit, &reading, &*clock, soon()).await;
    assert_eq!(report.answer, SendAnswer::NotSent(ReasonCode::PermitExpired));
    assert_eq!(lab.stops(), 0);
}

#[tokio::test]
async fn nothing_but_a_lab_vm_can_be_named() {
    let lab = FakeLimactl::with_vms("apelora-s1 Running\napelora-san Running\nproduction Running\n");
    let long = format!("apelora-{}", "x".repeat(60));
    for vm in [
        "production",
        "apelora-",
        "apelora",
        "Apelora-s1",
        "apelora-san",
        "apelora-SAN",
        "--all",
        "-f",
        "apelora-s1 apelora-san",
        "apelora-s1\napelora-san",
        "apelora-$(touch x)",
        "apelora-../san",
        "apelora-x/../apelora-san",
        "apelora-..",
        "apelora-s1\0",
        "apelora-ſ1",
        &long,
    ] {
        let error = lab.read(vm).await.unwrap_err();
        assert_eq!(error.reason, ReasonCode::LabNotAllowed, "{vm:?}");
        assert!(!error.detail.contains('\n'), "{error:?}");
    }
    let forbidden = providers_from(ProviderSettings { allow_lab: false, ..lab.settings() });
    let error = forbidden.open(Ticket(1), &target("apelora-s1"), soon()).await.unwrap_err();
    assert_eq!(error.reason, ReasonCode::LabNotAllowed);
    assert!(error.detail.contains("APELORA_BMC_ALLOW_LAB"), "{error:?}");
    assert_eq!(lab.calls(), [""; 0], "the command was not even started");
}
