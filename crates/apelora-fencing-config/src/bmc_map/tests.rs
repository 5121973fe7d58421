//! Tests each validation rule of the BMC map with one example.

use super::*;

const UUID_A: &str = "4c4c4544-0042-4a10-8038-b4c04f5a3332";
const UUID_B: &str = "61a39523-78f2-11e5-9862-e6402cfc3223";

fn parse(json: &str) -> Result<BmcMap, String> {
    super::parse(json.as_bytes(), &["apelora-san".into()]).map_err(|e| e.to_string())
}

fn members(entries: &[(&str, String)]) -> String {
    let entries: Vec<_> = entries.iter().map(|(name, entry)| format!("\"{name}\": {{{entry}}}")).collect();
    format!("{{\"members\": {{{}}}}}", entries.join(", "))
}

fn redfish(address: &str, uuid: &str, more: &str) -> String {
    format!(
        r#""provider": "redfish", "address": "{address}", "user": "apelora", "secret": "APELORA_BMC_SECRET_S1", "uuid": "{uuid}"{more}"#
    )
}

fn ipmi(address: &str, uuid: &str, more: &str) -> String {
    redfish(address, uuid, more).replace("redfish", "ipmi")
}

fn maas(address: &str, system: &str, uuid: &str) -> String {
    let system = format!(r#", "system": "{system}""#);
    redfish(address, uuid, &system).replace("redfish", "maas").replace(r#""user": "apelora", "#, "")
}

fn lima(vm: &str) -> String {
    format!(r#""provider": "lima", "address": "{vm}""#)
}

#[test]
fn the_example_of_the_design_is_valid() {
    let map = parse(
        r#"{"members": {
          "s1": {"provider": "redfish", "address": "10.0.0.11", "system": "/redfish/v1/Systems/1", "user": "apelora",
                 "secret": "APELORA_BMC_SECRET_S1", "ca_file": "/etc/apelora/bmc-ca.pem", "uuid": "5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27"},
          "s2": {"provider": "ipmi", "address": "10.0.0.12:623", "user": "apelora", "secret": "APELORA_BMC_SECRET_S2",
                 "cipher_suites": [17], "uuid": "4c4c4544-0042-3510-8047-b3c04f4e4d32"},
          "s3": {"provider": "lima", "address": "apelora-s3"},
          "s4": {"provider": "maas", "address": "maas.example.org", "system": "4y3h7n", "secret": "APELORA_BMC_SECRET_MAAS",
                 "uuid": "4c4c4544-0042-3510-8047-b3c04f4e4d33"}}}"#,
    )
    .unwrap();
    assert_eq!(map.len(), 4);
    let target = |m: &str| map.get(&m.into()).unwrap().target();
    assert_eq!(target("s1"), "10.0.0.11:443/redfish/v1/Systems/1");
    assert_eq!(target("s2"), "10.0.0.12:623");
    assert_eq!(target("s3"), "apelora-s3");
    assert_eq!(target("s4"), "maas.example.org:5443/4y3h7n");
    assert!(parse(r#"{"members": {}}"#).unwrap().is_empty());
}

#[test]
fn every_edit_has_another_digest() {
    let a = parse(r#"{"members": {}}"#).unwrap().sha();
    assert_ne!(a, parse(r#"{"members":  {}}"#).unwrap().sha());
    assert_eq!(a.to_string().len(), 64);
}

#[test]
fn one_wrong_entry_refuses_the_whole_map() {
    let good = ("s1", redfish("10.0.0.11", UUID_A, ""));
    assert!(parse(&members(std::slice::from_ref(&good))).is_ok());
    let cases = [
        ("unknown key", redfish("10.0.0.12", UUID_B, r#", "insecure": true"#), "insecure"),
        ("key twice", redfish("10.0.0.12", UUID_B, r#", "user": "b""#), "duplicate field `user`"),
        ("no uuid", redfish("10.0.0.12", "", "").replace(r#", "uuid": """#, ""), "`uuid`"),
        ("uuid form", redfish("10.0.0.12", "61a3952378f211e59862e6402cfc322", ""), "8-4-4-4-12"),
        ("placeholder", redfish("10.0.0.12", "03000200-0400-0500-0006-000700080009", ""), "placeholder"),
        ("zeros", ipmi("10.0.0.12", "00000000-0000-0000-0000-000000000000", ""), "placeholder"),
        ("address", redfish("http://bmc", UUID_B, ""), "scheme"),
        (
            "secret",
            redfish("b", UUID_B, "").replace("APELORA_BMC_SECRET_S1", "hunter2"),
            "name of a variable",
        ),
        ("system", redfish("b", UUID_B, r#", "system": "/redfish/v1/Systems/1/../2""#), "one path segment"),
        ("system dots", redfish("b", UUID_B, r#", "system": "/redfish/v1/Systems/..""#), "one path segment"),
        ("chassis", redfish("b", UUID_B, r#", "chassis": "1""#), "`chassis`: must be /redfish/v1/Chassis/"),
        ("chassis dots", redfish("b", UUID_B, r#", "chassis": "/redfish/v1/Chassis/..""#), r#"or "none""#),
        ("empty chassis", redfish("b", UUID_B, r#", "chassis": """#), "`chassis`"),
        ("chassis true", redfish("b", UUID_B, r#", "chassis": true"#), "`chassis`"),
        ("ipmi with chassis", ipmi("b", UUID_B, r#", "chassis": "none""#), "`chassis`: does not apply"),
        ("ca path", redfish("b", UUID_B, r#", "ca_file": "ca.pem""#), "absolute"),
        ("redfish with suites", redfish("b", UUID_B, r#", "cipher_suites": [17]"#), "does not apply"),
        ("ipmi with ca", ipmi("b", UUID_B, r#", "ca_file": "/ca""#), "does not apply"),
        ("suite 0", ipmi("b", UUID_B, r#", "cipher_suites": [17, 0]"#), "[17], [3] or [17, 3]"),
        (
            "long user",
            ipmi("b", UUID_B, "").replace("\"apelora\"", "\"apeloraapeloraapelora\""),
            "1 to 16 bytes",
        ),
        ("maas by path", maas("b", "/MAAS/r/machine/4y3h7n", UUID_B), "system id in MAAS"),
        ("maas without https", maas("http://b:5240", "4y3h7n", UUID_B), "scheme"),
        (
            "maas without a machine",
            maas("b", "4y3h7n", UUID_B).replace(r#", "system": "4y3h7n""#, ""),
            "`system`: is missing",
        ),
        ("maas with a user", maas("b", "4y3h7n", UUID_B) + r#", "user": "apelora""#, "does not apply"),
        ("storage VM", lima("apelora-san"), "never stopped"),
        ("foreign VM", lima("production-1"), "lab VM"),
        ("lima with a secret", lima("apelora-b") + r#", "secret": "APELORA_BMC_SECRET_B""#, "does not apply"),
        ("provider", lima("apelora-b").replace("lima", "ilo"), "unknown variant"),
    ];
    for (what, entry, expected) in cases {
        let error = parse(&members(&[good.clone(), ("s2", entry)])).unwrap_err();
        assert!(error.contains(expected), "{what}: {error}");
        assert!(!error.contains("hunter2"), "{what}: an error never repeats what may be a password");
    }
    for json in ["", "{}", "[]", "{\"members\": []}", "{\"members\": {}} x", "{\"members\": {}, \"v\": 1}"] {
        assert!(parse(json).is_err(), "{json}");
    }
}

#[test]
fn a_member_twice_is_refused() {
    let twice = members(&[("s1", redfish("a", UUID_A, "")), ("s1", redfish("b", UUID_B, ""))]);
    assert!(parse(&twice).unwrap_err().contains("`s1` is there twice"));
}

#[test]
fn two_members_that_could_be_one_machine_are_refused() {
    let swapped = "44454c4c-4200-104a-8038-b4c04f5a3332";
    let reversed = "32335a4f-c0b4-3880-104a-420044454c4c";
    for (a, b) in [
        (redfish("a", UUID_A, ""), redfish("b", &UUID_A.to_uppercase(), "")),
        (redfish("a", UUID_A, ""), redfish("b", swapped, "")),
        (ipmi("a", UUID_A, ""), ipmi("b", reversed, "")),
        (ipmi("a", swapped, ""), redfish("b", reversed, "")),
        (redfish("bmc", UUID_A, ""), redfish("BMC.:443", UUID_B, "")),
        (redfish("::ffff:10.0.0.1", UUID_A, ""), redfish("10.0.0.1", UUID_B, "")),
        (ipmi("bmc", UUID_A, ""), ipmi("bmc:623", UUID_B, "")),
        (redfish("bmc", UUID_A, ""), ipmi("bmc", UUID_B, "")),
        (
            redfish("bmc", UUID_A, r#", "system": "/redfish/v1/Systems/1""#),
            redfish("bmc", UUID_B, r#", "system": "/redfish/v1/Systems/1/""#),
        ),
        (redfish("bmc", UUID_A, r#", "system": "/redfish/v1/Systems/1""#), redfish("bmc", UUID_B, "")),
        (maas("maas", "4y3h7n", UUID_A), maas("maas:5443", "4y3h7n", UUID_B)),
        (maas("maas", "4y3h7n", UUID_A), redfish("bmc", UUID_A, "")),
        (lima("apelora-a"), lima("apelora-a")),
    ] {
        let error = parse(&members(&[("s1", a.clone()), ("s2", b.clone())])).unwrap_err();
        assert!(error.contains("`s1`") && error.contains("`s2`"), "{a} {b}: {error}");
    }
}

#[test]
fn neighbours_are_allowed() {
    for (a, b) in [
        (redfish("127.0.0.1:8001", UUID_A, ""), redfish("127.0.0.1:8002", UUID_B, "")),
        (redfish("127.0.0.1:8001", UUID_A, ""), ipmi("127.0.0.1:8002", UUID_B, "")),
        (maas("maas", "4y3h7n", UUID_A), maas("maas", "8ffcbe", UUID_B)),
        (
            redfish("bmc", UUID_A, r#", "system": "/redfish/v1/Systems/1""#),
            redfish("bmc", UUID_B, r#", "system": "/redfish/v1/Systems/2""#),
        ),
    ] {
        let both = members(&[("s1", a), ("s2", b)]);
        assert!(parse(&both).is_ok(), "{both}");
    }
}

const PIN: &str =
    "3C:1A:7B:90:00:11:22:33:44:55:66:77:88:99:AA:BB:CC:DD:EE:FF:00:11:22:33:44:55:66:77:88:99:AA:BB";

fn pinned(pin: &str) -> String {
    format!(r#", "certificate_sha256": {pin}"#)
}

#[test]
fn a_pin_is_one_fingerprint_or_two() {
    let plain = PIN.replace(':', "").to_lowercase();
    for (pin, count) in [
        (format!("\"{PIN}\""), 1),
        (format!("\"{plain}\""), 1),
        (format!("[\"{plain}\"]"), 1),
        (format!("[\"{PIN}\", \"{}\"]", plain.replace('3', "4")), 2),
    ] {
        let map = parse(&members(&[("s1", redfish("a", UUID_A, &pinned(&pin)))])).unwrap();
        let Access::Redfish { certificate_sha256, .. } = &map.get(&"s1".into()).unwrap().access else {
            panic!()
        };
        assert_eq!(
            (certificate_sha256.len(), certificate_sha256[0][..2].to_vec()),
            (count, vec![0x3c, 0x1a])
        );
    }
    for pin in [
        "null".to_owned(),
        "\"\"".to_owned(),
        "[]".to_owned(),
        "true".to_owned(),
        "[null]".to_owned(),
        format!("\"{}\"", &plain[..40]),
        format!("\"{}\"", &PIN[..94]),
        format!("\"{}\"", plain.replace('a', "g")),
        format!("\"{}\"", plain.replace("3c", "+c")),
        format!("[\"{PIN}\", \"{PIN}\", \"{PIN}\"]"),
    ] {
        let error = parse(&members(&[("s1", redfish("a", UUID_A, &pinned(&pin)))])).unwrap_err();
        assert!(error.contains("`certificate_sha256`: must be the SHA-256 fingerprint"), "{pin}: {error}");
    }
    let pin = pinned(&format!("\"{PIN}\""));
    let both = redfish("a", UUID_A, &format!(r#"{pin}, "ca_file": "/ca.pem""#));
    assert!(parse(&members(&[("s1", both)])).unwrap_err().contains("no effect with certificate_sha256"));
    assert!(parse(&members(&[("s1", ipmi("a", UUID_A, &pin))])).unwrap_err().contains("does not apply"));
}

#[test]
fn one_certificate_on_two_bmcs_is_a_factory_one() {
    let pin = pinned(&format!("\"{PIN}\""));
    let two = members(&[("s1", redfish("a", UUID_A, &pin)), ("s2", redfish("b", UUID_B, &pin))]);
    let error = parse(&two).unwrap_err();
    assert!(error.contains("`s1` and `s2` pin the same certificate"), "{error}");
    // One BMC may serve several servers.
    let at = |node: u8| format!(r#"{pin}, "system": "/redfish/v1/Systems/{node}""#);
    let one = members(&[("s1", redfish("a", UUID_A, &at(1))), ("s2", redfish("a", UUID_B, &at(2)))]);
    parse(&one).unwrap();
}

#[test]
fn a_second_provider_leads_to_the_same_server() {
    let second = |entry: &str| format!(r#", "second": {{{entry}}}"#);
    let over_ipmi = |address: &str| ipmi(address, "", "").replace(r#", "uuid": """#, "");
    let map = parse(&members(&[("s1", redfish("a", UUID_A, &second(&over_ipmi("a"))))])).unwrap();
    let entry = map.get(&"s1".into()).unwrap();
    let ways: Vec<_> = entry.with_fallback().map(|way| (way.provider(), way.identity.uuid())).collect();
    let uuid = entry.identity.uuid();
    assert_eq!(ways, [(Provider::Redfish, uuid), (Provider::Ipmi, uuid)]);
    assert_eq!(entry.secrets().count(), 2);

    for (entry, expected) in [
        (redfish("a", UUID_A, &second(&ipmi("a", UUID_A, ""))), "no uuid"),
        (redfish("a", UUID_A, &second(&lima("apelora-b"))), "lab VM"),
        (lima("apelora-b") + &second(&over_ipmi("a")), "lab VM"),
        (
            redfish("a", UUID_A, &second(&over_ipmi("a").replace("apelora\"", "apeloraapelora123\""))),
            "1 to 16",
        ),
    ] {
        let error = parse(&members(&[("s1", entry)])).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }
    // A second provider must not point to another member's BMC either.
    let other = redfish("b", UUID_B, &second(&over_ipmi("a")));
    let error = parse(&members(&[("s1", redfish("a", UUID_A, "")), ("s2", other)])).unwrap_err();
    assert!(error.contains("lead to one BMC"), "{error}");
}

#[test]
fn uuids_may_have_any_spelling() {
    let entry = |uuid: &str| {
        let map = parse(&members(&[("s1", redfish("a", uuid, &format!(r#", "node": "{uuid}""#)))])).unwrap();
        let entry = map.get(&"s1".into()).unwrap();
        (entry.identity.clone(), entry.node)
    };
    let braces = format!("{{{}}}", UUID_A.to_uppercase());
    for spelling in [braces, UUID_A.replace('-', ""), format!("{UUID_A} "), format!("urn:uuid:{UUID_A}")] {
        assert_eq!(entry(&spelling), entry(UUID_A), "{spelling}");
    }
}

fn entry_of(text: &str) -> Arc<MapEntry> {
    Arc::clone(parse(text).unwrap().get(&"s1".into()).unwrap())
}

#[test]
fn a_map_may_be_saved_in_any_usual_way() {
    let fields = redfish("10.0.0.11", UUID_A, &pinned(&format!("\"{PIN}\"")));
    let plain = members(&[("s1", fields.clone())]);
    let commented = format!(
        "# rack 4, \"new\n{{\"members\": {{ // Büro\n/* \"s2\": {{\n}}, */ \"s1\": {{{fields},}}, # it's /* here\n}},}} // end"
    );
    for text in [
        format!("\u{feff}{}", commented.replace('\n', "\r\n")),
        commented.replace('\n', "\r"),
        plain.replace("redfish", "Redfish"),
        plain.replace("10.0.0.11", "https://10.0.0.11/redfish/v1"),
        plain.replace(PIN, &PIN.replace(':', " ")),
        plain.replace(PIN, &format!("sha256 Fingerprint={PIN}")),
        plain.replace(PIN, &format!("SHA256:{}", PIN.replace(':', ""))),
        plain.replace(PIN, &format!("Fingerprint (SHA-256): \u{200e}{}", PIN.replace(':', "-"))),
    ] {
        assert_eq!(entry_of(&text), entry_of(&plain), "{text}");
    }
    let utf16: Vec<u8> = format!("\u{feff}{commented}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(super::parse(&utf16, &[]).unwrap().get(&"s1".into()), Some(&entry_of(&plain)));

    let suites =
        |value: &str| members(&[("s1", ipmi("a", UUID_A, &format!(r#", "cipher_suites": {value}"#)))]);
    for value in ["17", "\"17\"", "[17,]"] {
        assert_eq!(entry_of(&suites(value)), entry_of(&suites("[17]")), "{value}");
    }
    // What looks like a comment in a value is none.
    let user = entry_of(&plain.replace("\"apelora\"", r##""a\"#b//c/*,}""##));
    assert!(matches!(&user.access, Access::Redfish { user, .. } if user == "a\"#b//c/*,}"), "{user:?}");
}

#[test]
fn an_error_names_line_and_character() {
    for (last_lines, expected) in [
        ("\u{2003}\"s1\": {}}}", "line 4, character 1 is a typographic space (U+2003)"),
        ("\"s1\": {\"user\": “a”}}}", "line 4, character 16 is a typographic quote"),
        ("/* “ä” */ 's1': {}}}", "line 4, character 11: key must be a string; write double quotes"),
        ("/ s1\n}}", "line 4, character 1: a comment begins with"),
        ("\"s1\": {\"user\": \"a\n}}}", "a quote is not closed"),
        ("/* }}", "a comment is not closed"),
        ("\"s1\": {\"user\": \"a\",, }}}", "line 4, character 20: key must be a string"),
        (
            "\"s1\": {\"user\": \"a\", # again\n\"user\": \"b\"}}}",
            "line 5, character 6, members.s1: duplicate field",
        ),
        ("\"s1\": {\"Password\": \"hunter2\"}}}", "passwords do not go into the map"),
    ] {
        let error = parse(&format!("/* one\ntwo */\n{{\"members\": {{\n{last_lines}")).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{expected}: {error}");
    }
}

#[test]
fn the_digest_of_an_entry_follows_its_meaning() {
    let other_pin = "AB".repeat(32);
    let more = pinned(&format!(r#"["{PIN}", "{other_pin}"]"#));
    let map = members(&[("s1", redfish("bmc", UUID_A, &more))]);
    let digest = |text: &str| entry_of(text).digest();
    assert_eq!(digest(&map), "b1769f5c6d9a08b5", "workers of different versions compare it");
    for same in [
        map.replace("\"bmc\"", "\"https://BMC:443/\""),
        map.replace("SECRET_S1", "SECRET_ALL"),
        map.replace(&more, &format!(r#"{more}, "chassis": null"#)),
        map.replace(&more, &pinned(&format!(r#"["{other_pin}", "{PIN}"]"#))),
    ] {
        assert_eq!(digest(&same), digest(&map), "{same}");
    }
    let second = r#", "second": {"provider": "ipmi", "address": "bmc", "user": "a", "secret": "APELORA_BMC_SECRET_S1"}"#;
    for other in [
        map.replace("\"bmc\"", "\"bmc2\""),
        map.replace("\"apelora\"", "\"root\""),
        map.replace(UUID_A, UUID_B),
        map.replace(&other_pin, &"CD".repeat(32)),
        map.replace(&more, &format!(r#"{more}, "node": "{UUID_B}""#)),
        map.replace(&more, &format!("{more}{second}")),
        map.replace(&more, &format!(r#"{more}, "chassis": "none""#)),
        map.replace(&more, &format!(r#"{more}, "chassis": "/redfish/v1/Chassis/1""#)),
    ] {
        assert_ne!(digest(&other), digest(&map), "{other}");
    }
}

#[test]
fn an_entry_names_a_chassis_or_none() {
    for (value, expected) in [
        ("null", ChassisChoice::Linked),
        (r#"" None ""#, ChassisChoice::None),
        ("false", ChassisChoice::None),
        (r#"" /redfish/v1/Chassis/1U/""#, ChassisChoice::Path("/redfish/v1/Chassis/1U".to_owned())),
    ] {
        let entry =
            entry_of(&members(&[("s1", redfish("bmc", UUID_A, &format!(r#", "chassis": {value}"#)))]));
        assert!(matches!(&entry.access, Access::Redfish { chassis, .. } if *chassis == expected), "{value}");
    }
}
