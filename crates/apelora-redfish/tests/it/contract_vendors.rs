//! Replays recorded answers of each vendor's BMC. Checks that the client extracts the right UUID, power state
//! and reset URI, or fails with the expected error.

use std::fs;
use std::path::PathBuf;

use apelora_lab::redfish::{FullResponse, Handler, HttpReply, ReceivedRequest, TlsVersion};
use apelora_redfish::{
    NoReset, NotSent, PowerState, RedfishError, ReportedUuid, ResetAnswer, SendReport, SystemChoice,
};
use serde_json::{Value, json};

use crate::support::{data, json as read_json, open, path, server, soon, target};

use NoReset::NotOffered;
use PowerState::{Off, On, Unknown};

type Row = (&'static str, &'static str, Option<&'static str>, PowerState, Result<(), NoReset>);

/// The expected values, transcribed by hand from the recordings: file, system, UUID, power state, reset.
const SYSTEMS: [Row; 41] = [
    ("ami-quanta-s74g", "System_0", Some("A0BB615B-3525-11EE-BA99-74D4DDDC05A7"), On, Err(NotOffered)),
    ("asrockrack-genoad8ud", "Self", None, Off, Ok(())),
    ("cisco-cimc-c225m6", "WZP2601A0BC", Some("3FC6BE04-7B3E-4240-A269-D87F44A1F0D1"), Off, Ok(())),
    ("cisco-ucsx-210c-m6", "FCH2601A0BC", Some("BBBBBBBB-BBBB-BBBB-0000-666666666601"), On, Ok(())),
    ("cisco-cimc-c220m4", "ZZS8541C44T", Some("4E8C924B-8ADC-44A2-B6A9-58BC210A8F5B"), Off, Ok(())),
    ("cray-nc-two-nodes", "Node0", None, On, Ok(())),
    ("cray-nc-two-nodes", "Node1", None, On, Ok(())),
    ("dell-idrac8-era", "System.Embedded.1", Some("4c4c4544-0050-3110-8037-c9c04f303537"), On, Ok(())),
    ("dell-idrac9-r6515", "System.Embedded.1", Some("4c4c4544-0058-3510-804e-c6c04f313432"), On, Ok(())),
    ("dell-idrac9-r750", "System.Embedded.1", Some("4c4c4544-0053-3410-8032-c6c04f363838"), On, Ok(())),
    ("dell-idrac10-r670", "System.Embedded.1", Some(ADDED_UUID), On, Ok(())),
    ("dell-idrac10-r670/2", "System.Embedded.1", Some(ADDED_UUID), On, Ok(())),
    ("dmtf-public-rackmount1", "958EQ7481R5", Some("03640faf-b03e-3862-389c-82334735b3b7"), On, Ok(())),
    ("fujitsu-irmc-s5-rx2530m5", "0", Some("fbbe8c84-eb4d-1484-996a-4c5262490a1b"), On, Ok(())),
    ("gigabyte-h262", "Self", Some("f4506a15-9202-11ea-8000-b42e999b0b35"), On, Ok(())),
    ("h3c-r4900g5", "1", Some(ADDED_UUID), On, Ok(())),
    ("hpe-csus3200-partition", "Partition0", Some("cafbcc6e-82e0-5ad2-9804-dfff88b90a1b"), On, Ok(())),
    ("hpe-ilo7-dl380-gen12", "1", Some("32333750-3238-4753-4858-313241423334"), Off, Ok(())),
    ("huawei-ibmc-2288x-v5", "1", Some("7CCAF054-4422-8B12-EC11-2C42A42C0D17"), On, Ok(())),
    ("inspur-nf5280m5-nf5270m6", "1", Some("865d05b4-5c25-03e2-11eb-faa59df40a1b"), On, Ok(())),
    ("inspur-nf5280m5-nf5270m6/2", "1", Some("a61f1412-7adb-029d-0010-d21d449b0c2d"), On, Ok(())),
    ("hpe-ilo5-dl325-gen10plus", "1", Some("3831305A-3134-564E-5135-32383439374A"), On, Ok(())),
    ("hpe-ilo5-dl385-gen10plus", "1", Some("35333649-3135-4243-5436-363531353057"), On, Ok(())),
    ("lenovo-xcc-sr670v2", "1", Some("9befd48a-cf5c-11ee-8258-0a8fc3c203dc"), On, Ok(())),
    ("lenovo-xcc2-sr655v3", "1", Some("2b3d8c52-27ff-11ef-95cd-3a7c76a1b2c3"), Off, Ok(())),
    ("lenovo-xcc3-sr650v4", "1", Some("A41B7C2E-3CD6-11F1-B22A-183D2D5E0A17"), On, Ok(())),
    ("nvidia-bluefield3", "Bluefield", None, On, Ok(())),
    ("nvidia-dgx-h100", "DGX", Some("F7E33284-AA36-1000-0EFD-5CFF35040204"), On, Ok(())),
    ("nvidia-dgx-h100", "HGX_Baseboard_0", Some("524a9c98-6711-0410-9ba7-3d4652c2d8cc"), On, Err(NotOffered)),
    ("nvidia-gb200", "System_0", Some("f24c0e0a-6005-8815-cdfa-dc2dbd1c14f7"), On, Ok(())),
    ("nvidia-gb200", "HGX_Baseboard_0", None, On, Err(NotOffered)),
    ("nvidia-gh200", "System_0", Some("1e90aa6e-6d05-9589-2253-ce7672d00a1b"), On, Ok(())),
    ("nvidia-gh200", "HGX_Baseboard_0", Some("4f7febe5-c196-8dd9-9b67-39769f990c2d"), On, Err(NotOffered)),
    ("nvidia-nd5200-switch", "System_0", None, On, Ok(())),
    ("openbmc-hypervisor-member", "hypervisor", None, On, Ok(())),
    ("openbmc-multihost", "system1", None, Unknown, Ok(())),
    ("openbmc-power9-early", "motherboard", None, Unknown, Ok(())),
    ("supermicro-gb300", "System_0", Some("8a0bd54e-f633-143b-8000-7cc255a5cd5f"), On, Ok(())),
    ("supermicro-x10-a", "1", Some("00000000-0000-0000-0000-AC1F6B3EB808"), On, Ok(())),
    ("supermicro-x12-510t", "1", Some("ADA19BE8-BA0B-11EC-8000-3CECEF72D6F4"), On, Ok(())),
    ("supermicro-x13-821ge", "1", Some("00000000-0000-0000-0000-7CC255D333DE"), On, Ok(())),
];

const SYSTEM: &str = "/redfish/v1/Systems/1";
/// A made-up system UUID, added to BMC recordings that lack one.
const ADDED_UUID: &str = "5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b28";

/// A stub BMC that replays a real BMC's recorded answers.
///
/// It serves the `Systems` collection, each system, and the reset action.
struct Recording {
    body: Value,
    reset: FullResponse,
}

impl Handler for Recording {
    fn answer(&self, request: &ReceivedRequest) -> HttpReply {
        let systems = self.body["system"].as_array().unwrap();
        let is_requested = |system: &&Value| system["@odata.id"] == request.path.as_str();
        HttpReply::Full(match (request.method.as_str(), request.path.as_str()) {
            ("POST", _) => self.reset.clone(),
            (_, "/redfish/v1/Systems") if self.body["systems"].is_object() => {
                FullResponse::json(200, &self.body["systems"])
            }
            (_, "/redfish/v1/Systems") => {
                let members: Vec<Value> =
                    systems.iter().map(|system| json!({"@odata.id": system["@odata.id"]})).collect();
                FullResponse::json(200, &json!({"Members": members}))
            }
            _ => match systems.iter().find(is_requested) {
                Some(system) => FullResponse::json(200, system),
                None => FullResponse::json(404, &self.body["not_found"]["body"]),
            },
        })
    }
}

fn recordings() -> Vec<(String, Value)> {
    let mut files: Vec<PathBuf> =
        fs::read_dir(data("vendors")).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    let name = |file: &PathBuf| file.file_stem().unwrap().to_str().unwrap().to_owned();
    files.iter().flat_map(|file| complete(&name(file), read_json(file))).collect()
}

/// Turns each system that lacks `@odata.id` into a separate, complete recording.
///
/// Such systems come from published excerpts of real answers. Their missing fields get made-up values, which
/// do not matter to the test.
fn complete(name: &str, body: Value) -> Vec<(String, Value)> {
    let systems = body["system"].as_array().unwrap().clone();
    if systems.iter().all(|system| system["@odata.id"].is_string()) {
        return vec![(name.to_owned(), body)];
    }
    let each = systems.into_iter().enumerate().map(|(at, mut system)| {
        let target = system["Actions"]["#ComputerSystem.Reset"]["target"].as_str();
        let path = target.and_then(|target| target.split_once("/Actions/")).map_or(SYSTEM, |(path, _)| path);
        let added = json!({"@odata.id": path, "UUID": ADDED_UUID, "PowerState": "On", "Actions": {
            "#ComputerSystem.Reset": {"target": format!("{path}/Actions/ComputerSystem.Reset")}}});
        for (key, value) in added.as_object().unwrap() {
            if system[key].is_null() {
                system[key] = value.clone();
            }
        }
        let name = if at == 0 { name.to_owned() } else { format!("{name}/{}", at + 1) };
        (name, json!({"system": [system], "reset_responses": body["reset_responses"]}))
    });
    each.collect()
}

/// The values that the client is expected to read from one recorded Redfish system.
#[derive(Clone, Debug)]
struct Expected {
    id: String,
    uuid: Option<String>,
    power: PowerState,
    reset: Result<(), NoReset>,
}

/// Returns the expected values that `scripts/record-bmc` saved in a recording. Falls back to `SYSTEMS`.
fn expected(name: &str, body: &Value) -> Vec<Expected> {
    let systems = body["system"].as_array().unwrap();
    let Some(recorded) = body["expected"].as_array() else {
        let known = SYSTEMS.iter().filter(|(file, ..)| *file == name);
        return known
            .map(|&(_, id, uuid, power, reset)| Expected {
                id: id.to_owned(),
                uuid: uuid.map(str::to_owned),
                power,
                reset,
            })
            .collect();
    };
    let states = [On, Off, PowerState::PoweringOn, PowerState::PoweringOff, PowerState::Paused];
    let to_expected = |(system, expected): (&Value, &Value)| Expected {
        id: system["@odata.id"]
            .as_str()
            .unwrap()
            .trim_end_matches('/')
            .rsplit('/')
            .next()
            .unwrap()
            .to_owned(),
        uuid: expected["uuid"].as_str().map(str::to_owned),
        power: states.into_iter().find(|word| word.as_str() == expected["power"].as_str()).unwrap_or(Unknown),
        reset: match expected["reset"].as_str().unwrap() {
            "offered" => Ok(()),
            "not offered" => Err(NotOffered),
            "not allowed" => Err(NoReset::NotAllowed),
            other => panic!("{other}"),
        },
    };
    systems.iter().zip(recorded).map(to_expected).collect()
}

#[tokio::test]
async fn contract_redfish_vendors() {
    let (mut files, mut systems, mut resets) = (0, 0, 0);
    for (name, body) in recordings() {
        systems += replay(&name, &body).await;
        resets += recorded_resets(&name, &body).await;
        files += 1;
    }
    println!("contract_redfish_vendors: {files} recordings, {systems} systems, {resets} answers to a reset");
    assert!(files > 0 && systems >= SYSTEMS.len() && resets > 0);
}

/// Reads and switches off each system of a recorded BMC. Returns the number of systems.
pub(crate) async fn replay(name: &str, body: &Value) -> usize {
    let all = expected(name, body);
    assert_eq!(all.len(), body["system"].as_array().unwrap().len(), "{name}: a system without expectation");
    for Expected { id, uuid, power, reset } in &all {
        let recording = Recording { body: body.clone(), reset: FullResponse::empty(204) };
        let server = server(recording, TlsVersion::V12);
        let at = path(&format!("/redfish/v1/Systems/{id}"));
        let mut conversation = open(&server, &target(at)).await.unwrap();
        let reported = conversation.read(soon()).await.unwrap();
        let seen_uuid = uuid.clone().map_or(ReportedUuid::Missing, ReportedUuid::Text);
        assert_eq!((&reported.uuid, reported.power), (&seen_uuid, *power), "{name} {id}");
        assert_eq!(reported.reset_offered(), *reset, "{name} {id}");

        let report = conversation.force_off(&reported, &mut || true, soon()).await;
        let sent = *power != Unknown && reset.is_ok();
        assert_eq!(report.may_have_been_sent(), sent, "{name} {id}: {report:?}");
        assert_eq!(server.stats().requests(), if sent { 2 } else { 1 }, "{name} {id}");
        match (power, report) {
            (Unknown, SendReport::NotSent(NotSent::UnknownPower(_))) => {}
            (_, SendReport::NotSent(NotSent::NoReset(error))) => assert_eq!(Err(error), *reset),
            (_, SendReport::MaybeSent(ResetAnswer::Accepted { status: 204 })) => assert!(sent),
            (_, other) => panic!("{name} {id}: {other:?}"),
        }
        check_discovery(name, body, id, uuid.as_deref()).await;
    }
    all.len()
}

/// Checks discovery by UUID. It must fail if the system has no UUID, or if any listed system is unreadable.
async fn check_discovery(name: &str, body: &Value, id: &str, uuid: Option<&str>) {
    let server = server(Recording { body: body.clone(), reset: FullResponse::empty(204) }, TlsVersion::V12);
    let wanted = uuid.unwrap_or("5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b27").parse().unwrap();
    let listed = body["systems"]["Members"].as_array().map_or(0, Vec::len);
    let unreadable = listed > body["system"].as_array().unwrap().len();
    match (open(&server, &target(SystemChoice::ByUuid(wanted))).await, uuid) {
        (Err(RedfishError::Status { status: 404, .. }), _) => assert!(unreadable, "{name}"),
        (Ok(conversation), Some(_)) if !unreadable => {
            assert_eq!(conversation.system().as_str(), format!("/redfish/v1/Systems/{id}"), "{name}");
        }
        (Err(RedfishError::UuidNotFound { found: seen, .. }), None) => {
            assert!(seen.iter().any(|(path, uuid)| path.as_str().ends_with(id) && uuid.is_none()), "{name}");
        }
        (other, _) => panic!("{name} {id}: {other:?}"),
    }
}

/// Replays each recorded answer to a reset request, and checks how the client classifies it.
async fn recorded_resets(name: &str, body: &Value) -> usize {
    let running = json!({
        "@odata.id": SYSTEM, "PowerState": "On",
        "Actions": {"#ComputerSystem.Reset": {"target": format!("{SYSTEM}/Actions/ComputerSystem.Reset")}},
    });
    let mut answers = body["reset_responses"].as_array().unwrap().clone();
    answers.extend(body.get("session_exhausted").cloned());
    for answer in &answers {
        let status = u16::try_from(answer["status"].as_u64().unwrap()).unwrap();
        let reset = if answer["body"].is_object() {
            FullResponse::json(status, &answer["body"])
        } else {
            FullResponse::empty(status)
        };
        let server = server(Recording { body: json!({"system": [running]}), reset }, TlsVersion::V12);
        let mut conversation = open(&server, &target(path(SYSTEM))).await.unwrap();
        let reported = conversation.read(soon()).await.unwrap();
        let report = conversation.force_off(&reported, &mut || true, soon()).await;
        let info = &answer["body"]["error"]["@Message.ExtendedInfo"][0];
        let id = info["MessageId"].as_str().or(info["MessageID"].as_str());
        match report {
            SendReport::MaybeSent(ResetAnswer::Accepted { status: seen }) => {
                assert!(seen == status && status < 300, "{name}");
            }
            SendReport::MaybeSent(ResetAnswer::Rejected { status: seen, message }) => {
                assert!(seen == status && status >= 400, "{name}");
                let text = message.as_deref().unwrap_or_default();
                assert!(text.starts_with(id.unwrap_or_default()), "{name}: {text}");
                println!("{name} {status}: {text}");
            }
            other => panic!("{name} {status}: {other:?}"),
        }
    }
    answers.len()
}

#[tokio::test]
async fn a_missing_resource_is_told_in_the_bmc_s_own_words() {
    let (_, body) = recordings().into_iter().find(|(name, _)| name == "openbmc-multihost").unwrap();
    let server = server(Recording { body, reset: FullResponse::empty(204) }, TlsVersion::V12);
    let mut conversation = open(&server, &target(path("/redfish/v1/Systems/sysem0"))).await.unwrap();
    let error = conversation.read(soon()).await.unwrap_err();
    assert_eq!(error.reason().as_str(), "http_status");
    assert!(
        error.to_string().contains("HTTP 404 (Base.1.16.0.ResourceNotFound: The requested resource"),
        "{error}"
    );
}

#[tokio::test]
async fn a_refused_account_is_told_in_the_bmc_s_own_words() {
    let refusal = &read_json(&data("other-bodies/lenovo-xcc2-401.json"))["body"];
    let refused =
        Refusing(u16::try_from(refusal["status"].as_u64().unwrap()).unwrap(), refusal["body"].clone());
    let server = server(refused, TlsVersion::V12);
    let error = open(&server, &target(path(SYSTEM))).await.unwrap().read(soon()).await.unwrap_err();
    assert_eq!(error.reason().as_str(), "http_auth");
    assert!(error.to_string().contains("Base.1.14.AccessDenied"), "{error}");
}

/// A BMC that answers every request with the given status and body.
struct Refusing(u16, Value);

impl Handler for Refusing {
    fn answer(&self, _request: &ReceivedRequest) -> HttpReply {
        HttpReply::Full(FullResponse::json(self.0, &self.1))
    }
}
