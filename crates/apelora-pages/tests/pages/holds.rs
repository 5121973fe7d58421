//! The Holds page.

use apelora_api::NodeEntryPage;
use apelora_pages::{HoldFilter, HoldsPage, holds};
use serde_json::json;

use crate::samples::{assert_shows, entries, holds_page, placed, save_and_check, viewer, window};

#[test]
fn the_api_applies_the_filters() {
    let pairs = |query| {
        let filter = HoldFilter::parse(query).for_api(viewer().now);
        filter.pairs().iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>()
    };
    assert_eq!(
        pairs("type=power_lock&user=anna&days=30&text=+GPU+&reference=CHG-1&overdue=true&page=2"),
        [
            "overdue=true",
            "type=power_lock",
            "reference=CHG-1",
            "author=anna",
            "text=GPU",
            "before=2026-11-17T06:08:10+00:00"
        ]
    );
    assert!(pairs("days=soon&other=1&type=&text=+").is_empty());
}

#[test]
fn the_headline_counts_what_needs_a_look() {
    let mut all = entries().maintenance;
    let page = holds_page(&viewer(), "", &all, &[]);
    assert_shows(
        &page,
        &["<h1>5 nodes are out of service. 2 holds have no owner any more.</h1>", "Release all 4…"],
    );
    all.push(placed(1, &json!({"overdue": true, "extra": {"until": "2026-12-17T06:00:00+00:00"}})));
    let page = holds_page(&viewer(), "", &all, &[]);
    save_and_check("holds.html", &page);
    assert_shows(
        &page,
        &[
            "6 nodes are out of service. 1 hold is overdue. 2 holds",
            "wrong\">Overdue</span>",
            ">17 Dec 06:00<",
        ],
    );
    assert_shows(&holds_page(&viewer(), "text=n", &all[2..4], &[]), &["<h1>2 holds on 1 node match.</h1>"]);
    assert_shows(
        &holds_page(&viewer(), "text=n", &[], &[]),
        &["<h1>No hold matches.</h1>", "href=\"/ui/holds\">Clear"],
    );
    assert_shows(&holds_page(&viewer(), "", &[], &[]), &["<h1>All nodes are in service.</h1>"]);
}

#[test]
fn what_is_too_long_is_cut_and_the_page_says_so() {
    let mut active = NodeEntryPage { next: Some("more".to_owned()), ..entries() };
    active.maintenance[0].entry.reason = Some("x".repeat(60_000));
    let planned = NodeEntryPage { maintenance: Vec::new(), next: None };
    let page = holds(
        &viewer(),
        &HoldsPage { filter: &HoldFilter::default(), active: &active, planned: &planned, may_add: false },
    );
    assert_shows(&page, &["At least 5 nodes", "only the oldest 6.", &format!("{}…", "x".repeat(300))]);
    assert!(!page.contains(&"x".repeat(301)));
}

#[test]
fn a_change_of_a_thousand_nodes_is_one_row() {
    let mut all = vec![placed(0, &json!({"type": "hardware_failure", "reason": "old fan"}))];
    all.extend((1..=1_000).map(|number| placed(number, &json!({"reference": "CHG 1&2"}))));
    let page = holds_page(&viewer(), "user=dc-operator", &all, &[]);
    save_and_check("change.html", &page);
    let order = [
        "<h1>1001 holds on 1001 nodes match.</h1>",
        "name=\"all\" value=\"true\">Release all 1001…",
        "type=\"hidden\" name=\"user\" value=\"dc-operator\"",
        "1000 holds under 1 reference",
        "name=\"group\" value=\"CHG 1&amp;2\"",
        "href=\"/ui/holds?reference=CHG+1%262&amp;user=dc-operator\"",
        "1000 nodes",
        "old fan",
    ];
    assert!(order.map(|text| page.find(text).expect(text)).is_sorted(), "{page}");
    assert!(page.matches("row C power").count() == 1 && !page.contains("Next page"), "{page}");
}

#[test]
fn the_pages_of_a_reference_have_each_hold_once() {
    let all: Vec<_> = (1..=120).map(|number| placed(number, &json!({"reference": "CHG-1"}))).collect();
    let page = |number: usize| holds_page(&viewer(), &format!("reference=CHG-1&page={number}"), &all, &[]);
    let pages = [page(1), page(2), page(3)].concat();
    assert!((1..=120).all(|number| pages.matches(&format!(">n{number}</a>")).count() == 1));
    assert_shows(
        &page(2),
        &[
            "120 holds</span>",
            "Release all 120…",
            "?reference=CHG-1\">Previous",
            "CHG-1&amp;page=3\">Next",
            "Page 2 of 3",
        ],
    );
    assert_shows(&page(usize::MAX), &[">n99</a>", "Page 3 of 3"]);
}

#[test]
fn the_row_of_a_reference_hides_no_difference() {
    let overdue = json!({
        "type": "power_lock", "reference": "CHG-1", "reason": "new disk", "asserted_by": "anna", "overdue": true,
        "extra": {"until": "2026-12-17T06:00:00+00:00"},
    });
    let all = [placed(1, &json!({"reference": "CHG-1"})), placed(1, &overdue)];
    let page = holds_page(&viewer(), "", &all, &[]);
    let row = page.split("id=\"reference-CHG-1\"").nth(1).unwrap();
    assert_shows(
        row,
        &[">hold<", ">power lock<", "new disk", "row C power", "anna", "dc-operator", "1 overdue"],
    );
    assert_eq!(row.matches(">n1</a>").count(), 1, "{row}");
}

#[test]
fn planned_windows_are_listed_with_the_next_first() {
    let planned = [window(1, "CHG-1", 19), window(2, "CHG-2", 24), window(3, "CHG-1", 20), window(4, "", 21)];
    let page = holds_page(&viewer(), "", &[], &planned);
    assert_shows(
        &page,
        &["All nodes are in service.", "?planned=true\">Planned windows <span class=\"quiet\">4<"],
    );
    let page = holds_page(&viewer(), "planned=true", &[], &planned);
    save_and_check("planned.html", &page);
    let order = [
        "<h1>4 planned windows on 4 nodes.</h1>",
        "Cancel all 4…",
        ">19 Dec 22:00<",
        ">19 Dec 23:30<",
        "and at other times",
        "CHG-2",
        ">n4<",
    ];
    assert!(order.map(|text| page.find(text).expect(text)).is_sorted(), "{page}");
}
