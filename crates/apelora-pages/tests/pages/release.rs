//! The pages before and after a release of several holds.

use apelora_api::NodeEntry;
use apelora_pages::{Form, HoldFilter, NodeReport, Outcome, ReviewedHold, released};
use serde_json::json;

use crate::samples::{assert_shows, entries, placed, release_page, save_and_check, viewer, window};

#[test]
fn the_release_page_says_what_stays_out_of_service() {
    let chosen = |numbers: &[u32]| {
        let hold = |number| format!("hold=8f5bd07e-f66c-40e1-ad6a-{number:012}");
        numbers.iter().map(hold).collect::<Vec<_>>().join("&")
    };
    for (numbers, title) in [
        (&[][..], "There is nothing to release."),
        (&[5], "There is nothing to release."),
        (&[2], "Release 1 hold? Its node returns to service."),
        (&[3], "Release 1 hold? Its node stays out of service."),
        (&[1, 2], "Release 2 holds? All 2 nodes return to service."),
        (&[1, 2, 3], "Release 3 holds? 2 nodes return to service, 1 stays out."),
    ] {
        let page = release_page(&viewer(), &chosen(numbers), &entries().maintenance);
        assert!(page.contains(&format!("<h1>{title}</h1>")), "{title} in {page}");
    }
    let page = release_page(&viewer(), &chosen(&[1, 3, 4]), &entries().maintenance);
    save_and_check("release.html", &page);
    assert!(
        page.contains("GPU 5 falls off the bus") && page.contains("How do you know that nobody works there?")
    );
}

/// A change on 1,000 nodes, of which n7 also has a legal hold.
fn change() -> Vec<NodeEntry> {
    let mut all: Vec<_> = (1..=1_000).map(|number| placed(number, &json!({"reference": "CHG-1"}))).collect();
    all.push(placed(7, &json!({"type": "legal_hold", "reference": "CASE-7", "reason": "keep the disks"})));
    all
}

#[test]
fn a_whole_change_is_shown_in_two_rows_below_the_button() {
    let page = release_page(&viewer(), "group=CHG-1", &change());
    save_and_check("release-change.html", &page);
    let order = [
        "<h1>Release 1000 holds? 999 nodes return to service, 1 stays out.</h1>",
        "Note for the history (optional)",
        ">Release 1000 holds</button>",
        ">n7</a>",
        "keep the disks",
        "<summary>999 nodes</summary>",
    ];
    assert!(order.map(|text| page.find(text).expect(text)).is_sorted(), "{page}");
    assert_eq!(page.matches("<th scope=\"row\">").count(), 2);
}

#[test]
fn a_legal_hold_among_all_needs_a_note() {
    let mut all = change();
    all[0].releasable = false;
    assert_shows(
        &release_page(&viewer(), "all=true", &all),
        &[
            "Release 1000 holds?",
            "you cannot end them: 1.",
            "This ends 1 legal hold.",
            "Who has lifted",
            " required>",
        ],
    );
}

#[test]
fn the_form_lists_what_was_shown_and_the_result_names_what_still_holds() {
    let (all, filter) = (change(), &HoldFilter::default());
    let preview = release_page(&viewer(), "hold=hold-1&hold=hold-7&hold=hold-9", &all);
    let shown = preview.split("name=\"shown\" value=\"").nth(1).unwrap().split('"').next().unwrap();
    let reviewed = ReviewedHold::all_in(&Form::parse(format!("shown={shown}").as_bytes()));
    assert_eq!(reviewed.iter().map(|hold| &hold.uuid).collect::<Vec<_>>(), ["hold-1", "hold-7", "hold-9"]);

    let changed = |NodeEntry { node, entry, .. }: NodeEntry| NodeReport {
        node,
        hold: Some(entry),
        outcome: Outcome::Changed,
    };
    let gone = NodeReport {
        node: reviewed[2].node.clone(),
        hold: None,
        outcome: Outcome::Missing("It has ended.".to_owned()),
    };
    let report = [changed(all[0].clone()), changed(all[6].clone()), gone];
    let page = released(&viewer(), filter, &report, Some(&all[1_000..]));
    save_and_check("released.html", &page);
    assert_shows(
        &page,
        &[
            "<h1>Released 2 of 3 holds. 1 refused. 1 node returned to service. 1 node stayed out of service.</h1>",
            "<bdi>n9</bdi>",
            ">stayed out of service<",
            "CASE-7",
        ],
    );
    // Without the database, it is not known which nodes are in service.
    let page = released(&viewer(), filter, &report, None);
    assert_shows(&page, &["<h1>Released 2 of 3 holds. 1 refused.</h1>", ">n1</a>", ">n7</a>", ">changed<"]);
}

#[test]
fn unrelated_holds_are_all_shown_with_their_authors() {
    let hold =
        |number| placed(number, &json!({"reference": "manual", "asserted_by": format!("user{number}")}));
    let all: Vec<_> = (1..=300).map(hold).collect();
    let page = release_page(&viewer(), "group=manual", &all);
    assert_eq!(page.matches("<th scope=\"row\">").count(), 300);
    assert_shows(&page, &["Yes, end 300 holds that I did not add", "<b><bdi>user300</bdi></b>"]);
}

#[test]
fn planned_windows_are_cancelled() {
    let page = release_page(
        &viewer(),
        "planned=true&group=CHG-1",
        &[window(1, "CHG-1", 19), window(2, "CHG-2", 19)],
    );
    assert_shows(&page, &["<h1>Cancel 1 planned window?</h1>", "value=\"cancel\"", ">19 Dec 22:00<"]);
    assert!(!page.contains("service") && !page.contains("CHG-2"), "{page}");
}
