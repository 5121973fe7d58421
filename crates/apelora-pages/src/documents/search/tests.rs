use apelora_api::FindingCode;

use super::index::{DocumentSection, sections};
use super::*;
use crate::documents::{document, row_anchor};

fn viewer() -> Viewer {
    Viewer::new("", Vec::new(), time::macros::datetime!(2026-12-17 06:00))
}

fn page(text: &str, number: &str) -> String {
    document_search(&viewer(), &Form::parse(query_string(&[("text", text), ("page", number)]).as_bytes()))
}

/// Searches documents that are given as path and Markdown. Returns the results' addresses.
fn found(documents: &[(&'static str, &str)], text: &str) -> Vec<String> {
    let all: Vec<DocumentSection> =
        documents.iter().flat_map(|&(path, markdown)| sections(path, markdown)).collect();
    rank(&all, &SearchQuery::parse(text)).iter().map(SearchHit::path).collect()
}

#[test]
fn a_section_has_the_text_that_its_page_shows() {
    let markdown = "# T\n\nOne\n[two](hidden.md) `x`.\n\n<!-- run hidden -->\n```\n$ a\nb\n```\n\n* c\n  * d\n\n\
                    | e | f | g |\n|---|---|---|\n| h | | i <!-- hidden --> |\n\n## Next\n\nj\n";
    let all = sections("t", markdown);
    let texts: Vec<_> = all[0].passages.iter().map(|passage| passage.text.as_str()).collect();
    assert_eq!(texts, ["One two x.", "$ a b", "c", "d", "e · f · g", "h · i"]);
    assert_eq!((all.len(), all[1].title.text.as_str(), all[1].anchor.as_str()), (2, "T", "next"));
}

#[test]
fn headings_and_runbooks_come_before_mentions_and_background() {
    let documents = [
        ("CHANGELOG", "# T\n\nA valve closes."),
        ("apart", "# T\n\nA valve.\n\nIt closes."),
        ("half", "# T\n\nA valve."),
        ("mention", "# T\n\nA valve closes."),
        ("runbooks/night", "# T\n\nA valve closes."),
        ("heading", "# T\n\n## A closed valve\n\nWait."),
    ];
    assert_eq!(
        found(&documents, "Why are my valves closed?"),
        ["heading#a-closed-valve", "runbooks/night#t", "mention#t", "CHANGELOG#t", "apart#t"]
    );
}

#[test]
fn a_name_is_found_in_each_spelling_and_its_row_comes_first() {
    let documents = [
        ("words", "# T\n\nRun it dry."),
        ("prose", "# T\n\nA dry run."),
        ("table", "# T\n\n| a | b |\n|---|---|\n| `log` | no dry run |\n| `dry_run` | c |\n"),
    ];
    for text in ["dry_run", "`dry_run`", "--dry-run", "APELORA_DRY_RUN"] {
        assert_eq!(found(&documents, text), ["table#row-2", "prose#t"], "{text}");
    }
}

#[test]
fn a_flag_comes_before_the_same_word() {
    let documents = [("word", "# Yesterday\n\nSay yes."), ("flag", "# T\n\nAdd `--yes`.")];
    for text in ["--yes", "—yes"] {
        assert_eq!(found(&documents, text), ["flag#t", "word#yesterday"], "{text}");
    }
}

#[test]
fn a_word_matches_only_from_its_start() {
    let documents = [("a", "# Ceph\n\nRelease dbus.\n\n## B\n\nThe leases of the db.")];
    for text in ["lease", "db", "the", "ceph lease", "lease zebra"] {
        assert_eq!(found(&documents, text), ["a#b"], "{text}");
    }
    assert_eq!(found(&documents, "ceph"), ["a#ceph"]);
    for text in ["", "-- *", "zebra"] {
        assert!(found(&documents, text).is_empty(), "{text}");
    }
}

#[test]
fn marks_cover_whole_words_and_text_stays_text() {
    for (text, typed, html) in [
        ("<b> Valves & co", "valve", "&lt;b&gt; <mark>Valves</mark> &amp; co"),
        ("İ…größer→db", "größe db", "İ…<mark>größer</mark>→<mark>db</mark>"),
        ("valve_closed", "valve valve_closed closed", "<mark>valve</mark><mark>_closed</mark>"),
    ] {
        assert_eq!(marked(text, &SearchQuery::parse(typed)).into_string(), html);
    }
}

#[test]
fn a_long_passage_is_cut_around_the_match() {
    let text = format!("valve {0}closed valve {0}", "äö ".repeat(200));
    for typed in ["closed valve", "closing"] {
        let short = excerpt(&text, &SearchQuery::parse(typed));
        assert!(short.starts_with(&format!("… {}closed valve", "äö ".repeat(8))), "{short}");
        assert!(short.ends_with('…') && short.chars().count() < 300, "{short}");
    }
}

#[test]
fn the_page_says_what_was_searched() {
    let (longest, too_long) = ("ß".repeat(QUERY_MAX), "ß".repeat(QUERY_MAX + 1));
    for (text, part) in [
        ("", "<h1>What are you looking for?"),
        ("zzz\u{202e}\0qqq", "<h1>No results for “<bdi>zzz qqq</bdi>”"),
        ("valve zzz", "No section has all of these words."),
        ("\"><i>", r#"value="&quot;&gt;&lt;i&gt;""#),
        (too_long.as_str(), "Only the first 100 characters"),
        ("may_run_twice", ">Runbook: two copies</a>"),
    ] {
        let html = page(text, "");
        assert!(
            html.contains(part) && !html.contains("<i>") && !html.contains(&too_long),
            "{part} in {html}"
        );
    }
    assert!(!page(&longest, "").contains("Only the first"));
    assert!(!page("valve", "").contains("No section has all"));
}

#[test]
fn many_results_have_pages() {
    let first = page("the server", "nonsense");
    assert_eq!(first.matches("<li><h2>").count(), PAGE_SIZE);
    assert!(first.contains(r#"href="/ui/docs/search?text=the+server&amp;page=2""#), "{first}");
    assert!(page("the server", "2").contains("Page 2 of "));
}

#[test]
fn every_findings_code_leads_to_its_row_on_the_first_page() {
    let status = document(&viewer(), "status").unwrap();
    for code in FindingCode::ALL.iter().map(|code| code.kind().code) {
        let hits = rank(&SECTIONS, &SearchQuery::parse(code));
        let in_status = hits.iter().take(PAGE_SIZE).filter(|hit| hit.section.path == "status");
        let mut anchors = in_status.filter_map(|hit| hit.passage?.row).map(row_anchor);
        assert!(anchors.any(|id| status.contains(&format!("<tr id=\"{id}\"><td><code>{code}<"))), "{code}");
    }
}

#[test]
fn usual_ha_terms_lead_to_their_pages() {
    for (text, pages) in [
        ("quorum", &["runbooks/night"][..]),
        ("high availability", &["README", "requirements", "concepts"]),
        ("maintenance mode", &["runbooks/planned-work", "holds"]),
        ("drain", &["runbooks/planned-work"]),
        ("self-fencing", &["network-lease"]),
        ("failback", &["runbooks/night"]),
        ("notifications", &["messages"]),
        ("email", &["messages"]),
        ("PagerDuty", &["messages"]),
        ("uninstall", &["install"]),
    ] {
        let hits = rank(&SECTIONS, &SearchQuery::parse(text));
        let first: Vec<_> = hits.iter().take(3).map(|hit| hit.section.path).collect();
        assert!(first.iter().any(|path| pages.contains(path)), "{text}: {first:?}");
        assert!(hits.iter().all(|hit| !hit.section.path.starts_with("tests/")), "{text}");
    }
}
