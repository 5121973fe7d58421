use std::collections::BTreeSet;

use apelora_fencing::cluster_view::Healing;
use apelora_fencing::decide::decide;
use apelora_fencing::decision_input::{LeaderLeaseFacts, ViewFacts};
use apelora_fencing::network_lease::ValveGap;
use apelora_fencing::recovery::RestartStep;
use apelora_fencing::{Incarnation, Limits, MemberName, ProofKind};

use super::*;

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// 2026-11-30, 01:57 UTC.
const NOW: Duration = secs(1_796_003_820);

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
    lock: Option<PowerLock>,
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
            lock: None,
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
        sentence: &str,
    ) -> Self {
        self.instances.push(InstanceStatus {
            project: "default".to_owned(),
            name: name.to_owned(),
            plan: PlanKind::Restart,
            valve_gap: None,
            target: target.map(MemberName::from),
            step,
            sentence: sentence.to_owned(),
            location: None,
            activity: None,
            stays_because: None,
            is_left_stopped: false,
            is_exempt: false,
            waits_because: None,
            needs_person: step
                .is_some_and(|step| step.is_failure() || (step == RestartStep::Planned && target.is_none())),
        });
        self
    }

    fn condition(&self) -> Condition {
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
            lock: self.lock.as_ref(),
            has_storage_lease: false,
            dry_run: self.dry_run,
            now: NOW,
        };
        let condition = situation.condition();
        assert_no_identifiers(&condition.sentence);
        condition
    }
}

/// Asserts that `sentence` contains no internal identifiers, except for names of commands and settings.
fn assert_no_identifiers(sentence: &str) {
    assert!(!sentence.is_empty() && !sentence.ends_with('.') && !sentence.contains('\n'), "{sentence}");
    let words = sentence.split('`').step_by(2).flat_map(|text| text.split(' '));
    for word in words.map(|word| word.trim_matches(|c: char| !c.is_alphanumeric())) {
        let is_setting = word.starts_with("APELORA_");
        assert!(is_setting || !word.contains('_'), "{word} in {sentence}");
        assert!(!["incarnation", "verdict"].contains(&word), "{word} in {sentence}");
    }
}

#[track_caller]
fn assert_condition(case: &MemberCase, state: MemberState, needs_person: bool, sentence: &str) {
    let condition = case.condition();
    assert_eq!(
        (condition.sentence.as_str(), condition.state, condition.needs_person),
        (sentence, state, needs_person)
    );
}

#[test]
fn a_member_that_runs() {
    use MemberState::{Healthy, Locked, Unprotected};
    let mut case = MemberCase::new("Online");
    assert_condition(&case, Healthy, false, "healthy");
    case.check =
        Some(CheckStatus { age_ms: 0, reason: Some(ReasonCode::BmcUnreachable), detail: String::new() });
    let unreachable = "online, but if it fails, it cannot be powered off: its BMC is unreachable. On the worker's \
                       host, `apelora bmc check s4` says more";
    assert_condition(&case, Unprotected, true, unreachable);
    case.world.view.healing = Healing::On;
    assert!(case.condition().sentence.contains("`incus config set cluster.healing_threshold=0`"));
    case.facts().distrusted = true;
    assert!(case.condition().sentence.ends_with("then `apelora bmc trust s4`"));
    case.facts().hardware = HardwareMatch::Different;
    case.row.hardware = Some("4c4c4544-0051-3610-8057-b7c04f4e4d32".parse().unwrap());
    let other = "online, but its BMC belongs to another server (its own hardware UUID is \
                 4c4c4544-0051-3610-8057-b7c04f4e4d32): correct its entry in the BMC map";
    assert_condition(&case, Unprotected, true, other);
    assert_eq!(case.condition().reason.as_deref(), Some("hardware_mismatch"));
    case.facts().power_locked = true;
    assert_condition(
        &case,
        Locked,
        false,
        "online; Apelora does not power it off: its node has a power lock",
    );
}

