//! Runs a failure scenario with a simulated site and real `apelora` processes.

use std::time::Duration;

use apelora_lab::incus::EventKind;
use apelora_lab::site::Site;
use serde_json::Value;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};

use super::case::{Action, Case, Line};
use super::check::Check;
use super::harness::Harness;
use super::phrase::Servers;
use super::step::{InstanceAction, Step};
use super::stopwatch::Stopwatch;

/// Interval between repeated checks.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Polling interval for checks that have to run a command.
const COMMAND_INTERVAL: Duration = Duration::from_secs(2);

/// A check fails only after its time limit multiplied by this factor.
///
/// A check that passes after the original limit is reported as late. Time spent waiting for a CPU does not
/// count.
const TIMEOUT_FACTOR: u32 = 3;

/// Limits the number of concurrent scenarios. If the machine has spare CPU capacity, a running scenario
/// returns its semaphore permit early, so that more scenarios can run.
static SLOTS: Semaphore = Semaphore::const_new(12);
/// How long CPU load is measured to decide whether another scenario may start.
const LOAD_WINDOW: Duration = Duration::from_secs(5);

/// The outcome of a scenario.
pub(super) struct Outcome {
    pub(super) duration: Duration,
    /// The checks that passed after their time limit, each with its delay.
    pub(super) late: Vec<String>,
    /// Success, or the reason for the failure.
    pub(super) result: Result<(), String>,
    /// Everything that happened, in order.
    pub(super) transcript: String,
}

/// Runs a scenario to its end or its first failure.
pub(super) async fn play(case: &Case) -> Outcome {
    let slot = SLOTS.acquire().await.ok();
    let began = Instant::now();
    match Harness::start(case).await {
        Err(error) => Outcome {
            duration: began.elapsed(),
            late: Vec::new(),
            result: Err(error),
            transcript: String::new(),
        },
        Ok(harness) => {
            let (asked, late) = (vec![None; case.never.len()], Vec::new());
            let mut night = Night { slot, watch: Stopwatch::start(), asked, late, case, harness };
            let result = night.run().await;
            let result = result.map_err(|error| format!("{} {error}", night.harness.clock(Instant::now())));
            Outcome {
                duration: began.elapsed(),
                late: night.late,
                result,
                transcript: night.harness.transcript(),
            }
        }
    }
}

struct Night<'a> {
    /// This scenario's concurrency slot. Releasing it lets another scenario start.
    slot: Option<SemaphorePermit<'static>>,
    /// Detects whether the machine that runs the tests is overloaded.
    watch: Stopwatch,
    case: &'a Case,
    harness: Harness,
    /// For each `never` line of the scenario, the time at which the line's command was last run.
    asked: Vec<Option<Instant>>,
    late: Vec<String>,
}

impl Night<'_> {
    async fn run(&mut self) -> Result<(), String> {
        for line in &self.case.actions {
            self.harness.record(&line.text);
            self.act(line).await?;
        }
        self.check_invariants().await
    }

    async fn act(&mut self, line: &Line<Action>) -> Result<(), String> {
        let began = Stopwatch::start();
        let wrong = |error: &str| format!("{} (line {}): {}", line.text, line.number, clip(error));
        match &line.parsed {
            Action::After(pause, step) => {
                while began.elapsed() < *pause {
                    self.check_invariants().await?;
                    sleep(POLL_INTERVAL.min(*pause)).await;
                }
                self.harness.mark();
                do_step(&mut self.harness, step).await.map_err(|error| wrong(&error))
            }
            Action::Within(time, check) => loop {
                self.check_invariants().await?;
                let found = mismatch(&self.harness, check, true).await.map_err(|error| wrong(&error))?;
                let late = began.elapsed().saturating_sub(*time);
                let Some(state) = found else {
                    if late > poll_interval(check) {
                        self.late.push(format!("line {} {} s late", line.number, late.as_secs() + 1));
                    }
                    return Ok(());
                };
                if began.elapsed_without_cpu_wait() > *time * TIMEOUT_FACTOR {
                    return Err(wrong(&state));
                }
                sleep(poll_interval(check)).await;
            },
            Action::For(time, check) => loop {
                self.check_invariants().await?;
                if let Some(state) =
                    mismatch(&self.harness, check, true).await.map_err(|error| wrong(&error))?
                {
                    return Err(wrong(&format!("after {} s {state}", began.elapsed().as_secs())));
                }
                if began.elapsed() > *time {
                    return Ok(());
                }
                sleep(poll_interval(check)).await;
            },
        }
    }

    /// Checks the safety invariants and the scenario's `never` conditions.
    async fn check_invariants(&mut self) -> Result<(), String> {
        if self.slot.is_some() && self.watch.elapsed() > LOAD_WINDOW {
            self.slot = self.slot.take().filter(|_| !self.watch.has_spare_cpu());
            self.watch = Stopwatch::start();
        }
        if let (Some(twice), false) =
            (self.harness.site.cluster().ran_twice().first(), self.case.setup.may_run_twice)
        {
            return Err(twice.kind.to_string());
        }
        self.harness.check_running()?;
        for (line, asked) in self.case.never.iter().zip(&mut self.asked) {
            if asked.is_some_and(|asked| asked.elapsed() < poll_interval(&line.parsed)) {
                continue;
            }
            *asked = Some(Instant::now());
            if mismatch(&self.harness, &line.parsed, false).await?.is_none() {
                return Err(format!("{} (line {})", line.text, line.number));
            }
        }
        Ok(())
    }
}

