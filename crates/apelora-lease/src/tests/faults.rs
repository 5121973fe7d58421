//! What each fault costs with the real times: which members are reset, and whose valves close.

use super::cluster::{Cluster, Stage};
use super::server::Trouble;
use crate::{Phase, Round, Valve};

/// Plays `fault` on clusters of three to five members, ends it, and expects all to be protected again.
///
/// `harm` tells for a number of members how many are reset, and how many others are closed for a time.
fn play(fault: impl Fn(&mut Cluster), harm: impl Fn(usize) -> (usize, usize)) {
    for (members, seed) in (3..=5).flat_map(|members| (0..8).map(move |seed| (members, seed))) {
        let mut cluster = Cluster::armed(members, seed);
        fault(&mut cluster);
        recover(&mut cluster);
        assert_eq!(cluster.harm(), harm(members), "{members} members, seed {seed}");
        cluster.assert_protected();
    }
}

fn recover(cluster: &mut Cluster) {
    cluster.heal();
    (cluster.has_database, cluster.noise) = (true, 0);
    for member in &mut cluster.members {
        member.agent.take_if(|_| member.is_stopped);
        (member.is_stopped, member.is_frozen, member.is_wished_armed) = (false, false, true);
        member.server.trouble = Trouble::None;
    }
    cluster.run(450);
}

const NO_HARM: fn(usize) -> (usize, usize) = |_| (0, 0);
const ONE_RESET: fn(usize) -> (usize, usize) = |_| (1, 0);
const ALL_CLOSE: fn(usize) -> (usize, usize) = |members| (0, members);

#[test]
fn the_instance_of_a_server_without_power_starts_elsewhere() {
    let fault = |cluster: &mut Cluster| {
        cluster.power_off(1, 120);
        cluster.run(45);
        assert_eq!(cluster.members[1].stage, Stage::Home);
        // The wait by a slow clock, and three passes.
        cluster.run(53 + 15 - 45);
        assert_eq!(cluster.members[1].stage, Stage::Started);
    };
    play(fault, NO_HARM);
}

#[test]
fn a_member_that_was_cut_off_is_replaced_and_reboots() {
    let fault = |cluster: &mut Cluster| {
        cluster.cut(|a, b| a == 0 || b == 0);
        cluster.run(300);
        assert_eq!((cluster.starts, cluster.report(0).valve, cluster.harm()), (1, Valve::Closed, (0, 1)));
        cluster.heal();
        cluster.run(170);
        assert_eq!((cluster.report(0).valve, cluster.harm()), (Valve::Barred, (0, 1)));
    };
    play(fault, ONE_RESET);
}

#[test]
fn only_a_majoritys_bar_of_the_previous_boot_shows_that_incus_has_waited() {
    let mut cluster = Cluster::armed(3, 0);
    let mut follows = |records: [(u64, u64); 2]| {
        let mut round = Round::new(&super::roster(3, 1, Phase::On));
        for (seat, (boot, bar)) in (1..).zip(records) {
            let mut report = cluster.report(usize::from(seat));
            (report.peers[0].boot, report.peers[0].bar) = (boot, bar);
            round.add(seat, report);
        }
        round.follows_barred_boot("m0")
    };
    assert!(follows([(4, 3), (4, 3)]) && follows([(4, 3), (3, 3)]));
    for records in [[(4, 3), (4, 0)], [(3, 3), (3, 3)], [(5, 3), (5, 3)], [(1, 0), (1, 0)]] {
        assert!(!follows(records), "{records:?}");
    }
}

#[test]
fn a_member_whose_incus_is_silent_renews_until_it_is_barred() {
    let fault = |cluster: &mut Cluster| {
        cluster.cut_for_incus[0].fill(true);
        cluster.run(105);
        assert_eq!((cluster.starts, cluster.report(0).valve), (1, Valve::Barred));
    };
    play(fault, ONE_RESET);
}

#[test]
fn a_failure_of_the_whole_network_resets_nobody() {
    for (seconds, harm) in [(30, NO_HARM), (20 * 60, ALL_CLOSE), (3600, ALL_CLOSE)] {
        let fault = |cluster: &mut Cluster| {
            cluster.cut(|_, _| true);
            cluster.run(seconds);
            cluster.heal();
            cluster.run(4);
            assert!(!cluster.valves().contains(&Valve::Closed));
        };
        play(fault, harm);
    }
}

#[test]
fn a_second_network_keeps_the_valves_open() {
    let fault = |cluster: &mut Cluster| {
        cluster.cut_for_incus.iter_mut().for_each(|links| links.fill(true));
        cluster.run(3600);
    };
    play(fault, NO_HARM);
}

#[test]
fn a_blocked_port_closes_all_valves_and_resets_nobody() {
    let fault = |cluster: &mut Cluster| {
        cluster.cut(|_, _| true);
        cluster.cut_for_incus.iter_mut().for_each(|links| links.fill(false));
        cluster.run(300);
    };
    play(fault, ALL_CLOSE);
}

#[test]
fn the_lease_needs_no_database() {
    let fault = |cluster: &mut Cluster| {
        cluster.has_database = false;
        cluster.run(3600);
        cluster.assert_protected();
    };
    play(fault, NO_HARM);
}

#[test]
fn an_upgrade_closes_no_valve() {
    for pause in [0, 1, 2, 3, 5, 20] {
        let fault = |cluster: &mut Cluster| {
            for seat in cluster.seats() {
                cluster.stop_agent(seat);
                cluster.run(pause);
            }
            cluster.run(12);
            assert!(cluster.members.iter().all(|it| it.agent.is_none() && it.server.valve.is_none()));
            cluster.run(3600);
        };
        play(fault, NO_HARM);
    }
}

