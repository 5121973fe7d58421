//! An in-memory node for tests. It applies plans in the same way as the SQL store.

use apelora_maintenance::{
    Authority, Denial, Entry, LockedNode, NewEntry, NodeFacts, Operation, Plan, Scope, Stamp, plan,
};
use time::{Date, Duration, Month, PrimitiveDateTime, Time};
use uuid::Uuid;

/// An in-memory node with a manually advanced clock. `rows` holds `(primary key, entry)` pairs.
pub struct Node {
    pub locked: LockedNode,
    rows: Vec<(u64, Entry)>,
    next_row: u64,
    pub clock: PrimitiveDateTime,
    changes: u128,
}

impl Node {
    pub fn new() -> Self {
        let facts = NodeFacts {
            uuid: "6d85703a-565d-469a-96ce-30b6de53079d".into(),
            name: Some("n1".into()),
            owner: Some("owner-a".into()),
            lessee: Some("lessee-a".into()),
            provision_state: Some("active".into()),
            ..NodeFacts::default()
        };
        let midnight = Time::from_hms(0, 0, 0).unwrap();
        Self {
            locked: LockedNode { node: facts, ..LockedNode::default() },
            rows: Vec::new(),
            next_row: 1,
            clock: PrimitiveDateTime::new(Date::from_calendar_date(2026, Month::June, 10).unwrap(), midnight),
            changes: 0,
        }
    }

    pub fn stamp(&mut self) -> Stamp {
        self.changes += 1;
        self.clock += Duration::seconds(1);
        self.last_stamp()
    }

    /// The stamp of the latest change.
    pub fn last_stamp(&self) -> Stamp {
        Stamp {
            change: Uuid::from_u128(self.changes << 64),
            entry: Uuid::from_u128((self.changes << 64) + 1),
            at: self.clock,
            host: "apelora-1".into(),
        }
    }

    /// Plans a change and applies it, unless it is denied. Entries are deleted, updated and inserted in that
    /// order, and the node's columns are written last.
    pub fn change(&mut self, operation: &Operation, actor: &Authority) -> Result<Plan, Denial> {
        self.change_with_policy(operation, actor, &mut |_| true)
    }

    pub fn change_with_policy(
        &mut self,
        operation: &Operation,
        actor: &Authority,
        may_release: &mut dyn FnMut(&Entry) -> bool,
    ) -> Result<Plan, Denial> {
        let stamp = self.stamp();
        let plan = plan(operation, &self.locked, actor, may_release, &stamp)?;
        self.apply(&plan);
        Ok(plan)
    }

    pub fn apply(&mut self, plan: &Plan) {
        self.rows.retain(|(_, e)| !plan.deletions().contains(&e.uuid));
        for change in plan.amendments() {
            let (_, row) = self.rows.iter_mut().find(|(_, e)| e.uuid == change.uuid).unwrap();
            row.reason.clone_from(&change.reason);
            row.extra.clone_from(&change.extra);
        }
        for entry in plan.insertions() {
            assert!(self.rows.iter().all(|(_, e)| !e.has_key_of(entry) && e.uuid != entry.uuid), "{entry:?}");
            self.rows.push((self.next_row, entry.clone()));
            self.next_row += 1;
        }
        self.rows.sort_by_key(|(row, e)| (e.asserted_at, *row));
        self.locked.entries = self.rows.iter().map(|(_, e)| e.clone()).collect();
        self.locked.planned.retain(|e| !plan.planned_deletions().contains(&e.uuid));
        self.locked.planned.extend_from_slice(plan.planned_insertions());
        self.locked.planned.sort_by_key(Entry::planned_start);
        self.locked.node.maintenance = plan.flag();
        self.locked.node.maintenance_reason = plan.reason().map(str::to_owned);
        self.locked.node.fault = plan.fault().map(str::to_owned);
    }

    /// Simulates `PUT …/maintenance` as handled by Ironic.
    pub fn put_by_ironic(&mut self, reason: Option<&str>) {
        self.locked.node.maintenance = true;
        self.locked.node.maintenance_reason = reason.map(str::to_owned);
    }

    /// Simulates Ironic clearing maintenance, either for `DELETE …/maintenance` or after recovery from a
    /// fault.
    pub fn clear_by_ironic(&mut self) {
        self.locked.node.maintenance = false;
        self.locked.node.maintenance_reason = None;
        self.locked.node.fault = None;
    }

    /// Simulates Ironic's conductor setting a fault on a node that was in service.
    pub fn conductor_fault(&mut self, kind: &str, reason: Option<&str>) {
        self.put_by_ironic(reason);
        self.locked.node.fault = Some(kind.to_owned());
    }

    pub fn reason(&self) -> Option<&str> {
        self.locked.node.maintenance_reason.as_deref()
    }

    pub fn types(&self) -> Vec<&str> {
        self.locked.entries.iter().map(|e| e.entry_type.as_str()).collect()
    }
}

pub fn operator() -> Authority {
    authority(Some(Scope::System), "op-1", "")
}

pub fn owner() -> Authority {
    authority(Some(Scope::Owner), "olga", "owner-a")
}

pub fn lessee() -> Authority {
    authority(Some(Scope::Lessee), "lee", "lessee-a")
}

pub fn authority(scope: Option<Scope>, user: &str, project: &str) -> Authority {
    Authority { scope, user: user.into(), name: None, project: project.into() }
}

pub fn add(entry_type: &str) -> Operation {
    Operation::Add(NewEntry {
        entry_type: entry_type.into(),
        reason: Some("why".into()),
        ..NewEntry::default()
    })
}

pub fn set(reason: &str) -> Operation {
    Operation::Set { reason: Some(reason.into()) }
}
