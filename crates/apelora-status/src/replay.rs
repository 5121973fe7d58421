//! Replays decisions from their stored inputs, for `apelora fence replay`.
//!
//! The input is a sequence of JSON documents, which may span several lines. Each is one of:
//!
//! * a [`World`], as stored with each decision;
//! * one test case from `guard-vectors.json` (an object with the key `input`);
//! * all of `guard-vectors.json` (an object with the key `cases`).
//!
//! The output is one line of JSON per decision.

use std::io::{self, BufRead, Read as _, Write};
use std::time::Duration;

use apelora_fencing::cluster_view::{Healing, ListedStatus, NewConnection};
use apelora_fencing::decide::{Action, Decision, Verdict, decide};
use apelora_fencing::decision_input::{LeaderLeaseFacts, MemberFacts, ViewFacts, World};
use apelora_fencing::guard::Guard;
use apelora_fencing::ids::MemberName;
use apelora_fencing::limits::Limits;
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::reason::ReasonCode;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use thiserror::Error;

use crate::text::Describe as _;

/// The maximum size of a JSON document in the input, in bytes.
const MAX_BYTES: usize = 4 << 20;

/// Why a replay stopped.
#[derive(Debug, Error)]
pub enum ReplayError {
    /// Reading or writing failed.
    #[error("line {line}: {source}")]
    Io {
        /// The line number in the input.
        line: usize,
        /// The I/O error.
        source: io::Error,
    },
    /// A JSON document in the input is neither a [`World`] nor a test case.
    #[error("line {line}, field `{field}`: {problem}")]
    Document {
        /// The input line on which the JSON document starts.
        line: usize,
        /// The path to the field.
        field: String,
        /// What is wrong.
        problem: String,
    },
    /// A document is too large.
    #[error(
        "line {line}: the document is larger than the limit of {MAX_BYTES} bytes; give one snapshot a line"
    )]
    TooLarge {
        /// The line on which the document starts.
        line: usize,
    },
}

/// The result of a replay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplaySummary {
    /// The number of worlds (decision inputs) that were replayed.
    pub worlds: usize,
    /// The number of replayed decisions that would switch a member off.
    pub intents: usize,
}

/// A test case from `guard-vectors.json`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Case {
    /// A name that describes what the case tests.
    pub name: Option<String>,
    /// The input of the decision.
    pub input: CaseInput,
    /// The expected result, which the replay ignores.
    #[serde(default)]
    pub expect: Option<Expected>,
}

/// The expected decision of a test case.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expected {
    /// `intent` or `refuse`.
    pub action: Action,
    /// All expected reasons for refusing the power-off.
    pub reasons: Vec<ReasonCode>,
}

/// The input of a test case, which describes one candidate for a power-off. Durations are in seconds.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs, reason = "the fields are named and explained by guard-vectors.json")]
pub struct CaseInput {
    pub members: Vec<CaseMember>,
    pub candidate: MemberName,
    pub offline_for_s: f64,
    pub fence_after_s: f64,
    pub open_record_for: Option<MemberName>,
    pub last_send_age_s: Option<f64>,
    pub online_after_last_send: bool,
    pub lease_held: bool,
    pub lease_remaining_s: f64,
    pub send_deadline_s: f64,
    pub margin_s: f64,
    pub mapping_valid: bool,
    pub mapped: bool,
    pub own_host: bool,
    pub person_confirmed: bool,
    pub standing_proof: bool,
    pub hold: bool,
    pub ever_online: bool,
    pub responder_online: bool,
    pub second_view_agrees: bool,
}

/// A cluster member in a test case.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs, reason = "the fields are named and explained by guard-vectors.json")]
pub struct CaseMember {
    pub name: MemberName,
    pub status: ListedStatus,
}

/// A number in a replayed test case is not a valid duration.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("`{field}` is not a number of seconds")]
pub struct InvalidDuration {
    /// The name of the invalid field.
    pub field: &'static str,
}

