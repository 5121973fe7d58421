//! Finds out whether the BMC would accept a `ForceOff`, without sending one.
//!
//! Reading a system needs the privilege `Login`, but a reset needs `ConfigureComponents` (Redfish privilege
//! registry). A successful reading therefore says nothing about the reset.

use serde_json::Value;
use tokio::time::Instant;

use crate::connection::BmcConnection;
use crate::resource::{ResetTypes, parse_strict};
use crate::{PowerState, RedfishError, SystemReading};

const ACCOUNT_SERVICE: &str = "/redfish/v1/AccountService";

/// Maximum number of accounts that are read. Many BMCs list 16 slots, most of them empty.
const MAX_ACCOUNTS: usize = 32;

/// The privileges that allow a reset. The last two are those of Lenovo's XCC.
const RESET_PRIVILEGES: [&str; 3] = ["ConfigureComponents", "Supervisor", "RemoteServerPowerRestartAccess"];

/// What the BMC says about one condition of a `ForceOff`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// The condition holds.
    Allowed,
    /// The BMC would refuse. The variant holds the cause.
    Denied(String),
    /// The BMC does not say. The variant holds the cause.
    Unverified(String),
}

/// Whether the account may reset the system, and whether `ForceOff` is an allowed reset type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResetRights {
    /// Whether the account's role allows a reset.
    pub role: Finding,
    /// Whether `ForceOff` is among the reset types.
    pub reset_type: Finding,
    /// Whether a request got 401 or 403. The BMC may count that as a failed login.
    pub was_refused: bool,
    /// Whether a later search may find more, because the BMC was busy or the server was off.
    pub is_partial: bool,
}

pub(crate) async fn read(
    connection: &mut BmcConnection,
    user: &str,
    reading: &SystemReading,
    deadline: Instant,
) -> ResetRights {
    let mut search = RightsSearch { connection, deadline, was_refused: false, is_partial: false };
    let reset_type = search.reset_type(reading).await.unwrap_or_else(Finding::Unverified);
    let role = search.role(user).await.unwrap_or_else(Finding::Unverified);
    ResetRights { role, reset_type, was_refused: search.was_refused, is_partial: search.is_partial }
}

/// Reads the account's role and the reset types from one BMC.
///
/// Its methods fail with the reason why a right stays unverified. That text never contains the user name.
struct RightsSearch<'a> {
    connection: &'a mut BmcConnection,
    deadline: Instant,
    was_refused: bool,
    is_partial: bool,
}