#[test]
fn the_last_agent_releases_when_all_others_stop_at_once() {
    for deaf_for in [0, 5] {
        let fault = |cluster: &mut Cluster| {
            cluster.seats().skip(1).for_each(|seat| cluster.stop_agent(seat));
            cluster.cut(|_, to| to == 0 && deaf_for > 0);
            cluster.run(deaf_for);
            cluster.heal();
            cluster.run(120);
        };
        play(fault, NO_HARM);
    }
}

#[test]
fn agents_that_crash_and_restart_close_no_valve() {
    let fault = |cluster: &mut Cluster| {
        cluster.members.iter_mut().for_each(|member| (member.agent, member.is_stopped) = (None, true));
        cluster.run(30);
    };
    play(fault, NO_HARM);
}

#[test]
fn agents_that_hang_close_their_valves() {
    let hang = |cluster: &mut Cluster, agents: usize| {
        cluster.members.iter_mut().take(agents).for_each(|member| member.is_frozen = true);
        cluster.run(300);
    };
    play(|cluster| hang(cluster, 1), ONE_RESET);
    play(|cluster| hang(cluster, usize::MAX), ALL_CLOSE);
}

#[test]
fn servers_that_fail_one_a_minute_close_no_valve() {
    let fault = |cluster: &mut Cluster| {
        for seat in cluster.seats().skip(1) {
            cluster.power_off(seat, 600);
            cluster.run(60);
        }
        cluster.run(600);
    };
    play(fault, NO_HARM);
}

#[test]
fn a_majority_that_fails_at_once_closes_the_other_valves() {
    let fault = |cluster: &mut Cluster| {
        (0..=cluster.members.len() / 2).for_each(|seat| cluster.power_off(seat, 1200));
        cluster.run(1200);
    };
    play(fault, |members| (0, (members - 1) / 2));
}

#[test]
fn a_noisy_network_closes_no_valve() {
    let fault = |cluster: &mut Cluster| {
        cluster.noise = 10;
        cluster.run(600);
    };
    play(fault, NO_HARM);
}

#[test]
fn no_set_of_cut_links_resets_half_of_the_members() {
    for members in 3..=5 {
        let armed = Cluster::armed(members, 0);
        let (sets, mut resets) = (1_u32 << (members * (members - 1) / 2), 0);
        for set in 0..sets {
            let mut cluster = armed.clone();
            cluster.cut(|a, b| set >> (a.max(b) * (a.max(b) - 1) / 2 + a.min(b)) & 1 == 1);
            cluster.run(120);
            recover(&mut cluster);
            assert!(2 * cluster.harm().0 < members, "{members} members, set {set:b}");
            cluster.assert_protected();
            resets += cluster.harm().0;
        }
        println!("{members} members, {sets} sets of cut links: {resets} resets");
        assert!(resets > 0);
    }
}

fn random_fault(cluster: &mut Cluster) {
    let (seat, other) = (cluster.below(cluster.members.len()), cluster.below(cluster.members.len()));
    let troubles = [
        Trouble::DiskFails,
        Trouble::DiskFailsLate,
        Trouble::ValveFails,
        Trouble::ValveFailsLate,
        Trouble::DiesAfter(cluster.below(4) as u8),
    ];
    match cluster.below(14) {
        0 | 1 => cluster.cut(|a, b| a == seat || b == seat),
        2 => cluster.cut_for_agents[seat][other] = seat != other,
        3 => cluster.cut_for_incus[seat].fill(true),
        4 => cluster.heal(),
        5 => {
            let seconds = cluster.below(90) as u64;
            cluster.power_off(seat, seconds);
        }
        6 => cluster.members[seat].agent = None,
        7 => cluster.members[seat].is_frozen = true,
        8 => cluster.stop_agent(seat),
        9 => cluster.members[seat].server.trouble = troubles[cluster.below(troubles.len())],
        10 => cluster.members[seat].is_wished_armed ^= true,
        _ => {
            for member in &mut cluster.members {
                member.agent.take_if(|_| member.is_stopped);
                (member.is_stopped, member.is_frozen, member.server.trouble) = (false, false, Trouble::None);
            }
        }
    }
}

#[test]
fn after_random_faults_all_members_work_again() {
    let (mut starts, mut refused) = (0, 0);
    for seed in 0..500 {
        let mut cluster = Cluster::armed(3 + seed as usize % 3, seed);
        cluster.noise = cluster.below(10);
        for _ in 0..30 {
            random_fault(&mut cluster);
            let seconds = cluster.below(60) as u64;
            cluster.run(seconds);
        }
        recover(&mut cluster);
        // A peer may keep the bar of an attempt that was given up. The member then names the remedy.
        for seat in cluster.seats() {
            let report = cluster.report(seat);
            if let Some(hindrance) = report.hindrance {
                assert!(hindrance.ends_with("reboot it") && report.valve == Valve::Released, "seed {seed}");
                cluster.power_off(seat, 0);
                cluster.run(90);
                refused += 1;
            }
        }
        assert!(cluster.valves().iter().all(|valve| *valve == Valve::Open), "seed {seed}: {cluster:#?}");
        cluster.assert_protected();
        starts += cluster.starts;
    }
    println!("{starts} second copies were started, and {refused} members needed a reboot to arm again");
    assert!(starts >= 100);
}
