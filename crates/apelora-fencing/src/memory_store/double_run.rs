//! Stores and ends the finding that a member may run instances a second time.

use super::{CommitResult, MemoryStore, audit, refused};
use crate::ids::{Incarnation, MemberName};
use crate::reason::ReasonCode;
use crate::stored_rows::DoubleRun;
use crate::write::{AuditAction, AuditRow, Committed};

impl MemoryStore {
    pub(super) fn store_return_check(
        &mut self,
        (member, incarnation): (&MemberName, Incarnation),
        found: Option<DoubleRun>,
        audit_rows: &mut Vec<AuditRow>,
    ) -> CommitResult {
        let Some(row) = self.members.get_mut(member).filter(|row| row.incarnation == incarnation) else {
            return refused(ReasonCode::BackOnline);
        };
        if row.valid_proof().is_some() {
            return refused(ReasonCode::AlreadyFenced);
        }
        let is_new = std::mem::replace(&mut row.checked_return, incarnation) < incarnation;
        let action = match found {
            Some(found) if is_new => {
                row.double_run = Some(found);
                Some(AuditAction::MayRunTwice)
            }
            Some(found) => {
                row.double_run
                    .iter_mut()
                    .for_each(|stored| stored.has_kept_running |= found.has_kept_running);
                None
            }
            None => row.double_run.take().map(|_| AuditAction::DoubleRunEnded),
        };
        audit_rows.extend(action.map(|action| audit(action, member, None)));
        Ok(Committed::Done)
    }

    /// Ends the findings of the members that `audit_rows` report as proven off.
    pub(super) fn end_double_runs_of_proven(&mut self, audit_rows: &mut Vec<AuditRow>) {
        let proven = audit_rows.iter().filter(|row| row.action == AuditAction::Fenced);
        let ended: Vec<_> = proven
            .filter(|row| {
                self.members.get_mut(&row.member).is_some_and(super::StoredMember::suspend_double_run)
            })
            .map(|row| audit(AuditAction::DoubleRunEnded, &row.member, None))
            .collect();
        audit_rows.extend(ended);
    }
}