impl RightsSearch<'_> {
    async fn reset_type(&mut self, reading: &SystemReading) -> Result<Finding, String> {
        // Some BMCs list only the types that suit the current power state.
        if reading.power == PowerState::Off {
            self.is_partial = true;
            return Err("the server is off".to_owned());
        }
        let link = match &reading.reset_types {
            // The reading itself reports an inline list without `ForceOff`.
            ResetTypes::Inline => return Ok(Finding::Allowed),
            ResetTypes::Linked(link) => link,
            ResetTypes::Unlisted => return Err("the BMC lists no reset types".to_owned()),
        };
        let info = self.get(link, "its reset types").await?;
        let parameter = items(&info["Parameters"]).find(|parameter| parameter["Name"] == "ResetType");
        match parameter.and_then(|parameter| parameter["AllowableValues"].as_array()) {
            Some(types) if types.iter().any(|name| name == "ForceOff") => Ok(Finding::Allowed),
            Some(types) if !types.is_empty() => {
                Ok(Finding::Denied("the reset types in the BMC's ActionInfo lack ForceOff".to_owned()))
            }
            _ => Err("the BMC lists no reset types".to_owned()),
        }
    }

    async fn role(&mut self, user: &str) -> Result<Finding, String> {
        let account = self.account(user).await?;
        // iLO grants single privileges, and derives the role from them.
        let ilo = ["Hpe", "Hp"].map(|oem| &account["Oem"][oem]["Privileges"]["VirtualPowerAndResetPriv"]);
        match ilo.into_iter().find_map(Value::as_bool) {
            Some(true) => return Ok(Finding::Allowed),
            Some(false) => {
                return Ok(Finding::Denied(
                    "the account lacks the privilege Virtual Power and Reset".to_owned(),
                ));
            }
            None => {}
        }
        let id = account["RoleId"].as_str().ok_or("the account has no RoleId")?;
        let name = self.connection.quote(id);
        let denied = format!("the account has the role {name}, which may not power off the server");
        match id {
            "Administrator" | "Operator" => return Ok(Finding::Allowed),
            "ReadOnly" | "NoAccess" => return Ok(Finding::Denied(denied)),
            _ => {}
        }
        let standard = format!("{ACCOUNT_SERVICE}/Roles/{id}");
        let role =
            self.get(link(&account["Links"]["Role"]).unwrap_or(&standard), "the account's role").await?;
        let (assigned, oem) = (&role["AssignedPrivileges"], &role["OemPrivileges"]);
        if items(assigned).chain(items(oem)).any(|name| RESET_PRIVILEGES.iter().any(|known| name == known)) {
            Ok(Finding::Allowed)
        } else if assigned.is_array() && items(oem).all(|name| name == "ReadOnly") {
            Ok(Finding::Denied(denied))
        } else {
            Err(format!("the privileges of the role {name} are specific to the vendor"))
        }
    }

    async fn account(&mut self, user: &str) -> Result<Value, String> {
        let accounts = match self.get(&format!("{ACCOUNT_SERVICE}/Accounts"), "its accounts").await {
            Ok(accounts) => accounts,
            Err(cause) if self.was_refused || self.is_partial => return Err(cause),
            // Older firmware has its accounts at another path.
            Err(cause) => {
                let service = self.get(ACCOUNT_SERVICE, "its accounts").await?;
                self.get(link(&service["Accounts"]).ok_or(cause)?, "its accounts").await?
            }
        };
        let mut links: Vec<_> = items(&accounts["Members"]).filter_map(link).collect();
        // Begin with a path that ends in the user's name, because other accounts may be closed to this one.
        links.sort_by_key(|link| link.trim_end_matches('/').rsplit('/').next() != Some(user));
        for link in links.into_iter().take(MAX_ACCOUNTS) {
            let account = self.get(link, "an account").await?;
            if account["UserName"] == user {
                return Ok(account);
            }
        }
        Err("the BMC does not list the account, which may come from a directory".to_owned())
    }

    async fn get(&mut self, link: &str, subject: &str) -> Result<Value, String> {
        if self.was_refused {
            return Err("the BMC refused an earlier request".to_owned());
        }
        let path = own_path(link).ok_or_else(|| format!("the BMC's link to {subject} leads elsewhere"))?;
        let body = self.connection.read(path, self.deadline).await;
        body.and_then(|body| parse_strict(&body, path)).map_err(|error| {
            self.was_refused |= error.reason().is_refused_login();
            self.is_partial |= error.is_transient();
            match error {
                RedfishError::Auth { status, .. } | RedfishError::Status { status, .. } => {
                    format!("the BMC answers the request for {subject} with HTTP {status}")
                }
                error => format!("the request for {subject} failed ({})", error.reason().as_str()),
            }
        })
    }
}

/// Returns `link` without a trailing slash, if it is a plain path of this Redfish service.
pub(crate) fn own_path(link: &str) -> Option<&str> {
    let path = link.strip_suffix('/').unwrap_or(link);
    let is_plain = |segment: &str| {
        !matches!(segment, "" | "." | ".." | "Actions")
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:@".contains(&byte))
    };
    path.strip_prefix("/redfish/v1/")?.split('/').all(is_plain).then_some(path)
}

fn link(reference: &Value) -> Option<&str> {
    reference["@odata.id"].as_str()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
