use std::collections::BTreeSet;

use apelora_fencing::cluster_view::Healing;
use apelora_fencing::decide::decide;
use apelora_fencing::decision_input::{LeaderLeaseFacts, ViewFacts};
use apelora_fencing::network_lease::ValveGap;
use apelora_fencing::recovery::RestartStep;
use apelora_fencing::{Incarnation, Limits, MemberName, ProofKind};

use apelora_fencing::cluster_view::SignOfLife;
use apelora_status::instance::{InstanceState, Outlook};

use super::*;

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// Test fixture: the state of member `s4`, which each test modifies.
struct MemberCase {
    world: World,
    row: MemberRow,
    age: Duration,
    heartbeat: Option<Duration>,
    retries: Retries,
    power_off: Option<RecordStatus>,
    is_untouched: bool,
    absence: Absence,
    failed: Option<ReasonCode>,
    /// Overrides the result of the first guard.
    refusal: Option<ReasonCode>,
    obstacle: Option<Obstacle>,
    instances: Vec<InstanceStatus>,
    check: Option<CheckStatus>,
    dry_run: bool,
}

impl MemberCase {
    fn new(status: &str) -> Self {
        let facts = |name: &str, word: &str| MemberFacts {
            offline_for: (word == "Offline").then_some(secs(240)),
            second_view_agrees: true,
            mapped: true,
            ever_online: true,
            hardware: HardwareMatch::Verified,
            ..MemberFacts::new(name.into(), Some(ListedStatus::from_name(word)))
        };
        let view =
            ViewFacts { readable: true, responder_online: true, leader_online: true, healing: Healing::Off };
        let world = World {
            fence_after: secs(30),
            view,
            lease: LeaderLeaseFacts { held: true, remaining: secs(25) },
            mapping_valid: true,
            open: None,
            history_gap: None,
            failure_domain_rule: false,
            single_view: false,
            verified_only: false,
            shutdown_timeout: None,
            connection: apelora_fencing::cluster_view::NewConnection::Works,
            members: vec![
                facts("s1", "Online"),
                facts("s2", "Online"),
                facts("s3", "Online"),
                facts("s4", status),
            ],
        };
        Self {
            world,
            row: MemberRow { incarnation: Incarnation(1), ..MemberRow::default() },
            age: Duration::ZERO,
            heartbeat: None,
            power_off: None,
            is_untouched: false,
            absence: Absence::default(),
            failed: None,
            retries: Retries::None,
            refusal: None,
            obstacle: None,
            instances: Vec::new(),
            check: None,
            dry_run: false,
        }
    }

    fn facts(&mut self) -> &mut MemberFacts {
        &mut self.world.members[3]
    }

    /// Marks the member as proven off 40 s ago.
    fn proven(mut self, kind: ProofKind) -> Self {
        self.facts().proof = Some(kind);
        let (incarnation, age) = (self.row.incarnation, secs(40));
        self.row.proof =
            Some(ProofRow { kind, incarnation, age, recovery_started: false, seen_alive: false });
        self
    }

    /// Adds an instance to the member. The instance's restart has reached `step`.
    fn with_instance(
        mut self,
        name: &str,
        step: Option<RestartStep>,
        target: Option<&str>,
        detail: &str,
    ) -> Self {
        self.instances.push(InstanceStatus {
            step,
            state: step.map_or(InstanceState::Planned, |_| InstanceState::Restart {
                outlook: if target.is_some() { Outlook::Step } else { Outlook::Detail },
                attempts: 0,
                detail: detail.to_owned(),
            }),
            needs_person: step
                .is_some_and(|step| step.is_failure() || (step == RestartStep::Planned && target.is_none())),
            ..InstanceStatus::new("default", name, PlanKind::Restart, target.map(MemberName::from))
        });
        self
    }

    fn condition(&self) -> apelora_api::Condition {
        self.word(&self.facts_of_condition())
    }

    fn word(&self, condition: &Condition) -> apelora_api::Condition {
        let worded = apelora_api::Condition::new(&"s4".into(), condition, &self.instances);
        assert_no_identifiers(&worded.sentence);
        worded
    }

