use apelora_status::forecast::Doubt;

use super::*;

mod monitoring;

#[path = "../../../apelora-host/src/generated_docs.rs"]
mod generated_docs;

#[test]
fn the_manual_has_the_table() {
    let mut table =
        "| `code` | level | may pass | meaning | action, if required |\n|---|---|---|---|---|\n".to_owned();
    for code in FindingCode::ALL {
        let FindingKind { code, levels, passing, runbook, cause, remedy } = code.kind();
        let name = |level: &Level| match level {
            Level::Protected => "note".to_owned(),
            _ => format!("`{}`", level.as_str()),
        };
        let is_urgent = (levels, passing) == (&[Level::Down], Passing::AtStart);
        let levels = levels.iter().map(name).collect::<Vec<_>>().join(" or ");
        let passing = match passing {
            Passing::Never => String::new(),
            Passing::AtStart if is_urgent => "at a start".to_owned(),
            Passing::AtStart => format!("at a start, in {} s", passing.secs()),
            Passing::AtJoin => format!("at a join, in {} s", passing.secs()),
            Passing::Within(_) | Passing::OnRenewal => format!("in {} s", passing.secs()),
        };
        let link = runbook.map_or_else(String::new, |(text, path)| {
            let (page, anchor) = path.split_at(path.find('#').unwrap_or(path.len()));
            format!("[{text}]({page}.md{anchor})")
        });
        table += &format!(
            "| `{code}` | {levels} | {passing} | {cause} | {} |\n",
            format!("{remedy} {link}").trim()
        );
    }
    generated_docs::check("docs/status.md", &table);
}

#[test]
fn doubts_and_the_states_of_a_failed_server_have_rows() {
    let failed = [
        "silent",
        "booting",
        "being_switched_off",
        "not_proven_off",
        "proven_off",
        "restarting_elsewhere",
        "unknown",
    ];
    for code in failed.into_iter().chain(Doubt::ALL.iter().map(<&str>::from)) {
        assert!(code.parse::<FindingCode>().is_ok(), "{code}");
    }
}

#[test]
fn a_code_is_looked_up_in_the_table_and_then_among_the_reasons() {
    let passing = |code| FindingKind::of(code).map(|kind| kind.passing);
    assert_eq!(passing("not_armed"), Some(Passing::Within(60)));
    assert_eq!(passing("view_disagrees"), Some(Passing::Within(60)));
    assert_eq!(passing("not_mapped"), Some(Passing::Never));
    assert_eq!(passing("of_a_newer_version"), None);
}
