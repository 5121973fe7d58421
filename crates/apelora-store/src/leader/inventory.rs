//! Stores the instances of each member with their settings (`apelora_inventory`).

use std::collections::BTreeMap;
use std::time::Duration;

use apelora_fencing::ids::MemberName;
use apelora_fencing::network_lease::ValveGap;
use apelora_fencing::restart_plan::{Evacuate, Instance, PlacementGroup};
use sea_query::{Expr, ExprTrait, OnConflict, Order, Query};
use serde_json::{Value, json};

use super::StoredInstance;
use super::transaction::{IdGenerator, LeaderAbort, LeaderTx, LeaderWrite, insert_row};
use crate::CellKind;
use crate::engine::{Conn, DbError, DbTime};

const INVENTORY: &str = "apelora_inventory";
/// The `valve_gap` of an instance that has none. Without the key, it is unread.
const NO_GAP: &str = "none";

fn instance_json(instance: &Instance) -> Value {
    json!({
        "project": instance.project,
        "name": instance.name,
        "architecture": instance.architecture,
        "autostart": instance.autostart,
        "priority": instance.priority,
        "was_running": instance.was_running,
        "evacuate": <&str>::from(instance.evacuate),
        "shared_storage": instance.shared_storage,
        "local_device": instance.local_device,
        "has_backups": instance.has_backups,
        "valve_gap": instance.valve_gap.map_or(NO_GAP, <&str>::from),
        "memory": instance.memory,
        "is_running": instance.is_running,
        "awaits_start": instance.awaits_start,
        "is_vm": instance.is_vm,
        "hugepages": instance.hugepages,
        "warm_up": instance.warm_up,
        "delay": instance.delay.as_secs(),
        "stateful": instance.stateful,
        "is_stop_final": instance.is_stop_final,
        "group": instance.group,
        "placement_group": instance.placement_group.as_ref().map(|group| &group.id),
        "placement_rule": instance.placement_group.as_ref().map(|group| <&str>::from(group.rule)),
        "volumes": instance.volumes,
    })
}

/// A key that the version which stored the row did not have gets its default.
fn parse_instance(member: &MemberName, value: &Value) -> Option<Instance> {
    let volumes = value["volumes"].as_array().into_iter().flatten();
    Some(Instance {
        project: value["project"].as_str()?.to_owned(),
        name: value["name"].as_str()?.to_owned(),
        member: member.clone(),
        architecture: value["architecture"].as_str()?.to_owned(),
        autostart: value["autostart"].as_bool(),
        priority: value["priority"].as_i64().unwrap_or(0),
        was_running: value["was_running"].as_bool()?,
        evacuate: Evacuate::from_setting(value["evacuate"].as_str()),
        shared_storage: value["shared_storage"].as_bool()?,
        local_device: value["local_device"].as_bool()?,
        has_backups: value["has_backups"].as_bool().unwrap_or(false),
        valve_gap: match value["valve_gap"].as_str() {
            Some(NO_GAP) => None,
            Some(gap) => Some(gap.parse().unwrap_or(ValveGap::Device)),
            None => Some(ValveGap::Unread),
        },
        memory: value["memory"].as_u64(),
        is_running: value["is_running"].as_bool().unwrap_or(false),
        awaits_start: value["awaits_start"].as_bool().unwrap_or(false),
        is_vm: value["is_vm"].as_bool().unwrap_or(false),
        hugepages: value["hugepages"].as_bool().unwrap_or(false),
        warm_up: serde_json::from_value(value["warm_up"].clone()).ok(),
        delay: Duration::from_secs(value["delay"].as_u64().unwrap_or(0)),
        stateful: value["stateful"].as_bool().unwrap_or(false),
        is_stop_final: value["is_stop_final"].as_bool().unwrap_or(false),
        group: value["group"].as_str().map(str::to_owned),
        placement_group: value["placement_group"].as_str().map(|id| PlacementGroup {
            id: id.to_owned(),
            rule: value["placement_rule"].as_str().and_then(|rule| rule.parse().ok()).unwrap_or_default(),
        }),
        volumes: volumes.filter_map(Value::as_str).map(str::to_owned).collect(),
    })
}

/// Replaces the stored instances of some members.
///
/// One transaction covers them all, so that an instance that moved is never missing from both members.
pub(super) struct StoreInventory<'a>(pub(super) &'a BTreeMap<MemberName, Vec<Instance>>);

impl LeaderWrite for StoreInventory<'_> {
    type Output = ();

    async fn run(&self, tx: &mut LeaderTx<'_>, _ids: &mut IdGenerator) -> Result<(), LeaderAbort> {
        for (member, instances) in self.0 {
            let instances = instances.iter().map(instance_json).collect::<Value>().to_string();
            let cells = [
                ("member", member.as_str().into()),
                ("instances", instances.into()),
                ("at", tx.now().0.into()),
            ];
            let mut insert = insert_row(INVENTORY, cells)?;
            insert.on_conflict(OnConflict::column("member").update_columns(["instances", "at"]).to_owned());
            tx.conn().execute(&insert).await?;
        }
        Ok(())
    }
}

/// Reads the stored instances of `member`, or of all members if `None`.
///
/// If an instance appears under several members, the newest row wins.
pub(super) async fn list(
    conn: &mut Conn,
    member: Option<&MemberName>,
    now: DbTime,
) -> Result<Vec<StoredInstance>, DbError> {
    let mut select = Query::select();
    select.columns(["member", "instances", "at"]).from(INVENTORY).order_by("at", Order::Asc);
    select.and_where_option(member.map(|member| Expr::col("member").eq(member.as_str())));
    let rows = conn.fetch_rows(INVENTORY, &select, &[CellKind::Text, CellKind::Json, CellKind::Int]).await?;
    let mut instances = BTreeMap::new();
    for mut row in rows {
        let member = MemberName::from(row.text()?.as_str());
        let corrupt =
            |problem: &str| DbError::corrupt(format!("{INVENTORY}: instances of {member}: {problem}"));
        let list: Vec<Value> =
            serde_json::from_str(&row.text()?).map_err(|error| corrupt(&error.to_string()))?;
        let age = now.since(DbTime(row.int()?));
        for value in &list {
            let instance = parse_instance(&member, value).ok_or_else(|| corrupt("a part is missing"))?;
            let key = (instance.project.clone(), instance.name.clone());
            instances.insert(key, StoredInstance { instance, age });
        }
    }
    Ok(instances.into_values().collect())
}
