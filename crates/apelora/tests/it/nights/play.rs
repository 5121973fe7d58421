//! Runs a failure scenario with a simulated site and real `apelora` processes.

use std::time::Duration;

use apelora_nights::{Action, Case, Check, Command, Line, Step};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};

use super::harness::Harness;
use super::observation::{self, power_losses};
use super::site;
use super::stopwatch::Stopwatch;

const ONLY_VIRTUAL: &str = "this phrase needs the network lease, which only nights in virtual time have";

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
        let wrong = |error: &str| line.failure(&clip(error));
        match &line.parsed {
            Action::After(pause, step) => {
                while began.elapsed() < *pause {
                    self.check_invariants().await?;
                    sleep(POLL_INTERVAL.min(*pause)).await;
                }
                self.harness.mark();
                do_step(&mut self.harness, step).await.map_err(|error| wrong(&error))
            }
            Action::Within(time, check) | Action::Eventually(time, check) => loop {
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
    if matches!(check, Check::Command { .. } | Check::ExitCode { .. } | Check::Verdict { .. }) {
        COMMAND_INTERVAL
    } else {
        POLL_INTERVAL
    }
}

/// Executes a step, during the scenario or its setup.
pub(super) async fn do_step(harness: &mut Harness, step: &Step) -> Result<(), String> {
    match step {
        Step::Servers(servers, event) => {
            for server in servers {
                let before = power_losses(&harness.site, server);
                site::change_server(&harness.site, server, event).map_err(|error| error.to_string())?;
                *harness.manual_power_offs.entry(server.clone()).or_default() +=
                    power_losses(&harness.site, server) - before;
            }
            Ok(())
        }
        Step::Bmcs(servers, event) => servers
            .iter()
            .try_for_each(|server| site::change_bmc(&harness.site, server, event))
            .map_err(|error| error.to_string()),
        Step::Instance(name, event) => site::change_instance(harness.site.cluster(), name, event)
            .await
            .map_err(|error| error.to_string()),
        Step::Cluster(event) => {
            site::change_cluster(harness.site.cluster(), event);
            Ok(())
        }
        Step::Worker(number, event) => harness.control_worker(*number, *event).await,
        Step::Members(..) | Step::Person(_) => Err(ONLY_VIRTUAL.to_owned()),
        Step::Lock(locked) => harness.lock(*locked).await,
        Step::Lease(hours) => harness.prolong_lease(*hours).await,
        Step::Background(command) => {
            harness.start_command(command);
            Ok(())
        }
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

/// Returns why a check fails, or `None` if it passes. If `since_last_step` is set, the check sees only log
/// lines written since the scenario's latest step.
async fn mismatch(harness: &Harness, check: &Check, since_last_step: bool) -> Result<Option<String>, String> {
    let unless = |condition: bool, state: String| Ok((!condition).then_some(state));
    match check {
        Check::Site(condition) => Ok(observation::mismatch(harness, condition).await),
        Check::Member(..) | Check::PersonNeeded(_) => Err(ONLY_VIRTUAL.to_owned()),
        Check::Verdict { text, says } => {
            let status = Command { tenant: false, arguments: vec!["status".to_owned()] };
            let verdict = harness.command(&status).await?.text();
            unless(verdict.contains(text) == *says, format!("it says: {verdict}"))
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
        Check::ExitCode { command, code, is_expected } => {
            let done = harness.command(command).await?;
            unless(
                (u64::try_from(done.code) == Ok(*code)) == *is_expected,
                format!("it exits with {}: {}", done.code, done.text()),
            )
        }
        Check::Command { command, says, text } => {
            let done = harness.command(command).await?;
            // Wrong usage prints no result. `apelora status` has this exit code for a verdict too.
            if done.code == 2 && done.out.is_empty() {
                return Err(done.text());
            }
            unless(done.text().contains(text) == *says, format!("it says: {}", done.text()))
        }
    }
}
