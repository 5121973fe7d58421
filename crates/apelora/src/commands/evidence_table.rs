//! Formats the evidence of a power-off as a table. Repeated readings share a row.

use apelora_client::api::Evidence;

use crate::table::{Fit, Table};

/// Formats `evidence` as a table. `max_width` is the terminal's width, or `None` without a terminal.
pub(super) fn render(evidence: &[Evidence], max_width: Option<usize>) -> String {
    let is_same =
        |a: &Evidence, b: &Evidence| (&a.kind, &a.outcome, &a.detail) == (&b.kind, &b.outcome, &b.detail);
    // Each run has at least one element.
    let runs: Vec<_> = evidence.chunk_by(is_same).collect();
    Table::new(&runs)
        .column("After", Fit::Full, |run| match run {
            [first, .., last] => format!("{:.1} s to {:.1} s", first.offset_secs, last.offset_secs),
            _ => format!("{:.1} s", run[0].offset_secs),
        })
        .column("What", Fit::Full, |run| &run[0].kind)
        .column("Outcome", Fit::Full, |run| match run.len() {
            1 => run[0].outcome.clone(),
            times => format!("{} ×{times}", run[0].outcome),
        })
        .column("Detail", Fit::Wrap, |run| &run[0].detail)
        .render(max_width)
}

#[cfg(test)]
mod tests {
    use super::*;
    use apelora_fencing::stored_rows::EvidenceTopic;

    #[test]
    fn readings_that_repeat_are_one_row() {
        let reading = |offset_secs, outcome: &str, detail: &str| Evidence {
            at: String::new(),
            offset_secs,
            reason: None,
            kind: EvidenceTopic::Power,
            outcome: outcome.to_owned(),
            detail: detail.to_owned(),
        };
        let off = (0..12).map(|n| reading(1.2 + f64::from(n), "Off", "PowerState Off"));
        let mut all = vec![reading(0.3, "On", "PowerState On")];
        all.extend(off);
        all.push(reading(14.0, "Off", "PowerState \"Off\", HTTP 200"));
        let text = render(&all, None);
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines.len(), 4, "{text}");
        assert!(lines[2].starts_with("1.2 s to 12.2 s  power  Off ×12  PowerState Off"), "{text}");
        assert!(lines[3].starts_with("14.0 s "), "another detail is another row: {text}");
    }
}
