//! Tests how the client follows a system's links to its chassis and its manager, and names refused logins.

use apelora_fencing::bmc_map::ChassisChoice;
use apelora_fencing::chassis::{ChassisReading, Firmware};
use apelora_fencing::proof::PowerState::{Off, On, Unknown};
use apelora_lab::redfish::{FullResponse, Handler, HttpReply, ReceivedRequest, TlsVersion};
use serde_json::{Value, json};

use crate::support::{open, path, server, soon, target};

const SYSTEM: &str = "/redfish/v1/Systems/1";
const ONE: &str = "/redfish/v1/Chassis/1";
const TWO: &str = "/redfish/v1/Chassis/2";
const MANAGERS: &str = "/redfish/v1/Managers";
const MANAGER: &str = "/redfish/v1/Managers/bmc";

/// Answers the listed paths, and all others with 404.
pub(crate) struct Resources(pub(crate) Vec<(String, FullResponse)>);

impl Handler for Resources {
    fn answer(&self, request: &ReceivedRequest) -> HttpReply {
        let found = self.0.iter().find(|(path, _)| *path == request.path);
        HttpReply::Full(found.map_or_else(|| FullResponse::empty(404), |(_, answer)| answer.clone()))
    }
}

/// Reads chassis and manager twice. Returns the results, and the number of requests for them.
async fn read(links: Value, resources: &[(&str, u16, Value)]) -> (ChassisReading, Option<Firmware>, u64) {
    let system = (SYSTEM, 200, json!({"@odata.id": SYSTEM, "PowerState": "Off", "Links": links}));
    let answer =
        |(path, status, body): &(&str, u16, Value)| ((*path).to_owned(), FullResponse::json(*status, body));
    let server = server(Resources(resources.iter().chain([&system]).map(answer).collect()), TlsVersion::V13);
    let mut bmc = open(&server, &target(path(SYSTEM))).await.unwrap();
    let system = bmc.read(soon()).await.unwrap();
    let mut results = Vec::new();
    for _ in 0..2 {
        let chassis = bmc.read_chassis(&system, &ChassisChoice::Linked, soon()).await.reading;
        results.push((chassis, bmc.read_firmware(&system, soon()).await.ok()));
    }
    assert_eq!(results[0], results[1]);
    (results[0].0, results[0].1, server.stats().requests() - 1)
}

fn links(paths: &[&str]) -> Value {
    paths.iter().map(|path| json!({"@odata.id": path})).collect()
}

#[tokio::test]
async fn every_linked_chassis_must_be_off() {
    use ChassisReading::{Absent, Power, Unreadable};
    let state = |state: Value| (200, json!({"PowerState": state}));
    let (on, off, none, broken) =
        (state("On".into()), state("Off".into()), state(Value::Null), (500, json!({})));
    for (first, second, expected) in [
        (&off, &off, Power(Off)),
        (&off, &none, Power(Off)),
        (&on, &off, Power(On)),
        (&broken, &on, Power(On)),
        (&broken, &off, Unreadable),
        (&none, &(200, json!({})), Absent),
        (&state("off".into()), &off, Power(Unknown)),
        (&state(false.into()), &off, Unreadable),
        (&(200, json!({"@odata.id": TWO, "PowerState": "Off"})), &off, Unreadable),
    ] {
        let resources = [(ONE, first.0, first.1.clone()), (TWO, second.0, second.1.clone())];
        assert_eq!(
            read(json!({"Chassis": links(&[ONE, TWO])}), &resources).await.0,
            expected,
            "{resources:?}"
        );
    }
    for (chassis, expected) in [
        (json!({"@odata.id": format!("{ONE}/")}), Power(Off)),
        (json!([ONE]), Power(Off)),
        (json!([]), Absent),
        (Value::Null, Absent),
        (json!([7]), Unreadable),
        (links(&["https://192.0.2.1/redfish/v1/Chassis/1"]), Unreadable),
        (links(&[ONE; 9]), Unreadable),
    ] {
        let found = read(json!({"Chassis": chassis}), &[(ONE, 200, off.1.clone())]).await.0;
        assert_eq!(found, expected, "{chassis}");
    }
}

#[tokio::test]
async fn the_manager_says_whether_it_is_openbmc() {
    let collection = (MANAGERS, 200, json!({"Members": links(&[MANAGER])}));
    for (status, manager, expected) in [
        (200, json!({"Name": "OpenBmc Manager", "Model": "AST2600"}), Some(Firmware::OpenBmc)),
        (200, json!({"Name": "BMC", "Model": "OpenBMC"}), Some(Firmware::OpenBmc)),
        (200, json!({"Name": "Manager", "Model": "iLO 5"}), Some(Firmware::Other)),
        (500, json!({}), None),
        (404, json!({}), None),
    ] {
        for system in [json!({"ManagedBy": links(&[MANAGER])}), Value::Null] {
            let found = read(system, &[(MANAGER, status, manager.clone()), collection.clone()]).await.1;
            assert_eq!(found, expected, "{status} {manager}");
        }
    }
    assert_eq!(read(Value::Null, &[]).await.1, Some(Firmware::Other));
}

#[tokio::test]
async fn a_refused_resource_is_requested_once() {
    let system = json!({"Chassis": links(&[ONE]), "ManagedBy": links(&[MANAGER])});
    let found = read(system, &[(ONE, 403, json!({})), (MANAGER, 401, json!({}))]).await;
    assert_eq!(found, (ChassisReading::Unreadable, None, 2));
}

#[tokio::test]
async fn each_refused_login_has_its_own_advice() {
    let expired =
        json!({"error": {"@Message.ExtendedInfo": [{"MessageId": "Base.1.19.PasswordChangeRequired"}]}});
    for (answer, reason, advice) in [
        (
            FullResponse::empty(401).with_header("WWW-Authenticate", "Basic"),
            "http_auth",
            "check user, password",
        ),
        (FullResponse::empty(401), "http_auth", "enable HTTPBasicAuth"),
        (FullResponse::json(403, &expired), "password_change_required", "demands a new password"),
    ] {
        let server = server(Resources(vec![(SYSTEM.to_owned(), answer)]), TlsVersion::V13);
        let error = open(&server, &target(path(SYSTEM))).await.unwrap().read(soon()).await.unwrap_err();
        assert!(error.reason().as_str() == reason && error.to_string().contains(advice), "{error}");
        assert!(error.reason().is_refused_login() && !error.is_transient());
    }
}