    fn facts_of_condition(&self) -> Condition {
        let name = MemberName::from("s4");
        let mut verdict = decide(&self.world, &Limits::PRODUCTION).verdict(&name).cloned().unwrap();
        if self.refusal.is_some() {
            verdict.findings[0].refusal = self.refusal;
        }
        let situation = Situation {
            product: Product::Incus,
            world: &self.world,
            facts: &self.world.members[3],
            verdict: &verdict,
            row: Some(&self.row),
            age: self.age,
            heartbeat: self.heartbeat,
            power_off: self.power_off,
            was_sent: !self.is_untouched,
            is_untouched: self.is_untouched,
            last_failure: self.failed,
            absence: self.absence,
            needs_restore: false,
            blocked_for: None,
            retries: self.retries,
            obstacle: self.obstacle.as_ref(),
            instances: &self.instances,
            check: self.check.as_ref(),
            reboot: None,
            has_storage_lease: false,
            dry_run: self.dry_run,
        };
        situation.condition()
    }
}

/// Asserts that `sentence` contains no internal identifiers, except for names of commands and settings.
fn assert_no_identifiers(sentence: &str) {
    assert!(sentence.ends_with('.') && !sentence.contains("..") && !sentence.contains('\n'), "{sentence}");
    let words = sentence.split('`').step_by(2).flat_map(|text| text.split(' '));
    for word in words.map(|word| word.trim_matches(|c: char| !c.is_alphanumeric())) {
        let is_setting = word.starts_with("APELORA_");
        assert!(is_setting || !word.contains('_'), "{word} in {sentence}");
        assert!(!["incarnation", "verdict"].contains(&word), "{word} in {sentence}");
    }
}

#[track_caller]
fn assert_condition(case: &MemberCase, state: &str, needs_person: bool, sentence: &str) {
    let condition = case.condition();
    assert_eq!(
        (condition.sentence.as_str(), condition.code.as_str(), condition.needs_person),
        (sentence, state, needs_person)
    );
}

#[test]
fn a_member_that_runs() {
    let mut case = MemberCase::new("Online");
    assert_condition(&case, "healthy", false, "online.");
    case.check =
        Some(CheckStatus { age_ms: 0, reason: Some(ReasonCode::BmcUnreachable), detail: String::new() });
    let unreachable = "online: if it fails, it cannot be powered off, because its BMC is unreachable. On the worker's host, \
                       `apelora bmc check s4` says more.";
    assert_condition(&case, "unprotected", true, unreachable);
    case.world.view.healing = Healing::On;
    assert!(case.condition().sentence.contains("`incus config set cluster.healing_threshold=0`"));
    case.facts().distrusted = true;
    assert!(case.condition().sentence.ends_with("then `apelora bmc trust s4 --reason TEXT`."));
    case.facts().hardware = HardwareMatch::Different;
    let other = case.condition();
    assert_eq!(
        other.brief,
        "online: if it fails, it cannot be powered off, because its BMC belongs to another server"
    );
    assert!(other.needs_person && other.sentence.contains("Correct this member's entry in the BMC map"));
    assert_eq!(case.condition().reason.as_deref(), Some("hardware_mismatch"));
    case.facts().power_locked = true;
    assert_condition(&case, "locked", false, "online and locked: Apelora does not power it off.");
}

#[test]
fn an_armed_member_whose_bmc_fails_says_that_its_lease_protects_it() {
    let mut case = MemberCase::new("Online").with_instance("web", None, None, "");
    case.check =
        Some(CheckStatus { age_ms: 0, reason: Some(ReasonCode::BmcUnreachable), detail: String::new() });
    let bar = apelora_fencing::network_lease::BarFacts { restarts: true, ..Default::default() };
    let says_so =
        |case: &MemberCase| case.condition().sentence.ends_with(" Only its network lease protects it.");
    case.facts().network_lease = Some(bar);
    assert!(!says_so(&case));
    case.facts().network_lease =
        Some(apelora_fencing::network_lease::BarFacts { armed_boot: Some(1), ..bar });
    assert!(says_so(&case) && case.condition().needs_person);
    case.instances[0].valve_gap = Some(ValveGap::Storage);
    assert!(!says_so(&case));
}