impl CaseInput {
    /// Converts the test case to the [`World`] and [`Limits`] that a decision needs.
    ///
    /// # Errors
    /// Fails if a field is not a valid duration. The error names the field.
    pub fn world(&self) -> Result<(World, Limits), InvalidDuration> {
        // Rounds down to milliseconds, so the result is never longer than the input.
        let duration = |field, s: f64| {
            let whole = Duration::try_from_secs_f64(s).map_err(|_| InvalidDuration { field })?;
            Ok(Duration::from_millis(
                u64::try_from(whole.as_millis()).map_err(|_| InvalidDuration { field })?,
            ))
        };
        let last_send = self.last_send_age_s.map(|s| duration("last_send_age_s", s)).transpose()?;
        let proof = match (self.person_confirmed, self.standing_proof) {
            (true, _) => Some(ProofKind::Person),
            (false, true) => Some(ProofKind::PowerOff),
            (false, false) => None,
        };
        let mut members: Vec<_> =
            self.members.iter().map(|m| MemberFacts::new(m.name.clone(), Some(m.status.clone()))).collect();
        if !members.iter().any(|m| m.name == self.candidate) {
            members.push(MemberFacts::new(self.candidate.clone(), None));
        }
        let offline_for = duration("offline_for_s", self.offline_for_s)?;
        for facts in members.iter_mut().filter(|m| m.name == self.candidate) {
            facts.offline_for = Some(offline_for);
            facts.second_view_agrees = self.second_view_agrees;
            facts.mapped = self.mapped;
            facts.own_host = self.own_host;
            facts.ever_online = self.ever_online;
            facts.proof = proof;
            facts.power_locked = self.hold;
            facts.last_send = last_send;
            facts.online_since_send = self.online_after_last_send;
        }
        let world = World {
            fence_after: duration("fence_after_s", self.fence_after_s)?,
            view: ViewFacts {
                readable: true,
                responder_online: self.responder_online,
                leader_online: true,
                healing: Healing::Off,
            },
            lease: LeaderLeaseFacts {
                held: self.lease_held,
                remaining: duration("lease_remaining_s", self.lease_remaining_s)?,
            },
            mapping_valid: self.mapping_valid,
            open: self.open_record_for.clone(),
            history_gap: None,
            failure_domain_rule: false,
            verified_only: false,
            single_view: false,
            shutdown_timeout: None,
            connection: NewConnection::Works,
            members,
        };
        let limits = Limits {
            send_deadline: duration("send_deadline_s", self.send_deadline_s)?,
            lease_margin: duration("margin_s", self.margin_s)?,
            ..Limits::PRODUCTION
        };
        Ok((world, limits))
    }
}

#[derive(Serialize)]
struct WorldLine<'a> {
    line: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    intent: Option<&'a MemberName>,
    members: Vec<MemberLine<'a>>,
}

#[derive(Serialize)]
struct MemberLine<'a> {
    member: &'a MemberName,
    action: Action,
    reasons: Vec<&'static str>,
    sentence: String,
    guards: Vec<GuardLine>,
}

#[derive(Serialize)]
struct GuardLine {
    guard: Guard,
    holds: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    sentence: String,
}

impl<'a> MemberLine<'a> {
    fn from_verdict(verdict: &'a Verdict) -> Self {
        let mut reasons: Vec<_> = verdict.reasons().into_iter().map(ReasonCode::as_str).collect();
        reasons.sort_unstable();
        let guards = verdict.findings.iter().map(|f| GuardLine {
            guard: f.guard,
            holds: f.holds(),
            reason: f.refusal.map(ReasonCode::as_str),
            sentence: f.describe(),
        });
        Self {
            member: &verdict.member,
            action: verdict.action,
            reasons,
            sentence: verdict.describe(),
            guards: guards.collect(),
        }
    }
}

