//! The Instances page.

use apelora_api::Instances;
use apelora_pages::{InstanceFilter, instances};

use crate::samples::{assert_shows, placed_instances, save_and_check, status, viewer};

#[test]
fn five_thousand_instances_are_paged_and_searched() {
    let (all, status) = (placed_instances(5_000), status(&[], "down", "", &[]));
    let page = |query| instances(&viewer(), &status, &all, &InstanceFilter::parse(query));
    let names = |query| -> Vec<String> {
        page(query).split("<th scope=\"row\">").skip(1).map(|row| row[..6].to_owned()).collect()
    };
    let first = page("");
    save_and_check("instances.html", &first);
    assert_shows(
        &first,
        &[
            "<h1>1 of 5000 instances is down.</h1>",
            "page 1 of 50",
            "Moves to <a href=\"/ui/servers/s4\">",
            "?page=2\"",
        ],
    );
    assert!(first.len() < 50_000, "{} bytes", first.len());
    assert_eq!(names("text=SHOP/vm4711"), ["vm4711"]);
    assert_eq!(names("show=unprotected"), ["vm0001", "vm0000"], "what is down comes first");
    assert_eq!(names("show=down"), ["vm0001"]);
    assert_eq!(names("member=s2&page=2")[0], "vm0201");
    assert_shows(&page("member=s2&page=2"), &["?member=s2&amp;page=3\"", "?member=s2\">Previous"]);
    assert_eq!(names("page=18446744073709551615").last().unwrap(), "vm4999");
    assert_shows(&page("text=nowhere"), &["No instance matches."]);
    let outdated = Instances { current: false, ..placed_instances(1) };
    assert_shows(
        &instances(&viewer(), &status, &outdated, &InstanceFilter::default()),
        &["<h1>This is the last known"],
    );
}