#[test]
fn nobody_is_told_to_switch_on_a_member_that_is_only_cut_off() {
    for (kind, end) in [(ProofKind::PowerOff, "powered on"), (ProofKind::CutOff, "back")] {
        let mut case = MemberCase::new("Offline").proven(kind).with_instance("db", None, None, "");
        (case.instances[0].plan, case.instances[0].needs_person) = (PlanKind::Stay, true);
        assert!(case.condition().sentence.ends_with(&format!("db is down until s4 is {end}.")));
    }
}

#[test]
fn a_leader_that_has_not_asked_the_agents_does_not_call_a_member_unarmed() {
    let mut case = MemberCase::new("Offline");
    let bar = apelora_fencing::network_lease::BarFacts { restarts: true, ..Default::default() };
    (case.facts().mapped, case.facts().offline_for) = (false, Some(secs(1)));
    for (is_unasked, reason) in [(true, None), (false, Some("not_armed"))] {
        case.facts().network_lease = Some(apelora_fencing::network_lease::BarFacts { is_unasked, ..bar });
        assert_eq!(case.condition().reason.as_deref(), reason);
    }
}

#[test]
fn a_member_that_is_silent() {
    let mut case = MemberCase::new("Offline");
    case.facts().offline_for = Some(secs(10));
    case.age = secs(2);
    assert_condition(
        &case,
        "silent",
        false,
        "offline for 12 s: it will be fenced by its BMC in 18 s unless it comes back.",
    );
    assert!(case.condition().will_be_switched_off);
    case.heartbeat = Some(secs(33));
    assert_condition(
        &case,
        "silent",
        false,
        "offline for 35 s: it will be fenced by its BMC in 18 s unless it comes back.",
    );
    case.heartbeat = None;
    case.facts().mapped = false;
    let unmapped = "offline for 12 s: it cannot be fenced, because the BMC map does not name it.";
    assert_condition(&case, "silent", false, unmapped);
    assert!(!case.condition().will_be_switched_off);

    let mut case = MemberCase::new("Offline");
    assert_condition(&case, "being_switched_off", false, "being fenced (BMC power-off).");
    case.power_off = Some(RecordStatus::Intent);
    case.world.open = Some("s4".into());
    assert_condition(&case, "being_switched_off", false, "being fenced (BMC power-off).");
    // A retry of the power-off must not change the sentence each time.
    case.failed = Some(ReasonCode::BmcUnreachable);
    let unreachable = "offline and not fenced for 4 min: its BMC is unreachable. Check the server. If it is off: `apelora \
                       member confirm-off s4`.";
    assert_condition(&case, "not_proven_off", true, unreachable);
    assert_eq!(case.condition().brief, "offline and not fenced for 4 min: its BMC is unreachable");
    (case.power_off, case.world.open) = (None, None);
    assert_condition(&case, "not_proven_off", true, unreachable);
    // The sentence reports why the power-off failed, not merely that one was sent recently.
    case.facts().last_send = Some(secs(60));
    case.failed = Some(ReasonCode::NeverOff);
    assert_eq!(case.condition().reason.as_deref(), Some("never_off"));
    case.power_off = Some(RecordStatus::Sent);
    let sent = "being fenced (BMC power-off): the power-off was sent, and its BMC does not read Off yet.";
    assert_condition(&case, "being_switched_off", false, sent);

    let mut case = MemberCase::new("Offline");
    case.world.open = Some("s2".into());
    assert_condition(
        &case,
        "silent",
        true,
        "offline for 4 min: another member is being fenced first. That takes too long. Check the server and the worker's log.",
    );
    case.dry_run = true;
    assert_eq!(
        (&*case.condition().code, case.condition().reason.as_deref()),
        ("not_proven_off", Some("dry_run"))
    );
}