/// Reads decision inputs from `input`, repeats each decision, and writes one JSON line per decision.
///
/// # Errors
/// Fails at the first document that is neither a [`World`] nor a test case. The error names the line and the
/// field. The results for earlier documents have already been written by then.
pub fn replay(mut input: impl BufRead, output: impl Write) -> Result<ReplaySummary, ReplayError> {
    let mut replay = Replayer { output, summary: ReplaySummary::default() };
    let mut document = Vec::new();
    let (mut line, mut first_line, mut open_brackets, mut parsed_len) = (0, 1, 0, 0);
    loop {
        line += 1;
        let start = document.len();
        if start == 0 {
            (first_line, open_brackets, parsed_len) = (line, 0, 0);
        }
        let mut room = input.by_ref().take((MAX_BYTES + 1 - start) as u64);
        let is_end =
            room.read_until(b'\n', &mut document).map_err(|source| ReplayError::Io { line, source })? == 0;
        if document.len() > MAX_BYTES {
            return Err(ReplayError::TooLarge { line: first_line });
        }
        if document.iter().all(u8::is_ascii_whitespace) {
            if is_end {
                return Ok(replay.summary);
            }
            document.clear();
            continue;
        }
        // Parsing after every line would take quadratic time. While brackets are open, it only serves to find a
        // syntax error early.
        open_brackets += bracket_balance(&document[start..]);
        if open_brackets > 0 && document.len() < 2 * parsed_len && !is_end {
            continue;
        }
        parsed_len = document.len();
        match serde_json::from_slice::<&RawValue>(&document) {
            Ok(raw) => replay.replay_document(first_line, raw)?,
            Err(e) if !e.is_eof() => return Err(document_error(first_line, &".", &e)),
            Err(_) if is_end => {
                return Err(document_error(first_line, &".", &"the document is not complete"));
            }
            Err(_) => continue,
        }
        document.clear();
    }
}

/// Returns how many more brackets a line of JSON opens than it closes. No JSON string spans lines.
fn bracket_balance(line: &[u8]) -> isize {
    let (mut balance, mut in_string, mut escaped) = (0, false, false);
    for byte in line {
        match byte {
            _ if escaped => escaped = false,
            b'\\' => escaped = true,
            b'"' => in_string = !in_string,
            b'[' | b'{' if !in_string => balance += 1,
            b']' | b'}' if !in_string => balance -= 1,
            _ => {}
        }
    }
    balance
}

fn document_error(line: usize, field: &impl ToString, problem: &impl ToString) -> ReplayError {
    ReplayError::Document { line, field: field.to_string(), problem: problem.to_string() }
}

fn parse<'a, T: Deserialize<'a>>(line: usize, raw: &'a RawValue) -> Result<T, ReplayError> {
    let mut json = serde_json::Deserializer::from_str(raw.get());
    serde_path_to_error::deserialize(&mut json).map_err(|e| document_error(line, e.path(), e.inner()))
}

struct Replayer<W> {
    output: W,
    summary: ReplaySummary,
}

impl<W: Write> Replayer<W> {
    fn replay_document(&mut self, line: usize, raw: &RawValue) -> Result<(), ReplayError> {
        // Detects the kind of document by its keys. The document is then parsed strictly as that kind.
        #[derive(Deserialize)]
        struct DocumentKeys<'a> {
            #[serde(borrow)]
            cases: Option<Vec<&'a RawValue>>,
            #[serde(borrow)]
            input: Option<&'a RawValue>,
        }
        let keys: DocumentKeys<'_> = parse(line, raw)?;
        match keys {
            DocumentKeys { cases: Some(cases), .. } => {
                cases.into_iter().try_for_each(|case| self.replay_case(line, case))
            }
            DocumentKeys { input: Some(_), .. } => self.replay_case(line, raw),
            DocumentKeys { .. } => {
                let world: World = parse(line, raw)?;
                self.write(line, None, &decide(&world, &Limits::PRODUCTION))
            }
        }
    }

    fn replay_case(&mut self, line: usize, raw: &RawValue) -> Result<(), ReplayError> {
        let case: Case = parse(line, raw)?;
        let (world, limits) =
            case.input.world().map_err(|e| document_error(line, &format!("input.{}", e.field), &e))?;
        let mut decision = decide(&world, &limits);
        // Keep only the candidate's verdict: for the other members, a case gives nothing but their status.
        decision.verdicts.retain(|v| v.member == case.input.candidate);
        decision.chosen = decision.verdicts.iter().position(|v| v.reasons().is_empty());
        self.write(line, case.name.as_deref(), &decision)
    }

    fn write(&mut self, line: usize, name: Option<&str>, decision: &Decision) -> Result<(), ReplayError> {
        let intent = decision.chosen().map(|v| &v.member);
        self.summary.worlds += 1;
        self.summary.intents += usize::from(intent.is_some());
        let members = decision.verdicts.iter().map(MemberLine::from_verdict).collect();
        let line_out = WorldLine { line, name, intent, members };
        let io = |source| ReplayError::Io { line, source };
        serde_json::to_writer(&mut self.output, &line_out).map_err(|e| io(e.into()))?;
        self.output.write_all(b"\n").map_err(io)
    }
}
