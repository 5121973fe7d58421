use proptest::prelude::*;

use super::*;

/// Reads a list at a site with the nodes n1, n2 and host. The UUID of n1 is u1.
fn read(text: &str) -> Result<NodeList, String> {
    let find = |node: &str| {
        Ok(["n1", "n2", "host"]
            .contains(&node.replace("u1", "n1").as_str())
            .then(|| node.replace("u1", "n1")))
    };
    parse(text, find).map_err(|error| error.to_string())
}

#[test]
fn a_plain_list_needs_no_note() {
    for text in [
        "n1\nn2",
        "# row c, left\n\n  n1 # a, b\n'n2'\u{a0}\n",
        "\"n1\"\n“n2”\n",
        "- n1\n- n2\n",
        "n1,,\n,,\nn2,,\n",
    ] {
        assert_eq!(read(text), Ok(NodeList { nodes: vec!["n1".into(), "n2".into()], note: None }), "{text}");
    }
    assert_eq!(read("").unwrap().nodes, [""; 0]);
}

#[test]
fn the_nodes_of_a_table_are_found_and_the_note_says_where() {
    for (text, note) in [
        ("n1\t1\tnew disk\nn2\t1\tspare\n", "first column"),
        ("n1 disk 3, bay 2\nn2 fan\n", "first column"),
        ("n1,\"two\nlines\"\nn2,server\n", "first column"),
        ("Name\nn1\nn2\n", "heading Name in line 1"),
        ("\"Node Name\"\n\"n1\"\n\"n2\"\n", "heading Node in line 1"),
        ("Node  State\nn1    on, held\nn2    -\n", "heading Node in line 1"),
        (
            "sep=;\nRack 12;;\n\nRemark;Host name;Height\n\"a;\nb\";n1;1,5\nticket #7; n2 ;2\n",
            "Host name in line 4",
        ),
        ("Nodes of rack 12\nRack,Name\n12,n1\n12,n2\n", "heading Name in line 2"),
        ("UUID,Node\ne1,n1\ne2,n2\n", "heading Node in"),
        ("Node,Partner\nn1,n2\nn2,n1\n", "heading Node in"),
        (
            "+------+---+\n| Name | U |\n+------+---+\n| n1   | 1 |\n| n2   | 2 |\n+------+---+\n",
            "Name in line 2",
        ),
    ] {
        let list = read(text).unwrap();
        assert_eq!(list.nodes, ["n1", "n2"], "{text}");
        assert!(list.note.as_ref().unwrap().contains(note), "{text}: {list:?}");
    }
    assert_eq!(read("u1 n1 None power on\n").unwrap().nodes, ["u1"]);
    let former = "8d8d9a25-c1d0-4d4c-93a6-2a4a7e2bf7d8";
    assert_eq!(read(&format!("```\n{former} n1\n```\n")).unwrap().nodes, [former]);
}

#[test]
fn a_node_is_never_taken_for_a_heading_or_a_title() {
    assert_eq!(read("host\nn1\n").unwrap().nodes, ["host", "n1"]);
    assert_eq!(read("n1\nserver\nn2\n").unwrap().nodes, ["n1", "server", "n2"]);
}

#[test]
fn a_list_in_which_a_node_could_be_missed_is_refused() {
    for (text, cause) in [
        ("host spare\nn1 n2", "line 2 has the node n2 after n1"),
        ("n1 n2", "line 1 has the node n2 after n1"),
        ("\n1,n1\n2,n2\n", "line 2 has the node n1 after 1"),
        ("Rack,Name\n1,n1\n\n2,\n", "line 4 has no node in the column Name"),
        ("n1,\"19 inch\nn2,x\n", "a quote in line 1 is not closed"),
    ] {
        let error = read(text).unwrap_err();
        assert!(error.contains(cause), "{text}: {error}");
    }
}