#[test]
fn somebody_works_on_it() {
    let mut case = MemberCase::new("Offline");
    case.facts().power_locked = true;
    let locked = "offline and locked for 4 min: Apelora does not power it off. The lock does not prevent a failover once \
                  it is fenced.";
    case = case.with_instance("web", None, Some("s2"), "");
    assert_condition(&case, "locked", false, locked);
    case.facts().offline_for = Some(secs(600));
    assert!(case.condition().needs_person, "its instance has been down for longer than a reboot takes");
    case.instances[0].activity = Some(Activity::Stopped);
    assert!(!case.condition().needs_person, "nothing is down");
    case.facts().status = Some(ListedStatus::Moved(EvacuationStatus::Evacuated));
    let evacuated = "evacuated: its instances were moved away or stopped on purpose.";
    assert_condition(&case, "evacuated", false, evacuated);
}

#[test]
fn it_may_be_booting() {
    let mut case = MemberCase::new("Offline");
    case.facts().boot_left = Some(secs(1_020));
    case.row.boot = Boot::Since(secs(180));
    let boots = "possibly booting: it was powered on or restarted 3 min ago; it is not powered off for 17 min more. If it \
                 hangs: `apelora member end-boot s4`.";
    assert_condition(&case, "booting", false, boots);
    case.row.boot = Boot::Awaited;
    let awaited = case.condition().sentence;
    assert!(
        awaited.contains("the whole cluster was down") && awaited.ends_with("`apelora member end-boot s4`.")
    );
}

#[test]
fn a_server_that_stays_off_after_a_site_outage_needs_no_action_while_it_is_read() {
    let mut case = MemberCase::new("Offline").with_instance("web", None, Some("s1"), "It moves.");
    (case.facts().boot_left, case.row.boot, case.heartbeat) =
        (Some(secs(1_140)), Boot::Awaited, Some(secs(400)));
    for (watched_for, reads_on_for, needs_person) in
        [(20, None, false), (20, Some(secs(5)), true), (180, None, true)]
    {
        case.absence = Absence { watched_for: secs(watched_for), reads_on_for, ..Absence::default() };
        assert_eq!(case.condition().needs_person, needs_person, "{watched_for} s, {reads_on_for:?}");
    }
    case.absence = Absence::default();
    case.check =
        Some(CheckStatus { age_ms: 0, reason: Some(ReasonCode::BmcUnreachable), detail: String::new() });
    assert!(case.condition().needs_person);
}

#[test]
fn a_power_off_is_named_only_if_one_was_sent() {
    let case = MemberCase { is_untouched: true, ..MemberCase::new("Offline").proven(ProofKind::PowerOff) };
    assert!(case.condition().sentence.starts_with("fenced (BMC reads Off) 40 s ago"));
}

#[test]
fn a_member_that_is_off() {
    let off = || MemberCase::new("Offline").proven(ProofKind::PowerOff);
    assert_condition(
        &off(),
        "proven_off",
        false,
        "fenced (BMC power-off) 40 s ago, no instance needs a failover.",
    );
    let both = || {
        off().with_instance("web", Some(RestartStep::Done), Some("s1"), "runs on s1").with_instance(
            "db",
            Some(RestartStep::Done),
            Some("s2"),
            "runs on s2",
        )
    };
    assert_condition(
        &both(),
        "proven_off",
        false,
        "fenced (BMC power-off) 40 s ago, its 2 instances run on other servers.",
    );
    let no_room = "No other member has enough free memory for it.";
    let big = both().with_instance("big3", Some(RestartStep::Planned), None, no_room);
    let waits = "fenced (BMC power-off) 40 s ago, 2 of 3 instances run on other servers. big3 needs action. It waits. No \
                 other member has enough free memory for it.";
    assert_condition(&big, "restarting_elsewhere", true, waits);
    let more = both().with_instance("mail", Some(RestartStep::Starting), Some("s1"), "");
    let on_the_way = "fenced (BMC power-off) 40 s ago, 2 of 3 instances run on other servers.";
    assert_condition(&more, "restarting_elsewhere", false, on_the_way);
    let given_up =
        both().with_instance("mail", Some(RestartStep::GaveUp), Some("s1"), "it was started 3 times");
    assert_condition(
        &given_up,
        "proven_off",
        true,
        "fenced (BMC power-off) 40 s ago, 2 of 3 instances run on other servers, one was given up. mail needs action. Given up: it was started 3 times.",
    );
    let mut tied = both().with_instance("disk", None, None, "A volume is on a local pool.");
    tied.instances[2].plan = PlanKind::Stay;
    assert_condition(
        &tied,
        "proven_off",
        false,
        "fenced (BMC power-off) 40 s ago, 2 instances run on other servers, 1 more cannot.",
    );

    let mut waits = more;
    waits.obstacle = Some(Obstacle::StorageLease);
    let lease = "fenced (BMC power-off) 40 s ago, 2 of 3 instances run on other servers, one waits: its storage lease is not released \
                 yet.";
    assert_condition(&waits, "proven_off", false, lease);
    waits.dry_run = true;
    assert!(waits.condition().needs_person);
    // The member is back, but its row is not updated yet.
    waits.facts().status = Some(ListedStatus::Online);
    assert_condition(&waits, "healthy", false, "online.");
}

