//! Replays recordings of BMCs, and checks that the client reads the right UUID, power state and reset action.
//!
//! `tests/data/redfish/README.md` describes their format.

use std::fmt::Debug;
use std::fs;
use std::path::{Path, PathBuf};

use apelora_fencing::bmc_map::ChassisChoice;
use apelora_fencing::chassis::{Firmware, judge};
use apelora_fencing::identity::SystemUuid;
use apelora_fencing::proof;
use apelora_lab::redfish::{FullResponse, Handler, HttpReply, ReceivedRequest, TlsVersion};
use apelora_redfish::{
    NoReset, NotSent, PowerState, RedfishError, ReportedUuid, ResetAnswer, SendReport, SystemChoice,
    SystemPath,
};
use serde_json::{Value, json};

use crate::chassis::Resources;
use crate::support::{data, open, path, server, soon, target, variable};

const SYSTEM: &str = "/redfish/v1/Systems/1";
const MANAGER: &str = "/redfish/v1/Managers/made-up";
/// The UUID that is added to an excerpt that lacks one.
const ADDED_UUID: &str = "5d1c0f6e-3b7a-4c02-9a41-0c4de99a1b28";
/// A UUID that no recorded system has.
const OTHER_UUID: &str = "0f0e0d0c-7e57-4000-8000-0b0a09080706";