/// Truncates long output.
fn clip(text: &str) -> String {
    let mut start: String = text.chars().take(240).collect();
    if start.len() < text.len() {
        start.push('…');
    }
    start
}

fn poll_interval(check: &Check) -> Duration {
    if matches!(check, Check::Command { .. }) { COMMAND_INTERVAL } else { POLL_INTERVAL }
}

/// Executes a step, during the scenario or its setup.
pub(super) async fn do_step(harness: &mut Harness, step: &Step) -> Result<(), String> {
    match step {
        Step::Site(change) => {
            let lost = lost_power(&harness.site);
            change(&harness.site).map_err(|error| error.to_string())?;
            for (server, times) in lost_power(&harness.site) {
                let before = lost.iter().find(|(known, _)| *known == server).map_or(0, |(_, times)| *times);
                *harness.manual_power_offs.entry(server).or_default() += times - before;
            }
            Ok(())
        }
        Step::Operator { instance, action } => {
            let cluster = harness.site.cluster();
            let done = match action {
                InstanceAction::Move(to) => cluster.move_instance("default", instance, to).await,
                InstanceAction::Start => cluster.start_instance("default", instance).await,
                InstanceAction::Stop => cluster.stop_instance("default", instance).await,
            };
            done.map_err(|error| error.to_string())
        }
        Step::Worker { number, action } => harness.control_worker(*number, *action).await,
        Step::Lock(locked) => harness.lock(*locked).await,
        Step::Lease(hours) => harness.prolong_lease(*hours).await,
        Step::Command { command, fails, says } => {
            let done = harness.command(command).await?;
            let answer = done.text();
            if done.code != i32::from(*fails) {
                return Err(format!("it ended with exit code {}: {answer}", done.code));
            }
            match says {
                Some(text) if !answer.contains(text) => Err(format!("it said: {answer}")),
                _ => Ok(()),
            }
        }
    }
}

/// Returns the number of times that each server has lost power.
fn lost_power(site: &Site) -> Vec<(String, usize)> {
    let events = site.cluster().events();
    let times = |server: &String| {
        let lost = |what: &EventKind| matches!(what, EventKind::PowerOff(name) if name == server);
        (server.clone(), events.iter().filter(|happening| lost(&happening.kind)).count())
    };
    site.cluster().members().iter().map(times).collect()
}

