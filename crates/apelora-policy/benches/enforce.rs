//! Benchmarks policy decisions. `cargo bench -p apelora-policy` prints the timings, and fails if they exceed
//! the bounds in this file.

// A benchmark reports by printing and panicking.
#![allow(clippy::print_stdout, clippy::expect_used)]

use std::hint::black_box;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use apelora_policy::{Creds, Identity, PolicyTarget, RuleSettings, Rules, Source, sample};

const ROUNDS: u32 = 100_000;

fn caller(system: bool, project: &str, roles: &[&str]) -> Creds {
    let identity = Identity {
        user_id: Some("0123456789abcdef0123456789abcdef".to_owned()),
        system_scope: system.then(|| "all".to_owned()),
        project_id: (!system).then(|| project.to_owned()),
        roles: roles.iter().map(|role| (*role).to_owned()).collect(),
        ..Identity::default()
    };
    Creds::from_identity(&identity, None)
}

fn mean_time(rounds: u32, mut work: impl FnMut()) -> Duration {
    let start = Instant::now();
    for _ in 0..rounds {
        work();
    }
    start.elapsed() / rounds
}

fn main() -> ExitCode {
    let rules = Rules::compile(&[], &RuleSettings::default()).expect("the built-in rules can be loaded");
    let callers = [
        ("operator", caller(true, "", &["admin", "manager", "member", "reader"])),
        ("owner's member", caller(false, "project-of-the-owner", &["member", "reader"])),
        ("lessee's reader", caller(false, "project-of-the-lessee", &["reader"])),
        ("outsider", caller(false, "project-of-somebody-else", &["admin", "manager", "member", "reader"])),
    ];
    let names = ["baremetal:node:get", "baremetal:node:set_maintenance", "baremetal:node:maintenance:remove"];
    let mut slowest = Duration::ZERO;
    for (persona, creds) in &callers {
        for name in names {
            let target =
                PolicyTarget::node(creds, Some("project-of-the-owner"), Some("project-of-the-lessee"));
            let time = mean_time(ROUNDS, || {
                black_box(rules.enforce(black_box(name), creds, &target).allowed);
            });
            println!("{:>9} ns  {name} for the {persona}", time.as_nanos());
            slowest = slowest.max(time);
        }
    }
    let nodes: Vec<String> = (0..1_000).map(|i| format!("project-{}", i % 7)).collect();
    let list = mean_time(100, || {
        for (persona, creds) in &callers {
            let visible = nodes
                .iter()
                .filter(|owner| {
                    rules.enforce(names[0], creds, &PolicyTarget::node(creds, Some(owner), None)).allowed
                })
                .count();
            black_box((persona, visible));
        }
    }) / 4;
    println!("{:>9} µs  which of 1,000 nodes may a caller see", list.as_micros());
    let file = sample();
    let compile = mean_time(20, || {
        let source = Source { name: "policy.yaml", text: &file };
        black_box(Rules::compile(&[source], &RuleSettings::default()).is_ok());
    });
    println!("{:>9} µs  loading a policy file with all rules", compile.as_micros());

    let within_bounds = slowest < Duration::from_micros(5) && list < Duration::from_millis(5);
    if within_bounds { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