#[test]
fn an_armed_member_whose_bmc_fails_says_that_its_lease_protects_it() {
    let mut case = MemberCase::new("Online").with_instance("web", None, None, "");
    case.check =
        Some(CheckStatus { age_ms: 0, reason: Some(ReasonCode::BmcUnreachable), detail: String::new() });
    let bar = apelora_fencing::network_lease::BarFacts { restarts: true, ..Default::default() };
    let says_so =
        |case: &MemberCase| case.condition().sentence.ends_with("; only its network lease protects it");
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
        assert!(case.condition().sentence.ends_with(&format!("db is down until s4 is {end}")));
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
    use MemberState::{BeingSwitchedOff, NotProvenOff, Silent};
    let mut case = MemberCase::new("Offline");
    case.facts().offline_for = Some(secs(10));
    case.age = secs(2);
    assert_condition(
        &case,
        Silent,
        false,
        "offline for 12 s; it will be fenced by its BMC in 18 s unless it comes back",
    );
    assert!(case.condition().will_be_switched_off);
    case.heartbeat = Some(secs(33));
    assert_condition(
        &case,
        Silent,
        false,
        "offline for 35 s; it will be fenced by its BMC in 18 s unless it comes back",
    );
    case.heartbeat = None;
    case.facts().mapped = false;
    let unmapped = "offline for 12 s, and it cannot be fenced: the BMC map does not name it";
    assert_condition(&case, Silent, false, unmapped);
    assert!(!case.condition().will_be_switched_off);

    let mut case = MemberCase::new("Offline");
    assert_condition(
        &case,
        BeingSwitchedOff,
        false,
        "offline for 4 min; it is being fenced (BMC power-off) now",
    );
    case.power_off = Some(RecordStatus::Intent);
    case.world.open = Some("s4".into());
    assert_condition(
        &case,
        BeingSwitchedOff,
        false,
        "offline for 4 min; it is being fenced (BMC power-off) now",
    );
    // A retry of the power-off must not change the sentence each time.
    case.failed = Some(ReasonCode::BmcUnreachable);
    let unreachable = "offline and not fenced for 4 min: its BMC is unreachable. Check the server; if it is off: `apelora \
                       member confirm-off s4`";
    assert_condition(&case, NotProvenOff, true, unreachable);
    let Condition { unlabelled, brief, .. } = case.condition();
    assert_eq!(unlabelled.unwrap().replacen("offline for ", "offline and not fenced for ", 1), unreachable);
    assert_eq!(brief, "offline for 4 min: its BMC is unreachable. Check the server");
    (case.power_off, case.world.open) = (None, None);
    assert_condition(&case, NotProvenOff, true, unreachable);
    // The sentence reports why the power-off failed, not merely that one was sent recently.
    case.facts().last_send = Some(secs(60));
    case.failed = Some(ReasonCode::NeverOff);
    assert_eq!(case.condition().reason.as_deref(), Some("never_off"));
    case.power_off = Some(RecordStatus::Sent);
    let sent = "being fenced (BMC power-off): the power-off was sent, and its BMC does not read Off yet";
    assert_condition(&case, BeingSwitchedOff, false, sent);

    let mut case = MemberCase::new("Offline");
    case.world.open = Some("s2".into());
    assert_condition(
        &case,
        Silent,
        true,
        "offline for 4 min; another member is being fenced first; that takes too long. Check the server and the worker's log",
    );
    case.dry_run = true;
    assert_eq!((case.condition().state, case.condition().reason.as_deref()), (NotProvenOff, Some("dry_run")));
}

#[test]
fn somebody_works_on_it() {
    let mut case = MemberCase::new("Offline");
    case.facts().power_locked = true;
    let since = NOW.checked_sub(secs(294 * 60)).unwrap();
    case.lock = Some(PowerLock { set_by: "ada".to_owned(), reason: Some("new disk".to_owned()), since });
    let locked = "offline for 4 min; Apelora does not power it off: locked by ada for \"new disk\" since 21:03 UTC; \
                  the lock does not prevent a failover once it is fenced";
    case = case.with_instance("web", None, Some("s2"), "It would be moved to s2 and started there.");
    assert_condition(&case, MemberState::Locked, false, locked);
    assert_eq!(case.condition().brief, "offline for 4 min");
    let outdated = Condition::outdated(Some(&case.condition()), Some(secs(50)));
    assert_eq!(
        outdated.sentence,
        format!("unknown: no worker has checked it for 50 s; before that: {locked}")
    );
    assert_eq!(outdated.brief, "unknown: no worker has checked it for 50 s; before that: offline for 4 min");
    case.facts().offline_for = Some(secs(600));
    assert!(case.condition().needs_person, "its instance has been down for longer than a reboot takes");
    case.instances[0].activity = Some(Activity::Stopped);
    assert!(!case.condition().needs_person, "nothing is down");
    case.lock =
        Some(PowerLock { set_by: "ada".to_owned(), reason: None, since: NOW.saturating_sub(secs(172_800)) });
    assert!(case.condition().sentence.ends_with("locked by ada for 2 days"));
    case.facts().status = Some(ListedStatus::Moved(EvacuationStatus::Evacuated));
    let evacuated = "evacuated: its instances were moved away or stopped on purpose; Apelora does not power it off: locked by ada for 2 days";
    assert_condition(&case, MemberState::Evacuated, false, evacuated);
}