#[test]
fn every_refusal_and_every_end_of_a_power_off_has_its_sentence() {
    let mut sentences = BTreeSet::new();
    for reason in ReasonCode::ALL {
        for offline_for in [secs(5), secs(100)] {
            let mut refused = MemberCase::new("Offline");
            (refused.facts().offline_for, refused.heartbeat) = (Some(offline_for), Some(offline_for));
            refused.refusal = Some(*reason);
            let condition = refused.condition();
            if offline_for > refused.world.fence_after {
                assert_eq!(condition.needs_person, persistent_reason_text(*reason).is_some(), "{reason}");
                assert_eq!(condition.code == "not_proven_off", condition.needs_person, "{reason}");
                sentences.insert(condition.sentence);
            }
        }
        let mut overdue = MemberCase::new("Offline");
        overdue.refusal = Some(*reason);
        let overdue = overdue.condition();
        assert!(
            overdue.needs_person || overdue.code == "being_switched_off",
            "{reason}: a wait without an end"
        );
        let mut failed = MemberCase::new("Offline");
        failed.failed = Some(*reason);
        assert_eq!(failed.condition().needs_person, persistent_reason_text(*reason).is_some(), "{reason}");
        let mut checked = MemberCase::new("Online");
        checked.check = Some(CheckStatus { age_ms: 0, reason: Some(*reason), detail: String::new() });
        assert_eq!(checked.condition().needs_person, persistent_reason_text(*reason).is_some(), "{reason}");
    }
    assert!(sentences.len() > 30, "{sentences:?}");
}

#[test]
fn every_obstacle_and_every_proof_has_its_sentence() {
    let words = ["Online", "Blocked", "Evacuated", "Evacuating", "Restoring", "Strange\n"];
    let listed = words.map(|word| Obstacle::Listed(ListedStatus::from_name(word)));
    let others = [
        Obstacle::NotLeading,
        Obstacle::NotProven,
        Obstacle::Unreadable,
        Obstacle::NotListed,
        Obstacle::NotWatched,
        Obstacle::Healing(Healing::On),
        Obstacle::Healing(Healing::Unknown),
        Obstacle::NotReadAgain,
        Obstacle::InvalidMap,
        Obstacle::FellSilent("s1".into()),
        Obstacle::MayBeSwapped("s1".into()),
        Obstacle::StorageLease,
        Obstacle::Answers,
        Obstacle::WasAlive,
    ];
    for &kind in ProofKind::ALL {
        for obstacle in listed.iter().chain(&others) {
            let mut case =
                MemberCase::new("Offline").proven(kind).with_instance("web", None, Some("s1"), "It moves.");
            case.obstacle = Some(obstacle.clone());
            let condition = case.condition();
            assert!(condition.sentence.starts_with("fenced ("), "{condition:?}");
            assert!(condition.sentence.contains("but its instance waits: "), "{condition:?}");
            assert_eq!(condition.needs_person, obstacle.needs_person());
            assert_eq!(condition.reason.as_deref(), Some(obstacle.as_str()));
        }
    }
    assert!(Obstacle::FellSilent("s1".into()).needs_person() && !Obstacle::StorageLease.needs_person());
}

