//! Holds the alert rules and the dashboard against the table of findings.
//!
//! Each of their texts consists of sentences from `statements.txt`. A description may then end with one remedy.

use std::path::{Path, PathBuf};
use std::{env, fs};

use apelora_fencing::ReasonCode;
use apelora_status::text::ReasonText as _;
use serde_json::Value;

use crate::FindingCode;

const ALERTS: &str = "docs/alerts.yml";
const DASHBOARD: &str = "docs/grafana.json";
const ALERT_TESTS: &str = "tests/alerts/alerts.test.yml";

/// The alerts and panels that give advice, each with its remedy.
fn advice() -> Vec<(&'static str, &'static str)> {
    vec![
        ("May run twice", FindingCode::MayRunTwice.kind().remedy),
        ("ApeloraMayRunTwice", FindingCode::MayRunTwice.kind().remedy),
        ("ApeloraPowerOffFailed", ReasonCode::ReadbackTimeout.remedy()),
        ("ApeloraMemberNotProvenOff", FindingCode::NotProvenOff.kind().remedy),
        ("ApeloraLockedMemberOffline", FindingCode::LockedAndSilent.kind().remedy),
        ("ApeloraPlannedWorkOverdue", FindingCode::WorkOverdue.kind().remedy),
        ("ApeloraBmcNotChecked", FindingCode::CheckOverdue.kind().remedy),
        ("ApeloraBmcCertificateEnds", FindingCode::CertificateEnds.kind().remedy),
        ("ApeloraNoLeader", FindingCode::NoLeader.kind().remedy),
        ("ApeloraHoldOverdue", FindingCode::LockOverdue.kind().remedy),
        ("ApeloraAnotherFellSilent", ReasonCode::AnotherFellSilent.remedy()),
        ("ApeloraMemberStillRuns", ReasonCode::StillRuns.remedy()),
        ("ApeloraInstancesWaitForBoot", ReasonCode::Booting.remedy()),
        ("ApeloraMemberDistrusted", ReasonCode::Distrusted.remedy()),
        ("ApeloraOtherHardware", ReasonCode::HardwareMismatch.remedy()),
        ("ApeloraBmcMapInvalid", ReasonCode::MappingInvalid.remedy()),
    ]
}

fn statements() -> impl Iterator<Item = &'static str> {
    include_str!("statements.txt").lines().filter(|line| !line.starts_with('#'))
}

/// An annotation of an alert, or a text of a panel.
#[derive(Debug)]
struct MonitoringText {
    owner: String,
    key: String,
    words: String,
}

impl MonitoringText {
    /// Returns the text with only its known statements, and its owner's remedy.
    fn expected(&self) -> String {
        let sentences = self.words.split_inclusive(". ").map(str::trim_end);
        let known = sentences.filter(|it| statements().any(|known| known == it.trim_end_matches('.')));
        known.chain(self.remedy()).collect::<Vec<_>>().join(" ")
    }

    fn remedy(&self) -> Option<&'static str> {
        let (_, remedy) = advice().into_iter().find(|(owner, _)| *owner == self.owner)?;
        (self.key == "description").then_some(remedy)
    }
}

/// Reads all annotations. Panics at any form but `key: "text"` on one line, so that none is missed.
fn annotations(rules: &str) -> Vec<MonitoringText> {
    let mut texts = Vec::new();
    assert_eq!(rules.matches("annotations").count(), rules.matches("- alert: ").count());
    for rule in rules.split("- alert: ").skip(1) {
        let owner = rule.lines().next().unwrap();
        let (_, block) = rule.split_once("\n        annotations:\n").expect(owner);
        let lines = block.lines().filter(|line| !line.is_empty() && !line.trim_start().starts_with('#'));
        for line in lines.map_while(|line| line.strip_prefix("         ")) {
            let (key, quoted) = line.trim().split_once(": ").expect(line);
            let words = serde_json::from_str(quoted).expect(line);
            texts.push(MonitoringText { owner: owner.to_owned(), key: key.to_owned(), words });
        }
    }
    texts
}

/// Collects the descriptions and the contents of text panels, at any depth.
fn panel_texts(value: &Value) -> Vec<MonitoringText> {
    let own = ["description", "content"].into_iter().filter_map(|key| {
        let owner = value["title"].as_str().unwrap_or_default().to_owned();
        Some(MonitoringText { owner, key: key.to_owned(), words: value[key].as_str()?.to_owned() })
    });
    let fields = value.as_object().into_iter().flat_map(|object| object.values());
    own.chain(fields.chain(value.as_array().into_iter().flatten()).flat_map(panel_texts)).collect()
}

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)
}

fn read(file: &str) -> String {
    fs::read_to_string(path(file)).expect(file)
}

#[test]
fn alerts_and_panels_give_only_the_advice_of_the_table() {
    #[expect(clippy::disallowed_methods, reason = "a switch for the person who runs the test")]
    let may_write = env::var_os("APELORA_TEST_WRITE").is_some();
    let mut texts = annotations(&read(ALERTS));
    texts.retain(|text| text.key != "runbook_url");
    texts.extend(panel_texts(&serde_json::from_str(&read(DASHBOARD)).unwrap()));
    for text in texts.iter().filter(|text| text.words != text.expected()) {
        assert!(
            may_write && text.remedy().is_some(),
            "{text:?} should be {:?}. List a plain statement in statements.txt. For advice, name its finding in \
             `advice`, and APELORA_TEST_WRITE=1 writes the remedy.",
            text.expected()
        );
        let [old, new] = [text.words.clone(), text.expected()].map(|words| Value::from(words).to_string());
        for file in [ALERTS, DASHBOARD, ALERT_TESTS] {
            fs::write(path(file), read(file).replace(&old, &new)).expect(file);
        }
    }
    for (owner, remedy) in advice() {
        assert!(texts.iter().any(|it| it.owner == owner && it.remedy() == Some(remedy)), "{owner} is gone");
    }
    for statement in statements() {
        assert!(texts.iter().any(|text| text.words.contains(statement)), "nothing says {statement:?}");
    }
}

#[test]
fn advice_of_its_own_is_noticed_in_any_alert_or_panel() {
    let rule = "- alert: New\n        annotations:\n          action: \"Pull its cables.\"\n";
    let borrowed = FindingCode::ProvenOff.kind().remedy;
    let row = serde_json::json!({"panels": [{"panels": [
        {"title": "New", "description": "It should be under 20 minutes. Otherwise reset the BMC."},
        {"title": "May run twice", "description": borrowed},
        {"type": "text", "options": {"content": "Stop one copy."}},
    ]}]});
    let texts = annotations(rule).into_iter().chain(panel_texts(&row));
    assert_eq!(texts.filter(|text| text.words != text.expected()).count(), 4);
}
