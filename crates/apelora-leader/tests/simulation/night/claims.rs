//! Checks the rule TRUE: what the verdict says about a power-off, a restart or a server to switch on is so.
//!
//! A sentence may be out of date for as long as the cluster and the leader need to notice a change. [`findings`] checks
//! what each code asserts, whatever its words are.

mod checks;
pub(super) mod consistency;
mod findings;
mod remedies;
mod world;

use std::collections::BTreeMap;

use apelora_api::Status;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::stored_rows::MemberColumns;

use super::instances::Guest;
use super::promises::TIME_TO_NOTICE;
use super::site::ms;
use super::workers::Night;

/// What a sentence says about each server or instance that it is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    Off,
    WillBeSwitchedOff,
    BeingSwitchedOff,
    WasSentPowerOff,
    NotSwitchedOff,
    LeftOn,
    /// As many of the server's instances as the sentence says run on other servers.
    InstancesRunElsewhere,
    RunsAgain,
    BeingRestarted,
    /// The instances wait for the servers, and each of the servers has one of them.
    WaitsForServer,
}

/// The words that make a claim.
const PHRASES: [(&str, Claim); 28] = [
    (" is fenced (BMC reads Off).", Claim::Off),
    (" are fenced (BMC reads Off).", Claim::Off),
    (": fenced (BMC reads Off) ", Claim::Off),
    (" is fenced (BMC power-off).", Claim::WasSentPowerOff),
    (" are fenced (BMC power-off).", Claim::WasSentPowerOff),
    (": fenced (BMC power-off) ", Claim::WasSentPowerOff),
    (" is fenced (BMC power-off).", Claim::Off),
    (" are fenced (BMC power-off).", Claim::Off),
    (" fenced (storage lease)", Claim::Off),
    (" fenced (confirmed manually", Claim::Off),
    (": fenced (BMC power-off) ", Claim::Off),
    ("Repair it and power it on", Claim::Off),
    ("will be fenced by its BMC", Claim::WillBeSwitchedOff),
    ("being fenced (BMC power-off)", Claim::BeingSwitchedOff),
    (" sent a power-off, but", Claim::WasSentPowerOff),
    ("the power-off was sent", Claim::WasSentPowerOff),
    (" was not powered off", Claim::NotSwitchedOff),
    (" left powered on", Claim::LeftOn),
    (" instances run on other servers", Claim::InstancesRunElsewhere),
    (" instance runs on another server", Claim::InstancesRunElsewhere),
    (" runs again", Claim::RunsAgain),
    (" run again", Claim::RunsAgain),
    (" is being restarted", Claim::BeingRestarted),
    (" are being restarted", Claim::BeingRestarted),
    (" is down until you power on ", Claim::WaitsForServer),
    (" are down until you power on ", Claim::WaitsForServer),
    (" is powered on.", Claim::WaitsForServer),
    (" are powered on.", Claim::WaitsForServer),
];

#[derive(Debug, Default)]
pub(super) struct Claims {
    /// For each server, its power-off requests and its power-offs when it last sent heartbeats.
    before: BTreeMap<usize, (usize, usize)>,
    /// Since when each false claim about a server or an instance has been made.
    false_since: BTreeMap<(Claim, usize), u64>,
}

/// A sentence, and the servers and instances that it is about.
struct Said<'a> {
    text: &'a str,
    servers: Vec<usize>,
    instances: Vec<usize>,
}

impl<'a> Said<'a> {
    /// A sentence of a finding is about the finding's `members`, whichever other servers it names.
    fn new(night: &Night, text: &'a str, members: &[String]) -> Self {
        let words: Vec<_> = text.split(|letter: char| !letter.is_alphanumeric()).collect();
        let is_meant = |name: &str| match members {
            [] => words.contains(&name),
            _ => members.iter().any(|member| member == name),
        };
        let (servers, guests) = (&night.site.servers, &night.guests.all);
        Self {
            text,
            servers: (0..servers.len()).filter(|n| is_meant(servers[*n].name.as_str())).collect(),
            instances: (0..guests.len()).filter(|g| words.contains(&&*guests[*g].id.name)).collect(),
        }
    }

    /// The number in "its 3 instances", "2 of 3 instances" or "its instance".
    fn count(&self) -> usize {
        let clause = self.text.split(", ").find(|clause| clause.contains("other server")).unwrap_or_default();
        clause.split(' ').find_map(|word| word.parse().ok()).unwrap_or(1)
    }
}

