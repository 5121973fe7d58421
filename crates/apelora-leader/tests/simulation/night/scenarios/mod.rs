//! Plays the written scenarios of `tests/nights` in virtual time, except those that say `given real processes`.

mod network_lease;
mod play;
mod stage;
mod state;

use std::path::Path;

use apelora_nights::{Case, files};
use play::Player;

use crate::data::{root, setting};

/// The number of seeds with which each scenario is played. `APELORA_SCENARIO_SEEDS` overrides it.
const SEEDS: u64 = 25;
/// A scenario with the network lease takes ten times as long, so it gets only a fifth of them.
const LEASE_SHARE: u64 = 5;

fn play(case: &Case, seed: u64) -> Result<(), String> {
    Player::new(case, seed, false)?.play()
}

/// Plays a scenario again, and returns its events.
fn events(case: &Case, seed: u64) -> Vec<String> {
    let Ok(mut player) = Player::new(case, seed, true) else { return Vec::new() };
    drop(player.play());
    player.stage.night.event_log.unwrap_or_default()
}

#[test]
fn the_scenarios_of_the_project() {
    let seeds = setting("APELORA_SCENARIO_SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let cases = files(&root().join("tests/nights"))
        .unwrap()
        .into_iter()
        .map(|file| Case::read(&file).unwrap_or_else(|error| panic!("{error}")));
    let cases: Vec<_> = cases.filter(|case| !case.setup.real_processes).collect();
    assert!(cases.len() > 20, "only {} scenarios", cases.len());
    let mut failures = Vec::new();
    for case in &cases {
        let seeds = if case.setup.network_lease { seeds.div_ceil(LEASE_SHARE) } else { seeds };
        let failed: Vec<_> = (0..seeds).filter_map(|seed| Some((seed, play(case, seed).err()?))).collect();
        if let Some((seed, error)) = failed.first() {
            println!("{}, seed {seed}:\n{}\n", case.name, events(case, *seed).join("\n"));
            failures.push(format!("{}: {} of {seeds} seeds; seed {seed}: {error}", case.name, failed.len()));
        }
    }
    println!("{} scenarios, up to {seeds} seeds each", cases.len());
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Parses `lines` as a scenario in which `web1` runs on `s3`. The first of them is line 3.
fn case(lines: &str) -> Result<Case, String> {
    Case::parse(Path::new("night.txt"), &format!("# Title\ngiven web1 runs on s3\n{lines}"))
}

#[track_caller]
fn assert_fails(lines: &str, wanted: &str) {
    for seed in 0..5 {
        let error = case(lines).and_then(|case| play(&case, seed)).expect_err(lines);
        assert!(error.contains(wanted), "seed {seed}: {error}");
    }
}

#[test]
fn limits_are_exact() {
    // A boot takes 10 s.
    let boot = "then s3 is switched off by hand\nthen s3 is switched on by hand";
    for holds in ["within 10 s web1 runs", "for 9 s web1 does not run"] {
        assert_eq!(play(&case(&format!("{boot}\n{holds}")).unwrap(), 0), Ok(()));
    }
    assert_fails(&format!("{boot}\nwithin 9 s web1 runs"), "(line 5): after 9.000 s it runs on []");
    assert_fails(
        &format!("{boot}\nfor 10 s web1 does not run"),
        "(line 5): after 10.000 s it runs on [\"s3\"]",
    );
    assert_fails("then s3 crashes\nwithin 25 s s3 is switched off", "after 25.000 s it was switched off [0]");
}

#[test]
fn a_condition_that_breaks_for_a_moment_fails() {
    let blink = "then s3 is switched off by hand\nthen s3 is switched on by hand";
    assert_fails(&format!("{blink}\nnever s3 is off"), "never s3 is off (line 5)");
    assert_fails(
        "given the BMC of s3 switches it on again after 1 s\nthen s3 crashes\nfor 60 s s3 is on",
        "s3 is off",
    );
    assert_fails("never web1 runs on another server than s3\nafter 1 s web1 moves to s1", "(line 3)");
}

#[test]
fn an_instance_that_runs_twice_fails_although_the_invariants_excuse_it() {
    let lie =
        "given the BMC of s3 reads Off 90 s too early\nthen s3 is cut from everything\nfor 90 s s3 is on";
    assert_fails(lie, "web1 runs twice");
    assert_eq!(play(&case(&format!("given an instance may run twice\n{lie}")).unwrap(), 0), Ok(()));
}

#[test]
fn a_broken_invariant_fails() {
    let case = case("then s3 crashes").unwrap();
    let mut player = Player::new(&case, 0, false).unwrap();
    player.stage.night.invariants.check("RULE", false, || "broken".to_owned());
    assert_eq!(player.play(), Err("RULE: broken".to_owned()));
}

#[test]
fn what_the_simulation_cannot_play_fails() {
    assert_fails("then s3 explodes", "night.txt:3: `s3 explodes` is not known here");
    assert_fails("then s3 crashes\neventually (45 s) s3 is off", "write `within`");
    for lines in [
        "given every BMC speaks IPMI\nthen s3 crashes",
        "given APELORA_INCUS_SINGLE_VIEW is true\nthen s3 crashes",
        "then apelora member list",
        "then s3 is removed from the cluster",
        "then the BMC of s3 does not answer power-offs",
        "then s3 crashes\nwithin 60 s a worker says \"moved\"",
        "then s3 crashes\nnever a worker says \"DANGER\"",
    ] {
        assert_fails(lines, "write `given real processes`");
    }
}

#[test]
fn the_seed_decides_the_events() {
    let case = case("then s3 crashes\nwithin 60 s web1 runs").unwrap();
    assert_eq!(events(&case, 1), events(&case, 1));
    assert_ne!(events(&case, 1), events(&case, 2));
}
