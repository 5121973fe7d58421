//! Tests `apelora audit` against a real `apelora server`.

use serde_json::Value;

use crate::nodes::{TestServer, sql};

#[test]
fn the_trail_is_read_whole_in_every_form() {
    let server = TestServer::start(&[]);
    // Insert more rows than fit on one page.
    let rows: Vec<String> = (0..2_500)
        .map(|row| {
            format!(
                "('u{row}', '2026-01-01 00:00:00.000000', 'somebody', '', 'system', 'cluster.member.fenced', 'success', 's{}', \
                 'row {row}{}', '{{}}')",
                row % 2,
                if row % 100 == 0 { "\r\nand, \"more\" \u{1b}[2J" } else { "" }
            )
        })
        .collect();
    let columns = "uuid, at, \"user\", project, scope, action, outcome, member, summary, evidence";
    sql(&server, &format!("INSERT INTO apelora_audit ({columns}) VALUES {}", rows.join(", ")));

    let json = server.ok(&["audit", "list", "--format", "json"]).json();
    let json = json.as_array().unwrap();
    assert_eq!(json.len(), 2_500);
    let lines = server.ok(&["audit", "list", "--format", "jsonl"]).out;
    let read: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(read, *json);
    let csv = server.ok(&["audit", "list", "--format", "csv"]).out;
    assert_eq!(csv.matches("seq,uuid,at").count(), 1, "one line of headings");
    assert_eq!(csv.matches(",somebody,").count(), 2_500);
    let table = server.ok(&["audit", "list"]).out;
    assert_eq!(table.lines().count(), 2_501);
    assert!(!table.contains('\u{1b}'));

    for (arguments, wanted) in [
        (&["--limit", "1200"][..], 1_200),
        (&["--limit", "7"], 7),
        (&["--member", "s1"], 1_250),
        (&["--member", "s1", "--limit", "1001"], 1_001),
        (&["--actor", "nobody"], 0),
        (&["--outcome", "failed"], 0),
        (&["--until", "2026-01-01"], 0),
    ] {
        let of = |format: &str| server.ok(&[&["audit", "list", "--format", format], arguments].concat()).out;
        let json: Value = serde_json::from_str(&of("json")).unwrap();
        assert_eq!(json.as_array().unwrap().len(), wanted, "{arguments:?}");
        assert_eq!(of("jsonl").lines().count(), wanted, "{arguments:?}");
        assert_eq!(of("csv").matches(",somebody,").count(), wanted, "{arguments:?}");
    }
    let newest = server.ok(&["audit", "list", "--newest-first", "--limit", "1", "--format", "json"]).json();
    assert_eq!(newest[0]["summary"], "row 2499");
    assert!(server.refused(&["audit", "list", "--from", "lately"]).contains("from"));
}