/// Returns why a check fails, or `None` if it passes. If `since_last_step` is set, the check sees only log
/// lines written since the scenario's latest step.
async fn mismatch(harness: &Harness, check: &Check, since_last_step: bool) -> Result<Option<String>, String> {
    let site = &harness.site;
    let on = |instance: &str| site.cluster().running_on("default", instance);
    let unless = |condition: bool, state: String| Ok((!condition).then_some(state));
    match check {
        Check::Power { servers, on } => {
            let has = |server: &str| site.cluster().has_power(server).unwrap_or_default();
            let word = if *on { "off" } else { "on" };
            unless(
                servers.satisfy(|server| has(server) == *on),
                format!("{} is {word}", servers.names.join(", ")),
            )
        }
        Check::SwitchedOff { servers, times } => {
            let lost = lost_power(site);
            let count = |server: &str| {
                let lost = lost.iter().find(|(known, _)| known == server).map_or(0, |(_, times)| *times);
                lost - harness.manual_power_offs.get(server).copied().unwrap_or_default()
            };
            let counts: Vec<usize> = servers.names.iter().map(|server| count(server)).collect();
            unless(
                servers.satisfy(|server| count(server) >= *times),
                format!("it was switched off {counts:?} times"),
            )
        }
        Check::Sent(servers) => {
            let asked = |server: &str| site.bmc(server).is_ok_and(|bmc| bmc.power_off_requests() > 0);
            unless(servers.satisfy(asked), "no power-off has reached its BMC".to_owned())
        }
        Check::RunsOn { instance, server } => {
            unless(on(instance) == [server.clone()], format!("it runs on {:?}", on(instance)))
        }
        Check::RunsElsewhere { instance, server } => {
            let here = on(instance);
            unless(!here.is_empty() && !here.contains(server), format!("it runs on {here:?}"))
        }
        Check::Runs { instance, runs } => {
            unless(on(instance).is_empty() != *runs, format!("it runs on {:?}", on(instance)))
        }
        Check::AllRun => {
            let names = site.cluster().instances().into_iter().map(|instance| instance.name);
            let down: Vec<String> = names.filter(|name| on(name).is_empty()).collect();
            unless(down.is_empty(), format!("these do not run: {}", down.join(", ")))
        }
        Check::StartedBefore { first, second, gap } => {
            let latest = |instance: &str| site.cluster().start_times("default", instance).pop();
            let (Some(first), Some(second)) = (latest(first), latest(second)) else {
                return Ok(Some("they have not both started".to_owned()));
            };
            let state = format!("they started at {} and {}", harness.clock(first), harness.clock(second));
            unless(first < second && second - first >= *gap, state)
        }
        Check::StartedTogether(time) => {
            let mut starts = site.cluster().events();
            starts.retain(|event| matches!(event.kind, EventKind::Started { .. }));
            let (Some(first), Some(last)) = (starts.first(), starts.last()) else {
                return Ok(Some("nothing has started".to_owned()));
            };
            unless(last.at - first.at <= *time, format!("they took {} s", (last.at - first.at).as_secs()))
        }
        Check::Listed { servers, status } => {
            let listed = listed(site).await;
            let is = |server: &str| listed.iter().any(|(name, word)| name == server && word == status);
            unless(servers.satisfy(is), format!("it lists {listed:?}"))
        }
        Check::Says { worker, text } => {
            let said = harness.log_lines(*worker, since_last_step);
            unless(said.iter().any(|line| line.contains(text)), "it did not say so".to_owned())
        }
        Check::Metrics { worker, text } => {
            let (_, metrics) = harness.get(*worker, "/metrics").await?;
            unless(metrics.contains(text), "they have not".to_owned())
        }
        Check::Ready { worker, ready } => {
            let (status, answer) = harness.get(*worker, "/readyz").await?;
            unless((status == 200) == *ready, format!("/readyz answers {status} {answer}"))
        }
        Check::Command { command, says, text } => {
            let done = harness.command(command).await?;
            if done.code == 2 {
                return Err(done.text());
            }
            unless(done.text().contains(text) == *says, format!("it says: {}", done.text()))
        }
    }
}

impl Servers {
    fn satisfy(&self, condition: impl Fn(&str) -> bool) -> bool {
        if self.any {
            self.names.iter().any(|name| condition(name))
        } else {
            self.names.iter().all(|name| condition(name))
        }
    }
}

/// Returns each server's name and status according to the Incus database leader. The list is empty if that
/// database has no leader.
async fn listed(site: &Site) -> Vec<(String, String)> {
    let Some(leader) = site.cluster().leader() else { return Vec::new() };
    let asked = site.cluster().request(&leader, "GET", "/1.0/cluster/members?recursion=1", None);
    let Ok(Ok(Some((_, body)))) = timeout(Duration::from_secs(2), asked).await else { return Vec::new() };
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let members = body["metadata"].as_array().cloned().unwrap_or_default();
    members.iter().map(|member| (text(&member["server_name"]), text(&member["status"]))).collect()
}
