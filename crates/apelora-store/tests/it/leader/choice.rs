//! Generates random leader writes. Half of them advance a power-off by one step.

use apelora_fencing::cluster_view::{HeartbeatTime, LastHeartbeat};
use apelora_fencing::identity::OwnUuid;
use apelora_fencing::ids::{Incarnation, MemberName, RecordId};
use apelora_fencing::proof::{OffOrigin, PowerState};
use apelora_fencing::proof_kind::ProofKind;
use apelora_fencing::stored_rows::{BootSign, RecordStatus};
use apelora_fencing::write::{
    AuditedRefusal, Check, CheckFinding, Contradiction, FinalRecord, GuardValues, Observation,
    ObservedMember, OnlineDetails, RecordOutcome, Withdrawal,
};
use apelora_fencing::{ReasonCode, Write};

use super::model::{MEMBERS, StorePair};
use super::permits::request;
use super::rig::{
    away, intent, lease_dead, online, power_off_proof, record_id, recorded_lease, secs, success,
    unsuccessful, uuid, watched,
};

pub struct SplitMix(pub u64);

impl SplitMix {
    fn next(&mut self) -> u64 {
        // The SplitMix64 generator.
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub fn below(&mut self, n: usize) -> usize {
        usize::try_from(self.next() % u64::try_from(n).unwrap()).unwrap()
    }

    pub fn once_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    pub fn choose<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }
}

