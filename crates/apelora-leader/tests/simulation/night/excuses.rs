//! Finds the one lie or false word that has caused a double start, and keeps the counts of all excuses.
//!
//! Each proof is compared with the truth when it is stored. A double start is excused only by what was false about
//! the proof that it relied on.

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::memory_store::MemoryStore;
use apelora_fencing::proof_kind::ProofKind;

use super::invariants::Invariants;
use super::server::{BmcAnswer, Watchdog};
use super::site::Site;
use crate::data::{folder, setting};

/// The known limit that explains a fault; `None` if none does. Its name contains `limit:`.
pub(crate) type Excuse = Option<&'static str>;

const FALSE_OFF: &str = "limit: started twice, because the BMC read Off while the server ran";
const SWAPPED_FALSE_OFF: &str =
    "limit: started twice, because the BMC of a swapped entry read Off while its server ran";
const FALSE_WORD: &str = "limit: started twice, because a person called a running server off";
const FALSE_WATCHDOG: &str = "limit: started twice, because an attested watchdog did not fire";
const UNREACHABLE: &str = "limit: started twice, because the workers cannot reach a server that has booted";
pub(super) const LATE_MOVE: &str =
    "limit: started twice, because a slow move ended after the old server's boot";

/// How long a worker may rely on a reading of a BMC, in milliseconds.
const READING_LIFETIME: u64 = 30_000;

/// What was said about one server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Testimony {
    /// When its BMC was last asked.
    pub(crate) read_at: Option<u64>,
    /// When its BMC last gave a true answer.
    pub(crate) true_at: Option<u64>,
    /// When its BMC last read Off.
    pub(crate) off_at: Option<u64>,
    /// When its BMC last read Off although it had power.
    false_off_at: Option<u64>,
    proof: Option<JudgedProof>,
}

#[derive(Clone, Copy, Debug)]
struct JudgedProof {
    /// The database's time of the proof.
    at: Duration,
    /// The start of the server's latest boot at that time.
    boot: u64,
    /// Whether a dead lease was the proof, and the server had begun a new boot.
    is_during_boot: bool,
    /// The lie, if that boot had not ended.
    lie: Excuse,
}

impl Testimony {
    pub(crate) fn is_latest_off_false(&self) -> bool {
        self.off_at.is_some() && self.off_at == self.false_off_at
    }
}

impl Invariants {
    /// Compares an answer of the BMC that is mapped to member `n` with the truth.
    pub(super) fn hear_bmc(&mut self, n: usize, now: u64, answer: &BmcAnswer, site: &Site) {
        let server = &site.servers[n];
        let is_on = answer.as_ref().ok().map(|reported| reported.power.is_running());
        let is_false_off = is_on == Some(false) && server.powered;
        // The worker must see through such an Off, so it is no lie.
        let is_covered = is_false_off && site.controlled_server(n) == n && server.is_early_without_excuse();
        if is_covered {
            self.count("an Off came before the power went");
        }
        let testimony = self.testimonies.entry(n).or_default();
        let now_if = |holds: bool, before: Option<u64>| holds.then_some(now).or(before);
        testimony.read_at = Some(now);
        testimony.true_at = now_if(is_on == Some(server.powered) || is_covered, testimony.true_at);
        testimony.off_at = now_if(is_on == Some(false), testimony.off_at);
        testimony.false_off_at = now_if(is_false_off && !is_covered, testimony.false_off_at);
    }