#[test]
fn every_status_has_its_sentence() {
    for word in ["Online", "Offline", "Blocked", "Evacuated", "Evacuating", "Restoring", "Strange\u{1b}"] {
        let condition = MemberCase::new(word).condition();
        assert!(!condition.sentence.contains('\u{1b}'), "{condition:?}");
    }
    let mut case = MemberCase::new("Online");
    case.facts().status = None;
    assert_eq!(&*case.condition().code, "not_a_member");
    case.world.view.readable = false;
    assert_condition(
        &case,
        "unknown",
        true,
        "in an unknown state: the cluster's member list cannot be read.",
    );
}

#[test]
fn what_is_old_is_not_shown_as_current() {
    let case = MemberCase::new("Offline");
    let old = case.word(&Cause::Outdated(Some(secs(240)), Some(case.facts_of_condition().into())).into());
    let sentence =
        "in an unknown state: no worker has checked it for 4 min. Before that: being fenced (BMC power-off).";
    assert_eq!(
        (old.state, old.sentence.as_str(), old.will_be_switched_off),
        (ServerState::Unknown, sentence, false)
    );
    for cause in [Cause::Outdated(None, None), Cause::Outdated(Some(secs(60)), None), Cause::Removed] {
        case.word(&cause.into());
    }
}

#[test]
fn no_power_off_is_announced_through_an_unreachable_bmc_of_an_armed_member() {
    let mut case = MemberCase::new("Offline");
    let bar = apelora_fencing::network_lease::BarFacts {
        restarts: true,
        armed_boot: Some(1),
        ..Default::default()
    };
    (case.facts().network_lease, case.facts().offline_for) = (Some(bar), Some(secs(10)));
    let summary = |case: &MemberCase| case.facts_of_condition().summary().sentence("s4", false);
    assert_eq!(
        summary(&case),
        "s4 is offline: it will be fenced by its BMC or its network lease unless it comes back."
    );
    case.check =
        Some(CheckStatus { age_ms: 0, reason: Some(ReasonCode::BmcUnreachable), detail: String::new() });
    assert_eq!(summary(&case), "s4 is offline: it will be fenced by its network lease unless it comes back.");
}

#[test]
fn a_power_off_is_announced_for_a_running_server_only_if_nothing_else_forbids_it() {
    for dry_run in [false, true] {
        let mut case = MemberCase { dry_run, ..MemberCase::new("Offline") };
        case.facts().life = Some(LastSignOfLife { sign: SignOfLife::DaemonAway, age: secs(1) });
        let sentence = case.condition().sentence;
        assert!(sentence.contains("it is left powered on for 6 min more"), "{sentence}");
        assert_eq!(sentence.contains("and then powered off"), !dry_run, "{sentence}");
    }
}

#[test]
fn the_grace_period_is_said_to_have_begun_again_only_while_it_lasts() {
    let mut case = MemberCase { heartbeat: Some(secs(240)), ..MemberCase::new("Offline") };
    case.facts().mapped = false;
    case.facts().network_lease = Some(apelora_fencing::network_lease::BarFacts {
        restarts: true,
        armed_boot: Some(1),
        ..Default::default()
    });
    for (offline_for, has_begun_again) in [(5, true), (230, false)] {
        case.facts().offline_for = Some(secs(offline_for));
        assert_eq!(case.condition().sentence.contains("has begun again"), has_begun_again, "{offline_for}");
    }
}

#[test]
fn no_countdown_through_an_unreachable_bmc() {
    // The grace period ends between two passes.
    for age in [2, 25] {
        let mut case = MemberCase::new("Offline");
        (case.facts().offline_for, case.age, case.is_untouched) = (Some(secs(10)), secs(age), true);
        let reason = Some(ReasonCode::BmcUnreachable);
        case.check = Some(CheckStatus { age_ms: 0, reason, detail: String::new() });
        let condition = case.condition();
        assert!(
            condition.sentence.ends_with("cannot be fenced, because its BMC is unreachable."),
            "{condition:?}"
        );
        assert!(!condition.will_be_switched_off);
    }
}

#[test]
fn locked_member_may_be_booting_only_within_its_boot_time() {
    let mut case = MemberCase::new("Offline");
    case.facts().power_locked = true;
    assert!(!case.condition().may_be_booting);
    case.facts().boot_left = Some(secs(1_020));
    case.row.boot = Boot::Since(secs(180));
    assert!(case.condition().may_be_booting);
}