impl StorePair {
    pub fn member(&mut self) -> &'static str {
        self.rng.choose(&MEMBERS)
    }

    /// Picks an incarnation of `member` at random, usually the current one.
    pub fn incarnation(&mut self, member: &str) -> Incarnation {
        let incarnation = self.memory.members.get(&MemberName::from(member)).map_or(0, |m| m.incarnation.0);
        Incarnation(if self.rng.once_in(8) {
            (incarnation + 1).saturating_sub(self.rng.next() % 3)
        } else {
            incarnation
        })
    }

    /// Picks a fence record id at random: usually the open record's, sometimes another record's, sometimes an
    /// unused id.
    fn record(&mut self) -> RecordId {
        let open = self.memory.records.iter().find(|r| r.status.is_open()).map(|r| r.id);
        match open {
            Some(open) if !self.rng.once_in(6) => open,
            _ if self.records.is_empty() || self.rng.once_in(6) => record_id(),
            _ => {
                let at = self.rng.below(self.records.len());
                self.records[at]
            }
        }
    }

    /// Returns the write that would advance a power-off by one step, if there is one.
    fn next_step(&mut self) -> Option<Write> {
        let by = self.memory.lease.epoch;
        if let Some(open) = self.memory.records.iter().find(|r| r.status.is_open()) {
            return Some(if open.epoch != by {
                Write::Adopt(open.id)
            } else if open.status == RecordStatus::Intent && self.rng.once_in(2) {
                Write::Permit(request(open.id, false))
            } else {
                Write::Final(self.final_record())
            });
        }
        let member = self.member();
        let known = self.memory.members.get(&MemberName::from(member));
        match known {
            Some(m) if m.online => Some(away(member)),
            Some(m) if m.incarnation.0 > 0 && m.proof.is_none_or(|p| p.incarnation != m.incarnation) => {
                let record = record_id();
                let incarnation = m.incarnation.0;
                if self.rng.once_in(5) {
                    return Some(lease_dead(member, incarnation));
                }
                self.records.push(record);
                Some(Write::Intent(intent(member, incarnation, record)))
            }
            Some(m) if m.proof.is_some() && self.rng.once_in(2) => {
                let incarnation = m.incarnation;
                Some(Write::Withdraw(Withdrawal {
                    member: member.into(),
                    incarnation,
                    contradiction: Contradiction::Reads(PowerState::On),
                }))
            }
            _ => Some(online(member)),
        }
    }

    pub fn write(&mut self) -> Write {
        if self.rng.once_in(2)
            && let Some(write) = self.next_step()
        {
            return write;
        }
        match self.rng.below(27) {
            0..=5 => {
                let count = 1 + self.rng.below(3);
                let observations = (0..count).map(|_| Observation {
                    member: self.member().into(),
                    state: match self.rng.below(6) {
                        0 => ObservedMember::Online(OnlineDetails {
                            leases: vec![recorded_lease()],
                            hardware: OwnUuid::Known(uuid(1)),
                        }),
                        1 | 2 => ObservedMember::Online(OnlineDetails::default()),
                        3 => ObservedMember::WasBack(Some(LastHeartbeat {
                            at: HeartbeatTime(9),
                            age: secs(20),
                        })),
                        _ => ObservedMember::Away(Some(HeartbeatTime(7))),
                    },
                });
                Write::Observed(observations.collect())
            }
            6 => Write::Refused(vec![AuditedRefusal {
                bar: None,
                member: self.member().into(),
                reasons: [ReasonCode::NotMinority, ReasonCode::PowerLocked].into(),
                guard_values: GuardValues::default(),
            }]),
            7..=10 => {
                let member = self.member();
                let record = record_id();
                self.records.push(record);
                let mut intent = intent(member, self.incarnation(member).0, record);
                let hardware = MEMBERS.iter().position(|m| *m == member).unwrap();
                intent.uuid = match self.rng.below(8) {
                    0 => None,
                    // A renamed member keeps its hardware.
                    1 => Some(uuid(1)),
                    _ => Some(uuid(u8::try_from(hardware).unwrap() + 1)),
                };
                Write::Intent(intent)
            }
            11..=13 => {
                let record = self.record();
                Write::Permit(request(record, self.rng.once_in(6)))
            }
            14 => Write::Adopt(self.record()),
            15..=17 => Write::Final(self.final_record()),
            18 => Write::ReadBack(self.record()),
            19 => {
                let member = self.member();
                let incarnation = self.incarnation(member).0;
                if self.rng.once_in(2) {
                    watched(member, incarnation)
                } else {
                    lease_dead(member, incarnation)
                }
            }
            20 => {
                let member = self.member();
                let incarnation = self.incarnation(member);
                Write::Withdraw(Withdrawal {
                    member: member.into(),
                    incarnation,
                    contradiction: Contradiction::Reads(PowerState::On),
                })
            }
            22 => {
                let signs = [BootSign::ReadsOff, BootSign::PowerCameBack, BootSign::ClusterWasAway];
                Write::BootSigns(vec![(self.member().into(), self.rng.choose(&signs))])
            }
            23 => {
                let (member, other) = (self.member(), self.member());
                let by = Contradiction::FellSilent(other.into());
                Write::Withdraw(Withdrawal {
                    member: member.into(),
                    incarnation: self.incarnation(member),
                    contradiction: by,
                })
            }
            21 => {
                let all = [
                    CheckFinding::Good,
                    CheckFinding::Bad(ReasonCode::BmcUnreachable),
                    CheckFinding::Contradiction,
                ];
                let checks =
                    (0..2).map(|_| Check { member: self.member().into(), finding: self.rng.choose(&all) });
                Write::Checked(checks.collect())
            }
            _ => {
                let name = self.member();
                let (member, incarnation) = (name.into(), self.incarnation(name));
                match self.rng.once_in(3) {
                    true => Write::SeenAlive { member, incarnation, kind: self.rng.choose(ProofKind::ALL) },
                    false => Write::RecoveryStarted { member, incarnation },
                }
            }
        }
    }

    fn final_record(&mut self) -> FinalRecord {
        let record = self.record();
        let sent = match self.memory.records.iter().find(|r| r.id == record) {
            Some(r) if !self.rng.once_in(20) => r.status == RecordStatus::Sent,
            _ => self.rng.once_in(2),
        };
        match self.rng.below(4) {
            0 => unsuccessful(record, ReasonCode::NeverOff, sent),
            1 => unsuccessful(record, ReasonCode::PersonConfirmed, sent),
            _ if sent => success(record),
            _ => FinalRecord {
                outcome: RecordOutcome::Success,
                reason: ReasonCode::AlreadyOff,
                sent: false,
                proof: Some(power_off_proof(OffOrigin::Watched)),
                ..success(record)
            },
        }
    }
}
