//! The kinds of Redfish BMCs that the simulation can play.
//!
//! The answers are made up. Each has only the properties that show a peculiarity of real firmware
//! (`tests/data/redfish/README.md`).

use std::collections::BTreeMap;

use serde_json::{Value, json};

const SYSTEMS: &str = "/redfish/v1/Systems";
const CHASSIS: &str = "/redfish/v1/Chassis";
pub(super) const MANAGER: &str = "/redfish/v1/Managers/bmc";
const ACCOUNTS: &str = "/redfish/v1/AccountService/Accounts";

/// A made-up BMC that imitates the quirks of one vendor's firmware.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Personality {
    /// Has dots in the system's id, and refuses to switch off a server that is off.
    Dell,
    /// Redirects paths without a trailing slash, and reports the success of a reset in an `error` object.
    Hpe,
    /// Lists its reset types in an `ActionInfo`. Its UUID is zeros and a MAC address, in upper case.
    Supermicro,
    /// Uses the serial number as the system's id. Its server is off at first.
    Cisco,
    /// Lists a second system, a GPU board that has a UUID but no reset.
    Nvidia,
    /// Controls two servers, reports no UUIDs, and links no chassis.
    Cray,
}

impl Personality {
    /// All personalities.
    pub const ALL: [Self; 6] =
        [Self::Dell, Self::Hpe, Self::Supermicro, Self::Cisco, Self::Nvidia, Self::Cray];

    /// The status and JSON body of the accounts, the manager and the `ActionInfo`, by path.
    pub(crate) fn resources(self, user: &str) -> BTreeMap<String, (u16, Value)> {
        let account = format!("{ACCOUNTS}/1");
        let mut resources = vec![
            (ACCOUNTS.to_owned(), json!({ "Members": [{ "@odata.id": account }] })),
            (account, json!({ "UserName": user, "RoleId": "Operator" })),
            (MANAGER.to_owned(), json!({ "Name": "Manager", "Model": "Lab BMC", "FirmwareVersion": "1.10" })),
        ];
        if self == Self::Supermicro {
            let types = json!({ "Name": "ResetType", "AllowableValues": ["On", "ForceOff"] });
            resources.push((format!("{SYSTEMS}/1/ResetActionInfo"), json!({ "Parameters": [types] })));
        }
        resources.into_iter().map(|(path, body)| (path, (200, body))).collect()
    }

    /// The URL path and JSON body of each Redfish `ComputerSystem`.
    pub(crate) fn systems(self) -> Vec<(String, Value)> {
        let server = |id: &str, properties: Value| {
            let path = format!("{SYSTEMS}/{id}");
            let mut reset = json!({ "target": format!("{path}/Actions/ComputerSystem.Reset") });
            if self == Self::Supermicro {
                reset["@Redfish.ActionInfo"] = format!("{path}/ResetActionInfo").into();
            } else {
                reset["ResetType@Redfish.AllowableValues"] = json!(["On", "ForceOff"]);
            }
            let mut body = properties;
            body["Status"] = json!({ "State": "Enabled", "Health": "OK" });
            body["Actions"] = json!({ "#ComputerSystem.Reset": reset });
            (path, body)
        };
        let made_by =
            |vendor: &str, uuid: &str| json!({ "Manufacturer": vendor, "Model": "Lab server", "UUID": uuid });
        let mut systems = match self {
            Self::Dell => {
                vec![server("System.Embedded.1", made_by("Dell", "1ab00001-7e57-4000-8000-00000000000a"))]
            }
            Self::Hpe => vec![server("1", made_by("HPE", "1ab00002-7e57-4000-8000-00000000000b"))],
            Self::Supermicro => {
                vec![server("1", made_by("Supermicro", "00000000-0000-0000-0000-02AB1AB00003"))]
            }
            Self::Cisco => {
                let mut properties = made_by("Cisco", "1AB00004-7E57-4000-8000-00000000000C");
                properties["SerialNumber"] = "LAB4711X".into();
                properties["PowerState"] = "Off".into();
                vec![server("LAB4711X", properties)]
            }
            Self::Nvidia => vec![
                server("Host", made_by("NVIDIA", "1ab00005-7e57-4000-8000-00000000000d")),
                (format!("{SYSTEMS}/Board"), made_by("NVIDIA", "1ab00006-7e57-4000-8000-00000000000e")),
            ],
            Self::Cray => ["Left", "Right"].map(|id| server(id, json!({ "Manufacturer": "Cray" }))).into(),
        };
        for (number, (path, body)) in (1..).zip(&mut systems) {
            body["@odata.id"] = path.as_str().into();
            if self != Self::Cray {
                let link = |path: &str| json!([{ "@odata.id": path }]);
                body["Links"] =
                    json!({ "Chassis": link(&format!("{CHASSIS}/{number}")), "ManagedBy": link(MANAGER) });
            }
        }
        systems
    }
}
