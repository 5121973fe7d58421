//! Tests what the checks report about the account's rights, and how often they ask.

use std::time::Duration;

use apelora_fencing::proof::Reported;
use apelora_fencing::{ReasonCode, Ticket};
use apelora_leader::event::{BmcError, SessionMode};
use serde_json::{Value, json};

use super::checks::{assert_failure, row};
use super::harness::fence;
use super::simulated_bmcs::{BmcFactory, USER, map_of, providers, soon, target_in, with_key};
use crate::Providers;
use crate::bmc_check::Unverified;

const ACCOUNT: &str = "/redfish/v1/AccountService/Accounts/1";

fn account(role: &str) -> Value {
    json!({"UserName": USER, "RoleId": role})
}

async fn read(providers: &Providers, mode: SessionMode, entry: &Value) -> Result<Reported, BmcError> {
    providers.open(Ticket(1), &target_in(mode, entry), soon()).await?.read(soon()).await
}

async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn a_read_only_account_is_an_obstacle_until_a_check_finds_a_better_role() {
    let factory = BmcFactory::new();
    let (bmc, providers) = (factory.redfish().await, providers());
    let obstacle = async |mode| read(&providers, mode, &bmc.entry).await.unwrap().obstacle;
    bmc.bmc().set_resource(ACCOUNT, 200, account("ReadOnly"));
    assert_failure(&row(&bmc.entry).await, ReasonCode::Credential, "the role ReadOnly");
    for mode in [SessionMode::Check, SessionMode::Normal] {
        assert_eq!(obstacle(mode).await, Some(ReasonCode::Credential));
    }
    // The finding does not stop a power-off: the BMC decides.
    assert!(fence(&providers, &map_of([("s1", bmc.entry.clone())])).await.record.proof.is_some());
    for (status, expected) in [(503, Some(ReasonCode::Credential)), (200, None)] {
        bmc.bmc().set_power(0, apelora_lab::redfish::RedfishPower::On);
        bmc.bmc().set_resource(ACCOUNT, status, account("Operator"));
        skip(Duration::from_mins(3)).await;
        assert_eq!(obstacle(SessionMode::Check).await, expected, "{status}");
    }
}

#[tokio::test]
async fn the_role_is_cached_and_a_refusal_to_show_it_is_no_failure() {
    for (status, expected) in [(200, [6, 2, 6]), (401, [6, 2, 2]), (403, [6, 2, 2])] {
        let factory = BmcFactory::new();
        let (bmc, providers) = (factory.redfish().await, providers());
        bmc.bmc().set_resource(ACCOUNT, status, account("Operator"));
        for requests in expected {
            let before = bmc.server.stats().requests();
            assert_eq!(read(&providers, SessionMode::Check, &bmc.entry).await.unwrap().obstacle, None);
            assert_eq!(bmc.server.stats().requests() - before, requests, "{status}");
            skip(Duration::from_mins(10)).await;
        }
        let row = row(&bmc.entry).await;
        assert!(row.passed(), "{row:?}");
        assert_eq!(row.unverified == [Unverified::Role], status != 200, "{row:?}");
        assert_eq!(row.advice.iter().any(|advice| advice.contains("not verified")), status != 200);
    }
}

#[tokio::test]
async fn a_session_causes_one_refused_login() {
    let factory = BmcFactory::new();
    let (bmc, second) = (factory.redfish().await, super::simulated_bmcs::ipmi().await);
    let alone = with_key(&bmc.entry, "user", "nobody");
    let with_second = with_key(&alone, "second", super::simulated_bmcs::without_key(&second.entry, "uuid"));
    for entry in [alone, with_second] {
        for mode in [SessionMode::Normal, SessionMode::Check] {
            let before = bmc.server.stats().requests();
            assert_eq!(read(&providers(), mode, &entry).await.unwrap_err().reason, ReasonCode::Credential);
            assert_eq!(bmc.server.stats().requests() - before, 1, "{mode:?} {entry}");
        }
    }
}