/// Replays the project's own answers, or the files and folders in `APELORA_REDFISH_RECORDINGS`, one a line.
#[tokio::test]
async fn contract_replay_redfish() {
    let paths: Vec<PathBuf> = match variable("APELORA_REDFISH_RECORDINGS") {
        Some(named) => named.lines().map(PathBuf::from).collect(),
        None => vec![data("answers")],
    };
    assert!(!paths.is_empty(), "APELORA_REDFISH_RECORDINGS is empty");
    let mut problems = Vec::new();
    for path in &paths {
        problems.extend(replay_path(path).await);
    }
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

/// Replays a file, or the `*.json` files of a folder. Returns what went wrong, one line for each file.
async fn replay_path(path: &Path) -> Vec<String> {
    let mut files = match fs::read_dir(path) {
        Ok(entries) => entries
            .map(|entry| entry.unwrap().path())
            .filter(|file| file.extension().is_some_and(|extension| extension == "json"))
            .collect(),
        Err(_) => vec![path.to_owned()],
    };
    if files.is_empty() {
        return vec![format!("{}: the folder has no *.json file", path.display())];
    }
    files.sort();
    let mut problems = Vec::new();
    for file in files {
        match replay_file(&file).await {
            Ok(findings) => println!("{}\n  {}", file.display(), findings.join("\n  ")),
            Err(problem) => problems.push(format!("{}: {problem}", file.display())),
        }
    }
    problems
}

async fn replay_file(file: &Path) -> Result<Vec<String>, String> {
    let bytes = fs::read(file).map_err(|error| format!("cannot be read: {error}"))?;
    replay(&serde_json::from_slice(&bytes).map_err(|error| format!("is not JSON: {error}"))?).await
}

/// Replays all answers of a recording. Returns what the client made of each.
pub(crate) async fn replay(recording: &Value) -> Result<Vec<String>, String> {
    let mut findings = Vec::new();
    for recording in &complete(recording) {
        for expected in expectations(recording)? {
            let in_system = |problem| format!("{}: {problem}", expected.path);
            findings.push(read_and_switch_off(recording, &expected).await.map_err(in_system)?);
            discover(recording, &expected).await.map_err(in_system)?;
            findings.push(judge_off(recording, &expected).await.map_err(in_system)?);
        }
    }
    for answer in list(&recording["reset_responses"]).iter().chain(recording.get("session_exhausted")) {
        findings.push(replay_reset(answer).await?);
    }
    for answer in list(&recording["read_errors"]).iter().chain(recording.get("not_found")) {
        findings.push(replay_read_error(answer).await?);
    }
    if findings.is_empty() {
        return Err(no_recording("it lists nothing under `system`"));
    }
    Ok(findings)
}

fn no_recording(why: &str) -> String {
    format!("is not a recording of `apelora bmc record`: {why}")
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The path of a resource or link, without a trailing slash.
fn path_of(resource: &Value) -> &str {
    resource["@odata.id"].as_str().unwrap_or_default().trim_end_matches('/')
}

fn same<T: PartialEq + Debug>(what: &str, actual: &T, expected: &T) -> Result<(), String> {
    if actual == expected { Ok(()) } else { Err(format!("{what} is {actual:?}, expected {expected:?}")) }
}

fn running_system(path: &str) -> Value {
    let reset = json!({"target": format!("{path}/Actions/ComputerSystem.Reset")});
    json!({"@odata.id": path, "UUID": ADDED_UUID, "PowerState": "On", "Actions": {"#ComputerSystem.Reset": reset}})
}

/// Turns each system of an excerpt into a separate recording, with made-up values for what the excerpt lacks.
fn complete(recording: &Value) -> Vec<Value> {
    if !recording["notes"][0].as_str().is_some_and(|note| note.starts_with("PARTIAL")) {
        return vec![recording.clone()];
    }
    let complete_system = |excerpt: &Value| {
        let target = excerpt["Actions"]["#ComputerSystem.Reset"]["target"].as_str();
        let path = target.and_then(|target| target.split_once("/Actions/")).map_or(SYSTEM, |(path, _)| path);
        let mut system = running_system(path);
        for (key, value) in excerpt.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
            system[key] = value.clone();
        }
        json!({"system": [system]})
    };
    list(&recording["system"]).iter().map(complete_system).collect()
}

/// What the client must read from one recorded system.
struct Expected {
    path: SystemPath,
    uuid: Option<String>,
    /// `None` stands for an unknown power state.
    power: Option<&'static str>,
    reset: Result<(), NoReset>,
}

fn expectations(recording: &Value) -> Result<Vec<Expected>, String> {
    let systems = list(&recording["system"]);
    let stated = match recording.get("expected") {
        Some(stated) => list(stated).to_vec(),
        None => systems.iter().map(as_written).collect(),
    };
    if stated.len() != systems.len() {
        return Err(no_recording("`expected` must have one entry for each `system`"));
    }
    let expectation = |(system, stated): (&Value, &Value)| {
        Ok(Expected {
            path: SystemPath::parse(path_of(system))
                .map_err(|error| format!("the client refuses `@odata.id` {:?}: {error}", path_of(system)))?,
            uuid: stated["uuid"].as_str().filter(|uuid| !uuid.is_empty()).map(str::to_owned),
            power: ["On", "Off", "PoweringOn", "PoweringOff", "Paused"]
                .into_iter()
                .find(|word| stated["power"] == *word),
            reset: match stated["reset"].as_str() {
                Some("offered") => Ok(()),
                Some("not offered") => Err(NoReset::NotOffered),
                Some("not allowed") => Err(NoReset::NotAllowed),
                _ => return Err(no_recording("`reset` must be offered, not offered or not allowed")),
            },
        })
    };
    systems.iter().zip(&stated).map(expectation).collect()
}

/// The expectation for a recording that states none: the client reads what the body says, and may use any
/// reset action that it has.
fn as_written(system: &Value) -> Value {
    let has_reset = system["Actions"]["#ComputerSystem.Reset"]["target"].is_string();
    let reset = if has_reset { "offered" } else { "not offered" };
    json!({"uuid": system["UUID"], "power": system["PowerState"], "reset": reset})
}

/// A BMC that serves the `Systems` collection and the systems of a recording.
struct Recorded {
    recording: Value,
    reset: FullResponse,
    /// The answer for every other path.
    otherwise: FullResponse,
}

impl Recorded {
    fn new(recording: &Value) -> Self {
        let (reset, otherwise) = (FullResponse::empty(204), FullResponse::empty(404));
        Self { recording: recording.clone(), reset, otherwise }
    }
}

impl Handler for Recorded {
    fn answer(&self, request: &ReceivedRequest) -> HttpReply {
        let (collection, systems) = (&self.recording["systems"], list(&self.recording["system"]));
        HttpReply::Full(match (request.method.as_str(), request.path.as_str()) {
            ("POST", _) => self.reset.clone(),
            (_, "/redfish/v1/Systems") if collection.is_object() => FullResponse::json(200, collection),
            (_, "/redfish/v1/Systems") => {
                let members: Vec<Value> =
                    systems.iter().map(|system| json!({"@odata.id": system["@odata.id"]})).collect();
                FullResponse::json(200, &json!({"Members": members}))
            }
            (_, path) => match systems.iter().find(|system| path_of(system) == path) {
                Some(system) => FullResponse::json(200, system),
                None => self.otherwise.clone(),
            },
        })
    }
}

async fn read_and_switch_off(recording: &Value, expected: &Expected) -> Result<String, String> {
    let server = server(Recorded::new(recording), TlsVersion::V12);
    let mut conversation = open(&server, &target(SystemChoice::Path(expected.path.clone()))).await.unwrap();
    let reading = conversation.read(soon()).await.map_err(|error| error.to_string())?;
    let uuid = expected.uuid.clone().map_or(ReportedUuid::Missing, ReportedUuid::Text);
    same("the UUID", &reading.uuid, &uuid)?;
    same("the power state", &reading.power.as_str(), &expected.power)?;
    same("the reset action", &reading.reset_offered(), &expected.reset)?;

    let report = conversation.force_off(&reading, &mut || true, soon()).await;
    let is_sent = expected.power.is_some() && expected.reset.is_ok();
    same("the number of requests", &server.stats().requests(), &if is_sent { 2 } else { 1 })?;
    let is_right = match &report {
        SendReport::NotSent(NotSent::UnknownPower(_)) => reading.power == PowerState::Unknown,
        SendReport::NotSent(NotSent::NoReset(error)) => expected.reset == Err(*error),
        SendReport::MaybeSent(ResetAnswer::Accepted { status: 204 }) => is_sent,
        _ => false,
    };
    if !is_right {
        return Err(format!("the power-off ended unexpectedly: {report}"));
    }
    let verdict = match &expected.uuid {
        None => "unusable: it has no UUID".to_owned(),
        Some(uuid) if uuid.parse().is_ok_and(SystemUuid::is_placeholder) => {
            format!("unusable: its UUID {uuid} is a placeholder")
        }
        Some(uuid) if is_sent => format!("{uuid}, {}, offers ForceOff", reading.power_state),
        Some(_) => format!("unusable: {report}"),
    };
    Ok(format!("{}: {verdict}", expected.path))
}

/// Checks what an Off of the system is worth, with each state of its chassis, on OpenBMC and elsewhere.
///
/// Most recordings have only the links, so the chassis and the manager are made up.
async fn judge_off(recording: &Value, expected: &Expected) -> Result<String, String> {
    let system = list(&recording["system"]).iter().find(|system| path_of(system) == expected.path.as_str());
    let system = system.ok_or("the system is not recorded")?;
    let linked = |name: &str| list(&system["Links"][name]).iter().map(path_of).collect::<Vec<_>>();
    let (chassis, managers) = (linked("Chassis"), linked("ManagedBy"));
    for (name, firmware) in [("OpenBmc Manager", Firmware::OpenBmc), ("Manager", Firmware::Other)] {
        for state in ["Off", "On"] {
            let answer = |path: &str, body: &Value| (path.to_owned(), FullResponse::json(200, body));
            let mut resources = vec![answer(path_of(system), system)];
            resources.extend(chassis.iter().map(|path| answer(path, &json!({"PowerState": state}))));
            resources.push(answer("/redfish/v1/Managers", &json!({"Members": [{"@odata.id": MANAGER}]})));
            resources
                .extend(managers.iter().chain([&MANAGER]).map(|path| answer(path, &json!({"Name": name}))));
            let server = server(Resources(resources), TlsVersion::V12);
            let mut bmc = open(&server, &target(SystemChoice::Path(expected.path.clone()))).await.unwrap();
            let reading = bmc.read(soon()).await.map_err(|error| error.to_string())?;
            same("the firmware", &bmc.read_firmware(&reading, soon()).await, &Ok(firmware))?;
            let found = bmc.read_chassis(&reading, &ChassisChoice::Linked, soon()).await.reading;
            let judged = judge(proof::PowerState::Off, found, firmware).map(|it| (it.power, it.is_tentative));
            let right = match (chassis.is_empty(), state, firmware) {
                (false, "Off", _) => (proof::PowerState::Off, false),
                (false, _, Firmware::OpenBmc) => (proof::PowerState::PoweringOff, false),
                _ => (proof::PowerState::Off, true),
            };
            same(&format!("an Off with the chassis {state} and the manager {name}"), &judged, &Ok(right))?;
        }
    }
    Ok(match chassis.as_slice() {
        [] => format!("{}: links no chassis, so a proof takes 30 s", expected.path),
        paths => format!("{}: its Off is confirmed by {}", expected.path, paths.join(" and ")),
    })
}

/// Checks discovery by UUID. It must fail if the system has no UUID, or if any listed system is unreadable.
async fn discover(recording: &Value, expected: &Expected) -> Result<(), String> {
    let server = server(Recorded::new(recording), TlsVersion::V12);
    let wanted = expected.uuid.as_deref().unwrap_or(OTHER_UUID).parse().unwrap();
    let is_complete = list(&recording["systems"]["Members"]).len() <= list(&recording["system"]).len();
    let found = open(&server, &target(SystemChoice::ByUuid(wanted))).await;
    let is_right = match &found {
        Ok(conversation) => is_complete && *conversation.system() == expected.path,
        Err(RedfishError::Status { status: 404, .. }) => !is_complete,
        Err(RedfishError::UuidNotFound { found, .. }) => {
            expected.uuid.is_none() && found.contains(&(expected.path.clone(), None))
        }
        Err(_) => false,
    };
    match found {
        _ if is_right => Ok(()),
        Ok(conversation) => Err(format!("the search by UUID found {}", conversation.system())),
        Err(error) => Err(format!("the search by UUID failed: {error}")),
    }
}

fn response(answer: &Value) -> Result<FullResponse, String> {
    let status = answer["status"].as_u64().and_then(|status| u16::try_from(status).ok());
    let status = status.ok_or_else(|| no_recording("an answer has no `status`"))?;
    let body = &answer["body"];
    Ok(if body.is_object() { FullResponse::json(status, body) } else { FullResponse::empty(status) })
}

/// Checks that `text` has the status of `answer`, and the id and text of the message of an error.
fn quotes(text: &str, answer: &Value) -> Result<(), String> {
    let mut parts = vec![format!("HTTP {}", answer["status"])];
    if answer["status"].as_u64() >= Some(400) {
        let message = &answer["body"]["error"]["@Message.ExtendedInfo"][0];
        let quoted = ["MessageId", "MessageID", "Message"].map(|key| message[key].as_str());
        // The client truncates long messages.
        parts.extend(quoted.into_iter().flatten().map(|part| part.chars().take(60).collect::<String>()));
    }
    match parts.iter().find(|part| !text.contains(part.as_str())) {
        Some(part) => Err(format!("{text:?} does not mention {part:?}")),
        None => Ok(()),
    }
}

/// Checks how the client classifies and quotes an answer to a reset.
async fn replay_reset(answer: &Value) -> Result<String, String> {
    let reset = response(answer)?;
    let status = reset.status;
    let bmc = Recorded { reset, ..Recorded::new(&json!({"system": [running_system(SYSTEM)]})) };
    let server = server(bmc, TlsVersion::V12);
    let mut conversation = open(&server, &target(path(SYSTEM))).await.unwrap();
    let reading = conversation.read(soon()).await.unwrap();
    let report = conversation.force_off(&reading, &mut || true, soon()).await;
    match (&report, status) {
        (SendReport::MaybeSent(ResetAnswer::Accepted { .. }), 200..300)
        | (SendReport::MaybeSent(ResetAnswer::Denied { .. }), 401 | 403)
        | (SendReport::MaybeSent(ResetAnswer::Rejected { .. }), 400 | 402 | 404..) => {}
        _ => return Err(format!("HTTP {status} in answer to a reset is taken as {report:?}")),
    }
    quotes(&report.to_string(), answer)?;
    Ok(format!("answer to a reset: {report}"))
}

/// Checks how the client classifies and quotes an error in answer to a reading.
async fn replay_read_error(answer: &Value) -> Result<String, String> {
    let otherwise = response(answer)?;
    let reason = match otherwise.status {
        401 | 403 if answer.to_string().contains(".PasswordChangeRequired") => "password_change_required",
        401 | 403 => "http_auth",
        _ => "http_status",
    };
    let server = server(Recorded { otherwise, ..Recorded::new(&Value::Null) }, TlsVersion::V12);
    let mut conversation = open(&server, &target(path(SYSTEM))).await.unwrap();
    let error = conversation.read(soon()).await.err().ok_or("an error is taken as a reading")?;
    same("the reason", &error.reason().as_str(), &reason)?;
    quotes(&error.to_string(), answer)?;
    Ok(format!("answer to a reading: {error}"))
}

#[tokio::test]
async fn a_placeholder_uuid_is_reported_as_unusable() {
    let mut system = running_system(SYSTEM);
    system["UUID"] = "00000000-0000-0000-0000-000000000000".into();
    let findings = replay(&json!({"system": [system]})).await.unwrap();
    assert!(findings[0].ends_with("is a placeholder"), "{findings:?}");
}

#[tokio::test]
async fn bad_recordings_are_named_with_their_problem() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("recordings-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let file = folder.join("bmc.json");
    assert!(replay_path(&folder).await[0].ends_with("the folder has no *.json file"));
    assert!(replay_path(&file).await[0].contains("bmc.json: cannot be read"));

    let system = running_system(SYSTEM);
    let mut foreign = system.clone();
    foreign["Actions"]["#ComputerSystem.Reset"]["target"] = "/elsewhere".into();
    let off = json!({"uuid": ADDED_UUID, "power": "Off", "reset": "offered"});
    for (text, expected) in [
        (String::new(), "is not JSON"),
        ("[]".to_owned(), "it lists nothing under `system`"),
        (json!({"members": {}}).to_string(), "it lists nothing under `system`"),
        (json!({"system": [{}]}).to_string(), "the client refuses `@odata.id`"),
        (json!({"system": [system], "expected": []}).to_string(), "one entry for each `system`"),
        (json!({"system": [system], "expected": [{}]}).to_string(), "`reset` must be"),
        (json!({"system": [system], "expected": [off]}).to_string(), "the power state is Some(\"On\")"),
        (json!({"system": [foreign]}).to_string(), "the reset action is Err(Foreign)"),
        (json!({"system": [system, system]}).to_string(), "the search by UUID failed"),
        (json!({"reset_responses": [{}]}).to_string(), "an answer has no `status`"),
    ] {
        fs::write(&file, &text).unwrap();
        let problems = replay_path(&folder).await;
        assert!(
            matches!(&problems[..], [only] if only.contains("bmc.json: ") && only.contains(expected)),
            "{text}: {problems:?}"
        );
    }
    fs::remove_dir_all(&folder).unwrap();
}