impl Claims {
    pub(super) fn check(&mut self, night: &mut Night, status: &Status) {
        consistency::check(night, status);
        for (n, server) in night.site.servers.iter().enumerate() {
            let is_alive = server.heartbeat + night.site.offline_after / 2 >= night.now && server.powered;
            if is_alive && !has_open_record(night, n) {
                self.before.insert(n, (server.power_off_requests, server.times_switched_off));
            }
        }
        let findings = status.findings.iter().map(|finding| (&finding.sentence, finding.members.as_slice()));
        let advice =
            status.findings.iter().filter_map(|it| Some((&it.advice.as_ref()?.text, it.members.as_slice())));
        let states =
            status.servers.iter().map(|server| (&server.sentence, std::slice::from_ref(&server.name)));
        let (mut untrue, mut made) = (BTreeMap::new(), 0);
        for (all, members) in findings.chain(advice).chain(states).chain([(&status.headline, [].as_slice())])
        {
            for text in all.split_inclusive(". ").flat_map(|sentence| sentence.split("; ")) {
                for (_, claim) in PHRASES.iter().filter(|(phrase, _)| text.contains(phrase)) {
                    let said = Said::new(night, text, members);
                    let is_about_instances = *claim >= Claim::RunsAgain;
                    let subjects = if is_about_instances { &said.instances } else { &said.servers };
                    let refuted = subjects.iter().filter(|it| !self.holds(night, *claim, **it, &said));
                    untrue.extend(refuted.map(|it| ((*claim, *it), text)));
                    made += subjects.len();
                }
            }
        }
        self.false_since.retain(|key, _| untrue.contains_key(key));
        for (key, text) in untrue {
            let since = *self.false_since.entry(key).or_insert(night.now);
            if night.now > since.saturating_add(TIME_TO_NOTICE) {
                self.false_since.insert(key, u64::MAX);
                night.invariants.check("TRUE", false, || format!("{key:?} since {since}: {text}"));
            }
        }
        if made > 0 {
            night.invariants.count("TRUE kept");
        }
    }

    /// Whether `claim` is true of the server or instance `it`.
    fn holds(&self, night: &Night, claim: Claim, it: usize, said: &Said<'_>) -> bool {
        let (now, site) = (night.now, &night.site);
        let (server, guest) = (|| &site.servers[it], || &night.guests.all[it]);
        let before = self.before.get(&it).copied().unwrap_or_default();
        let works =
            |guest: &Guest| !guest.is_in_error && guest.runs_on.iter().any(|n| site.servers[*n].runs(now));
        let restarts = |guest: &Guest| {
            night.tables.restarts.iter().filter(|(key, _)| key.instance == guest.id).collect::<Vec<_>>()
        };
        let testimony = |n: usize| night.invariants.testimonies.get(&n).copied().unwrap_or_default();
        // Only a reading of its BMC shows that a server boots, or that the BMC has failed.
        let is_off = |n: usize| {
            let server = &site.servers[n];
            // A person's word outweighs a BMC that no leader has read Off after it.
            let is_word =
                night.store.members.get(&server.name).and_then(|row| row.proof).is_some_and(|proof| {
                    proof.kind == ProofKind::Person
                        && ms(server.on_at + night.db_offset) < proof.at + night.limits.pass_interval * 2
                });
            !server.powered
                || ((is_word || testimony(n).true_at < Some(server.on_at)) && !site.is_connected(n))
        };
        match claim {
            Claim::Off => is_off(it),
            Claim::WillBeSwitchedOff => {
                let row = night.store.members.get(&server().name);
                night.store.enabled != Some(false)
                    && !row.is_some_and(|row| MemberColumns::is_locked(row) || row.disable_power_off)
                    && (now >= server().bmc_away_until.max(server().wrong_password_until)
                        || testimony(it).read_at <= Some(server().bmc_failed_at))
            }
            Claim::BeingSwitchedOff => has_open_record(night, it),
            Claim::WasSentPowerOff => server().power_off_requests > before.0,
            Claim::NotSwitchedOff => server().times_switched_off == before.1,
            Claim::LeftOn => server().powered || server().times_switched_off == before.1,
            Claim::InstancesRunElsewhere => {
                let was_taken =
                    |guest: &&Guest| restarts(guest).iter().any(|(key, _)| key.member == server().name);
                night.guests.all.iter().filter(was_taken).filter(|guest| works(guest)).count() >= said.count()
            }
            Claim::RunsAgain => works(guest()),
            Claim::BeingRestarted => {
                night.store.enabled != Some(false)
                    && restarts(guest()).iter().any(|(_, (row, _, _))| !row.step.is_final())
            }
            Claim::WaitsForServer => {
                let has_one = |n: &usize| said.instances.iter().any(|g| night.guests.all[*g].location == *n);
                let is_complete = !said.text.contains(" other");
                said.servers.contains(&guest().location)
                    && guest().runs_on.is_empty()
                    && is_off(guest().location)
                    && (!is_complete || said.servers.iter().all(has_one))
            }
        }
    }
}

fn has_open_record(night: &Night, n: usize) -> bool {
    night
        .store
        .records
        .iter()
        .any(|record| record.status.is_open() && record.member == night.site.servers[n].name)
}