#[test]
fn it_may_be_booting() {
    let mut case = MemberCase::new("Offline");
    case.facts().boot_left = Some(secs(1_020));
    case.row.boot = Boot::Since(secs(180));
    let boots = "possibly booting: it was powered on or restarted 3 min ago; it is not powered off for 17 min more (until \
                 02:14 UTC). If it hangs: `apelora member end-boot s4`";
    assert_condition(&case, MemberState::Booting, false, boots);
    case.row.boot = Boot::Awaited;
    let awaited = case.condition().sentence;
    assert!(
        awaited.contains("the whole cluster was down") && awaited.ends_with("`apelora member end-boot s4`")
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
    use MemberState::{ProvenOff, RestartingElsewhere};
    let off = || MemberCase::new("Offline").proven(ProofKind::PowerOff);
    assert_condition(
        &off(),
        ProvenOff,
        false,
        "fenced (BMC power-off) 40 s ago, no instance needs a failover",
    );
    let both = || {
        off().with_instance("web", Some(RestartStep::Done), Some("s1"), "It runs on s1.").with_instance(
            "db",
            Some(RestartStep::Done),
            Some("s2"),
            "It runs on s2.",
        )
    };
    assert_condition(
        &both(),
        ProvenOff,
        false,
        "fenced (BMC power-off) 40 s ago, its 2 instances run on other servers",
    );
    let no_room = "No other member has enough free memory for it.";
    let mut big =
        both().with_instance("big3", Some(RestartStep::Planned), None, &format!("It waits. {no_room}"));
    big.instances[2].waits_because = Some(no_room.to_owned());
    let waits = "fenced (BMC power-off) 40 s ago, 2 of 3 instances run on other servers, big3 waits: no other member has enough free \
                 memory for it";
    assert_condition(&big, RestartingElsewhere, true, waits);
    let more = both().with_instance(
        "mail",
        Some(RestartStep::Starting),
        Some("s1"),
        "It is on s1 and is being started.",
    );
    let on_the_way = "fenced (BMC power-off) 40 s ago, 2 of 3 instances run on other servers";
    assert_condition(&more, RestartingElsewhere, false, on_the_way);
    let given_up = both().with_instance(
        "mail",
        Some(RestartStep::GaveUp),
        Some("s1"),
        "Given up: it was started 3 times.",
    );
    assert_condition(
        &given_up,
        ProvenOff,
        true,
        "fenced (BMC power-off) 40 s ago, 2 of 3 instances run on other servers, mail was given up",
    );
    let mut tied = both().with_instance("disk", None, None, "A volume is on a local pool.");
    tied.instances[2].plan = PlanKind::Stay;
    assert_condition(
        &tied,
        ProvenOff,
        false,
        "fenced (BMC power-off) 40 s ago, 2 instances run on other servers, 1 more cannot",
    );

    let mut waits = more;
    waits.obstacle = Some(Obstacle::StorageLease);
    let lease = "fenced (BMC power-off) 40 s ago, 2 of 3 instances run on other servers, one waits: its storage lease is not released \
                 yet";
    assert_condition(&waits, ProvenOff, false, lease);
    waits.dry_run = true;
    assert!(waits.condition().needs_person);
    // The member is back, but its row is not updated yet.
    waits.facts().status = Some(ListedStatus::Online);
    assert_condition(&waits, MemberState::Healthy, false, "healthy");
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
                assert_eq!(condition.state == MemberState::NotProvenOff, condition.needs_person, "{reason}");
                sentences.insert(condition.sentence);
            }
        }
        let mut overdue = MemberCase::new("Offline");
        overdue.refusal = Some(*reason);
        let overdue = overdue.condition();
        assert!(
            overdue.needs_person || overdue.state == MemberState::BeingSwitchedOff,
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
    assert_eq!(case.condition().state, MemberState::NotAMember);
    case.world.view.readable = false;
    assert_condition(&case, MemberState::Unknown, true, "unknown: the cluster's member list cannot be read");
}

#[test]
fn what_is_old_is_not_shown_as_current() {
    let case = MemberCase::new("Offline").condition();
    let old = Condition::outdated(Some(&case), Some(secs(240)));
    let sentence = "unknown: no worker has checked it for 4 min; before that: offline for 4 min; it is being fenced (BMC power-off) now";
    assert_eq!((old.state, old.sentence.as_str()), (MemberState::Unknown, sentence));
    for condition in [
        Condition::outdated(None, None),
        Condition::outdated(None, Some(secs(60))),
        Condition::just_confirmed(secs(2)),
        Condition::removed(),
    ] {
        assert_no_identifiers(&condition.sentence);
    }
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
        assert!(condition.sentence.ends_with("cannot be fenced: its BMC is unreachable"), "{condition:?}");
        assert!(!condition.will_be_switched_off);
    }
}

#[test]
fn locked_member_may_be_booting_only_within_its_boot_time() {
    let mut case = MemberCase::new("Offline");
    case.lock = Some(PowerLock { set_by: "ada".to_owned(), reason: None, since: NOW });
    case.facts().power_locked = true;
    assert!(!case.condition().may_be_booting);
    case.facts().boot_left = Some(secs(1_020));
    case.row.boot = Boot::Since(secs(180));
    assert!(case.condition().may_be_booting);
}