    /// Compares the proof that has just been stored for member `n` with the truth.
    ///
    /// PROOF-LEASE: the boot that held a dead lease has ended, unless the watchdog is broken.
    pub(super) fn on_proof(&mut self, now: u64, n: usize, site: &Site, store: &MemoryStore) {
        let server = &site.servers[n];
        let proof = store.members[&server.name].proof.expect("a stored proof");
        let testimony = self.testimonies.get(&n).copied().unwrap_or_default();
        if testimony.proof.is_some_and(|judged| judged.at == proof.at) {
            return;
        }
        let lie = match proof.kind {
            // The other server still answers then, so nothing shows the swap.
            ProofKind::PowerOff if site.controlled_server(n) != n => {
                site.servers[site.controlled_server(n)].powered.then_some(SWAPPED_FALSE_OFF)
            }
            ProofKind::PowerOff => testimony.is_latest_off_false().then_some(FALSE_OFF),
            ProofKind::CutOff => None,
            ProofKind::Person => server.powered.then_some(FALSE_WORD),
            ProofKind::LeaseDead => {
                let held = store.members[&server.name].leases.first().map(|lease| lease.generation);
                let runs_on = server.holds_lease() && held == Some(server.lease_generation.0);
                let is_explained = !runs_on || server.watchdog == Watchdog::Broken;
                self.check("PROOF-LEASE", is_explained && server.watchdog != Watchdog::Absent, || {
                    format!("{} at {now}", server.name)
                });

                runs_on.then_some(FALSE_WATCHDOG)
            }
        };
        self.count(proof.kind.as_str());
        let is_during_boot = proof.kind == ProofKind::LeaseDead && lie.is_none() && server.powered;
        if is_during_boot {
            self.count("a lease was dead during a boot");
        }
        self.testimonies.entry(n).or_default().proof =
            Some(JudgedProof { at: proof.at, boot: server.on_at, is_during_boot, lie });
    }

    /// Returns the lie that makes a worker believe that the running server `n` is off.
    pub(super) fn excuse(&self, now: u64, n: usize, site: &Site, store: &MemoryStore) -> Excuse {
        let server = &site.servers[n];
        let proof = store.members[&server.name].proof?;
        let testimony = self.testimonies.get(&n)?;
        let judged = testimony.proof.filter(|judged| judged.at == proof.at)?;
        let lie = judged.lie.filter(|_| judged.boot == server.on_at);
        let lie = match proof.kind {
            ProofKind::CutOff => return None,
            ProofKind::Person | ProofKind::LeaseDead => lie,
            ProofKind::PowerOff => {
                // No BMC can be read while the map is invalid.
                let is_recent = |at: u64| now <= at.max(site.map_invalid_until) + READING_LIFETIME;
                let cannot_tell = now < server.bmc_away_until.max(server.reads_off_until)
                    || server.refused_logins > 0
                    || testimony.read_at.is_some_and(is_recent);
                let is_contradicted = testimony.true_at > testimony.off_at;
                let hides_boot =
                    testimony.false_off_at >= Some(server.on_at) && site.controlled_server(n) == n;
                lie.or(hides_boot.then_some(FALSE_OFF)).filter(|_| cannot_tell && !is_contradicted)
            }
        };
        lie.or_else(|| self.unseen_boot(now, n, site))
    }

    /// Excuses a boot of server `n` that its proof does not rule out, if no probe and no BMC could show it.
    pub(super) fn unseen_boot(&self, now: u64, n: usize, site: &Site) -> Excuse {
        let (server, testimony) = (&site.servers[n], self.testimonies.get(&n)?);
        let is_hidden = match testimony.proof? {
            JudgedProof { is_during_boot: true, .. } => true,
            JudgedProof { boot, .. } => boot != server.on_at && testimony.true_at < Some(server.on_at),
        };
        // The cluster shows a server that has sent heartbeats for a round and a pass.
        let is_listed = server.beats_since.is_some_and(|since| now > since + 25_000);
        (is_hidden && !is_listed && !site.capabilities.probes_members).then_some(UNREACHABLE)
    }
}

/// Compares the counts of all excuses in `counts` with the file `tests/data/fencing/excuses/NAME.txt`.
///
/// With `APELORA_TEST_WRITE=1`, writes that file instead.
pub(super) fn compare_with_file(name: &str, counts: &BTreeMap<&'static str, u64>) {
    let excuses = counts.iter().filter(|(situation, _)| situation.contains("limit:"));
    let lines: Vec<_> = excuses.map(|(situation, count)| format!("{count:>6} {situation}\n")).collect();
    let (path, found) = (folder().join(format!("fencing/excuses/{name}.txt")), lines.concat());
    if setting("APELORA_TEST_WRITE").is_some() {
        return std::fs::write(path, found).unwrap();
    }
    let committed = std::fs::read_to_string(&path).unwrap();
    assert!(
        found == committed,
        "The excuses have changed from\n{committed}to\n{found}Find out why. Then run this test with \
         APELORA_TEST_WRITE=1, and give the reason in the commit of {}.",
        path.display()
    );
}
