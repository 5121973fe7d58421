//! Tests the search for the account's role and the allowed reset types.

use apelora_lab::redfish::{Personality, RedfishBmc, TlsVersion};
use apelora_redfish::{Finding, ResetRights};
use serde_json::{Value, json};

use crate::support::{PASSWORD, USER, open, path, server, soon, target};

const SERVICE: &str = "/redfish/v1/AccountService";
const ACCOUNTS: &str = "/redfish/v1/AccountService/Accounts";
const ACCOUNT: &str = "/redfish/v1/AccountService/Accounts/1";
const INFO: &str = "/redfish/v1/Systems/1/ResetActionInfo";

/// Searches a BMC with the given resources. Also returns the number of requests of the search.
async fn search(resources: &[(&str, u16, Value)]) -> (ResetRights, u64) {
    let server = server(RedfishBmc::new(Personality::Supermicro, USER, PASSWORD), TlsVersion::V13);
    for (path, status, body) in resources {
        server.handler().set_resource(path, *status, body.clone());
    }
    let mut bmc = open(&server, &target(path("/redfish/v1/Systems/1"))).await.unwrap();
    let reading = bmc.read(soon()).await.unwrap();
    let rights = bmc.reset_rights(&reading, soon()).await;
    assert_eq!(server.handler().resets(), 0);
    (rights, server.stats().requests() - 1)
}

fn verdict(finding: &Finding) -> Option<bool> {
    match finding {
        Finding::Allowed => Some(true),
        Finding::Denied(_) => Some(false),
        Finding::Unverified(_) => None,
    }
}

fn members(paths: &[&str]) -> Value {
    json!({ "Members": paths.iter().map(|path| json!({ "@odata.id": path })).collect::<Vec<_>>() })
}

#[tokio::test]
async fn the_role_or_its_privileges_decide() {
    let role =
        |standard: &[&str], oem: &[&str]| json!({"AssignedPrivileges": standard, "OemPrivileges": oem});
    for (id, ilo_privilege, role, expected) in [
        ("Administrator", None, Value::Null, Some(true)),
        ("ReadOnly", None, Value::Null, Some(false)),
        ("ReadOnly", Some(true), Value::Null, Some(true)),
        ("Operator", Some(false), Value::Null, Some(false)),
        ("Custom", None, role(&["Login", "ConfigureComponents"], &[]), Some(true)),
        ("Custom", None, role(&["Login"], &["RemoteServerPowerRestartAccess"]), Some(true)),
        ("Custom", None, role(&["Login"], &[]), Some(false)),
        ("Custom", None, role(&["Login"], &["PowerMgmt"]), None),
        ("Custom", None, json!({}), None),
    ] {
        let oem = json!({"Hpe": {"Privileges": {"VirtualPowerAndResetPriv": ilo_privilege}}});
        let account = json!({"UserName": USER, "RoleId": id, "Oem": oem});
        let (rights, _) =
            search(&[(ACCOUNT, 200, account), (&format!("{SERVICE}/Roles/Custom"), 200, role)]).await;
        assert_eq!(verdict(&rights.role), expected, "{id}: {rights:?}");
    }
}

#[tokio::test]
async fn the_action_info_must_list_force_off() {
    for (types, expected) in
        [(json!(["ForceOff"]), Some(true)), (json!(["On"]), Some(false)), (Value::Null, None)]
    {
        let info = json!({"Parameters": [{"Name": "ResetType", "AllowableValues": types}]});
        assert_eq!(verdict(&search(&[(INFO, 200, info)]).await.0.reset_type), expected, "{types}");
    }
}

#[tokio::test]
async fn the_account_is_found_among_others_and_at_another_path() {
    let (list, other) = ("/redfish/v1/Managers/1/Accounts", "/redfish/v1/Managers/1/Accounts/2");
    let (rights, _) = search(&[
        (ACCOUNTS, 404, json!({})),
        (SERVICE, 200, json!({"Accounts": {"@odata.id": list}})),
        (list, 200, members(&[other, ACCOUNT])),
        (other, 200, json!({"UserName": "guest", "RoleId": "ReadOnly"})),
    ])
    .await;
    assert_eq!(rights.role, Finding::Allowed);
}

#[tokio::test]
async fn the_first_refusal_ends_the_search() {
    for status in [401, 403] {
        for (refused, expected) in [(INFO, 1), (ACCOUNTS, 2), (ACCOUNT, 3)] {
            let (rights, requests) =
                search(&[(ACCOUNTS, 200, members(&[ACCOUNT; 8])), (refused, status, json!({}))]).await;
            assert_eq!(
                (verdict(&rights.role), rights.was_refused, requests),
                (None, true, expected),
                "{refused}"
            );
        }
    }
}

#[tokio::test]
async fn links_that_lead_elsewhere_are_not_followed() {
    for link in [
        "https://192.0.2.1/redfish/v1/x",
        "/redfish/v1/../../x",
        "/redfish/v1/x?y",
        "/redfish/v1/x/Actions/y",
    ] {
        let (rights, requests) = search(&[(ACCOUNTS, 200, members(&[link]))]).await;
        assert_eq!((verdict(&rights.role), requests), (None, 2), "{link}");
    }
}