#[test]
fn no_node_hides_behind_a_heading_or_a_hash() {
    for (text, cause) in [
        ("Ticket,Node\nCHG-1,n1\n#4101,n2\n", "line 3 begins with #, and has n2 in the column Node"),
        ("| Ticket | Node |\n| #4101 | n2 |\n", "line 2 begins with #"),
        ("Node,Why\nn1,\"\nn2,\"\n", "a quote in line 2 takes the following lines"),
        ("n1\n#4101,n2\n", "line 2 begins with #, and has the node n2"),
        ("Nodes\nn1, n2\n", "line 2 has the node n2 after n1"),
        ("Node\nn1 and also n2\n", "line 2 has the node n2 after n1"),
        ("Nodes: n1\nn2\n", "line 1 has the node n1"),
        ("Spare is n1\nRack,Node\n1,n2\n", "line 1 has the node n1"),
        ("Node,Why,node\nn1,a,n2\n", "line 1 has two columns Node"),
        ("Node  Slot  Node\nn1    u10   n2\n", "line 1 has two columns Node"),
        ("Node,Why\nn1 n2,a\n", "line 2 has several words in the column Node"),
        ("Node,Why\nn1,a,n2\n", "line 2 has the node n2 after n1"),
        ("n1\n\"#2 fan\",n2\n", "line 2 has the node n2 after #2"),
    ] {
        let error = read(text).unwrap_err();
        assert!(error.contains(cause), "{text}: {error}");
    }
    for text in [
        "Asset;Node\n17;n1\n#N/A;n2\n",
        "Remark,Node\n# rack 3, left side\nok,n1\n\"#2 fan\",n2\n",
        "#,Node\n1,n1\n2,n2\n",
        ",Node\n0,n1\n1,n2\n",
        "1. n1\n• n2\n",
        "Node  Type  Reason\nn1    hold  swap with n2\nn2    hold  fan\n",
        "| Name | U |\n| n1 | 1 |\n# | host | 2 |\n| n2 | 3 |\n",
        "Node,Why\nn1,a\n#host,later\nn2,b\n",
    ] {
        assert_eq!(read(text).unwrap().nodes, ["n1", "n2"], "{text}");
    }
}

#[test]
fn the_note_names_what_is_not_used() {
    let note = |text| read(text).unwrap().note.unwrap();
    assert!(
        note("Rack 3\nWhy,Node,,Partner\na,n1,x,n2\n").ends_with("Not used: line 1, Why, column 3, Partner")
    );
    assert!(note("Nodes: n33\nn2\n").ends_with("Not used: n33 in line 1"));
    assert!(note("n1\nn2 n33 fan\n").ends_with("Not used: n33 fan in line 2"));
}

/// A cell of a generated list. `N` stands for a node that no other cell has.
fn any_cell() -> impl Strategy<Value = &'static str> {
    let others = ["", "x", "N N", "x N", "Node", "Name", "Why", "Nodes: N", "\"#2 x\"", "#N/A", "#41"];
    prop_oneof![Just("N"), prop::sample::select(others.to_vec())]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5_000))]

    /// A `#` may begin a comment, so the rest of its line is exempt, unless it lies in the column of the nodes.
    #[test]
    fn every_cell_is_a_node_a_heading_named_as_unused_or_an_error(
        grid in prop::collection::vec(prop::collection::vec(any_cell(), 1..4), 1..5),
        delimiter in prop::sample::select(vec![",", ";", "\t", "|"]),
    ) {
        let mut numbers = 0..;
        let mut fill = |word: &str| if word == "N" { format!("n{}", numbers.next().unwrap()) } else { word.to_owned() };
        let mut fill = |cell: &&str| cell.split(' ').map(&mut fill).collect::<Vec<_>>().join(" ");
        let grid: Vec<Vec<String>> = grid.iter().map(|row| row.iter().map(&mut fill).collect()).collect();
        let text = grid.iter().map(|row| row.join(delimiter)).collect::<Vec<_>>().join("\n");
        let is_node = |word: &str| word.starts_with('n');
        let Ok(list) = parse(&text, |word| Ok(is_node(word).then(|| word.to_owned()))) else { return Ok(()) };
        let note = list.note.unwrap_or_default();
        let unused: Vec<_> = note.split_once("Not used: ").map_or("", |(_, names)| names).split(", ").collect();
        let heading_line = note.split_once(" in line ").filter(|_| note.contains("heading"));
        let heading_line = heading_line.map_or(0, |(_, rest)| rest[..1].parse().unwrap());
        for (line, row) in (1..).zip(&grid) {
            for (column, cell) in row.iter().enumerate() {
                let heading = grid[..heading_line].last().and_then(|row| row.get(column)).filter(|_| line > heading_line);
                let is_used_column = column > 0 && heading.is_some_and(|name| note.contains(&format!("heading {name} ")));
                let is_comment = cell.contains('#') || (row[..column].iter().any(|cell| cell.contains('#')) && !is_used_column);
                let is_under_unused = heading.is_some_and(|name| !name.is_empty() && unused.contains(&bare(name)));
                let is_named = is_under_unused
                    || unused.contains(&format!("column {}", column + 1).as_str())
                    || unused.iter().any(|name| name.ends_with(&format!("line {line}")));
                for word in cell.split(' ').filter(|word| !word.is_empty() && !list.nodes.iter().any(|node| node == word)) {
                    let is_accounted_for = if is_node(word) { is_under_unused } else { is_named || line == heading_line };
                    prop_assert!(is_comment || is_accounted_for, "{word} in line {line} of\n{text}\n{note}");
                }
            }
        }
    }
}
