//! Reads the chassis and the manager of a system, which say [what its Off is worth](apelora_fencing::chassis).

use apelora_fencing::bmc_map::ChassisChoice;
use apelora_fencing::chassis::{ChassisReading, Firmware};
use apelora_fencing::proof::PowerState;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

use crate::RedfishError;
use crate::connection::BmcConnection;
use crate::resource::parse_strict;
use crate::rights::own_path;

/// The collection of managers, for a system that links none.
const MANAGERS: &str = "/redfish/v1/Managers";
/// Maximum number of chassis, and of managers, that are read. Every recorded system links one at most.
pub(crate) const MAX_LINKS: usize = 8;

/// The chassis and managers that a system links.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SystemLinks {
    chassis: Vec<String>,
    managers: Vec<String>,
}

impl SystemLinks {
    /// Odd links do not make the system's reading fail. They count as resources that cannot be read.
    pub(crate) fn parse(system: &[u8]) -> Self {
        #[derive(Deserialize)]
        struct WithLinks {
            #[serde(rename = "Links", default)]
            links: Value,
        }
        let links = serde_json::from_slice::<WithLinks>(system).map(|found| found.links).unwrap_or_default();
        Self { chassis: link_list(&links["Chassis"]), managers: link_list(&links["ManagedBy"]) }
    }
}

/// Some firmware has a single link instead of a list, or bare strings instead of links.
pub(crate) fn link_list(list: &Value) -> Vec<String> {
    let links = match list {
        Value::Null => &[],
        Value::Array(links) => links.as_slice(),
        single => std::slice::from_ref(single),
    };
    let path = |link: &Value| link["@odata.id"].as_str().or(link.as_str()).unwrap_or_default().to_owned();
    links.iter().map(path).collect()
}

/// What a BMC says about the chassis of a system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChassisReport {
    /// The result.
    pub reading: ChassisReading,
    /// The result for people, such as `/redfish/v1/Chassis/1 reads On`.
    pub detail: String,
}

#[derive(Deserialize)]
struct Chassis {
    #[serde(rename = "@odata.id")]
    id: Option<String>,
    #[serde(rename = "PowerState")]
    power: Option<String>,
}

/// Follows the links of one system.
pub(crate) struct LinkReader<'a> {
    pub(crate) connection: &'a mut BmcConnection,
    /// The paths that got 401 or 403. They are not requested again, because that can lock the account.
    pub(crate) refused: &'a mut Vec<(String, u16)>,
    pub(crate) deadline: Instant,
}

impl LinkReader<'_> {
    /// Of several chassis, one with power outweighs an unreadable one, and that outweighs one that is off.
    pub(crate) async fn chassis(&mut self, links: &SystemLinks, choice: &ChassisChoice) -> ChassisReport {
        let report = |reading, detail: &str| ChassisReport { reading, detail: detail.to_owned() };
        let paths = match choice {
            ChassisChoice::None => {
                return report(ChassisReading::Absent, "the map says that no chassis counts");
            }
            ChassisChoice::Path(path) => std::slice::from_ref(path),
            ChassisChoice::Linked => links.chassis.as_slice(),
        };
        if paths.len() > MAX_LINKS {
            return report(ChassisReading::Unreadable, "the system links too many chassis");
        }
        let mut reports = Vec::new();
        for path in paths {
            reports.push(self.one_chassis(path).await);
        }
        let weight = |report: &ChassisReport| match report.reading {
            ChassisReading::Absent => 0,
            ChassisReading::Power(PowerState::Off) => 1,
            ChassisReading::Unreadable | ChassisReading::Power(PowerState::Unknown) => 2,
            ChassisReading::Power(_) => 3,
        };
        let unlinked = || report(ChassisReading::Absent, "the system links no chassis");
        reports.into_iter().max_by_key(weight).unwrap_or_else(unlinked)
    }

    async fn one_chassis(&mut self, link: &str) -> ChassisReport {
        let is_other = |id: &String| id.trim_end_matches('/') != link.trim_end_matches('/');
        let (reading, finding) = match self.get::<Chassis>(link).await {
            Err(error) => (ChassisReading::Unreadable, format!("cannot be read ({})", cause(&error))),
            Ok(Chassis { id: Some(id), .. }) if is_other(&id) => {
                (ChassisReading::Unreadable, "answers with another resource".to_owned())
            }
            Ok(Chassis { power: None, .. }) => (ChassisReading::Absent, "has no power state".to_owned()),
            Ok(Chassis { power: Some(text), .. }) => (
                ChassisReading::Power(PowerState::from_redfish(Some(&text))),
                format!("reads {}", self.connection.quote(&text)),
            ),
        };
        ChassisReport { reading, detail: format!("the chassis {} {finding}", self.connection.quote(link)) }
    }

    /// Fails with the cause if a manager that may be OpenBMC cannot be read.
    pub(crate) async fn firmware(&mut self, links: &SystemLinks) -> Result<Firmware, String> {
        let unreadable = |error| format!("its manager cannot be read ({})", cause(&error));
        let paths = self.manager_paths(links).await.map_err(unreadable)?;
        let mut result = Ok(Firmware::Other);
        for path in paths.iter().take(MAX_LINKS) {
            match self.get::<Value>(path).await {
                Ok(manager) if is_openbmc(&manager) => return Ok(Firmware::OpenBmc),
                Ok(_) => {}
                Err(error) => result = Err(unreadable(error)),
            }
        }
        result
    }

    /// Returns the body of the system's first manager; `None` if it has none, or that cannot be read.
    pub(crate) async fn manager(&mut self, links: &SystemLinks) -> Option<Value> {
        let paths = self.manager_paths(links).await.ok()?;
        self.get(paths.first()?).await.ok()
    }

    async fn manager_paths(&mut self, links: &SystemLinks) -> Result<Vec<String>, RedfishError> {
        if !links.managers.is_empty() {
            return Ok(links.managers.clone());
        }
        match self.get::<Value>(MANAGERS).await {
            Ok(collection) => Ok(link_list(&collection["Members"])),
            // OpenBMC always has this collection.
            Err(RedfishError::Status { status: 404 | 405 | 501, .. }) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn get<T: DeserializeOwned>(&mut self, link: &str) -> Result<T, RedfishError> {
        let path = own_path(link).ok_or(RedfishError::ForeignMember)?;
        if let Some(&(_, status)) = self.refused.iter().find(|(refused, _)| refused == path) {
            return Err(RedfishError::Auth { status, message: None, offers_basic: true });
        }
        let body = self.connection.read(path, self.deadline).await;
        if let Err(RedfishError::Auth { status, .. }) = &body {
            self.refused.push((path.to_owned(), *status));
        }
        parse_strict(&body?, path)
    }
}

/// bmcweb calls its manager `OpenBmc Manager`. Makers often replace the model, which is `OpenBmc` too.
fn is_openbmc(manager: &Value) -> bool {
    let mut names = ["Name", "Model"].into_iter().filter_map(|key| manager[key].as_str());
    names.any(|name| name.to_ascii_lowercase().contains("openbmc"))
}

fn cause(error: &RedfishError) -> String {
    match error {
        RedfishError::Auth { status, .. } | RedfishError::Status { status, .. } => format!("HTTP {status}"),
        RedfishError::ForeignMember => "its link leads elsewhere".to_owned(),
        error => error.reason().as_str().to_owned(),
    }
}
