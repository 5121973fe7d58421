//! A lenient view of the [`World`](apelora_fencing::decision_input::World) in the status document.
//!
//! The document may come from an older or a newer worker, and `World` rejects unknown fields and values. This view
//! accepts any JSON: it ignores unknown fields, and uses the default for a field that is missing or unreadable.

use apelora_fencing::cluster_view::ListedStatus;
use apelora_fencing::{MemberName, ProofKind};
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

/// The parts of the leader's decision input that the status needs.
#[derive(Debug, Deserialize)]
pub struct WorldView(#[serde(deserialize_with = "or_default")] Members);

#[derive(Debug, Default, Deserialize)]
struct Members {
    members: Vec<Lenient<MemberView>>,
}

/// The parts of [`MemberFacts`](apelora_fencing::decision_input::MemberFacts) that the status needs.
#[derive(Debug, Deserialize)]
pub(crate) struct MemberView {
    name: MemberName,
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) status: Option<ListedStatus>,
    /// `None` also for a kind that this version does not know.
    #[serde(default, deserialize_with = "or_default")]
    pub(crate) proof: Option<ProofKind>,
    #[serde(default, deserialize_with = "or_default", rename = "held")]
    pub(crate) power_locked: bool,
}

impl WorldView {
    pub(crate) fn member(&self, name: &MemberName) -> Option<&MemberView> {
        self.0.members.iter().find_map(|member| match member {
            Lenient::Read(member) if member.name == *name => Some(member),
            _ => None,
        })
    }
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Lenient<T> {
    Read(T),
    Unreadable(IgnoredAny),
}

fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(input: D) -> Result<T, D::Error> {
    Ok(match Lenient::deserialize(input)? {
        Lenient::Read(value) => value,
        Lenient::Unreadable(_) => T::default(),
    })
}

#[cfg(test)]
mod tests {
    use apelora_fencing::decision_input::{MemberFacts, World};
    use serde_json::{Value, json};

    use super::*;

    /// Returns the status, the proof and the power lock of `s1`.
    fn read(world: &impl serde::Serialize) -> Option<(Option<ListedStatus>, Option<ProofKind>, bool)> {
        let view: WorldView = serde_json::from_str(&serde_json::to_string(world).unwrap()).unwrap();
        view.member(&"s1".into()).map(|member| (member.status.clone(), member.proof, member.power_locked))
    }

    #[test]
    fn view_agrees_with_serialised_world() {
        let statuses = ["Online", "Offline", "Evacuated", "Newer"].map(ListedStatus::from_name);
        for status in statuses.into_iter().map(Some).chain([None]) {
            for proof in ProofKind::ALL.iter().copied().map(Some).chain([None]) {
                for power_locked in [false, true] {
                    let member =
                        MemberFacts { proof, power_locked, ..MemberFacts::new("s1".into(), status.clone()) };
                    let world = World {
                        members: vec![MemberFacts::new("s0".into(), None), member],
                        ..World::default()
                    };
                    assert_eq!(read(&world), Some((status.clone(), proof, power_locked)));
                }
            }
        }
    }

    #[test]
    fn unreadable_field_affects_no_other_field_or_member() {
        let offline = Some(ListedStatus::Offline);
        for (member, expected) in [
            (json!({"name": "s1"}), (None, None, false)),
            (
                json!({"name": "s1", "status": "Offline", "proof": "newer", "held": true, "newer": {}}),
                (offline.clone(), None, true),
            ),
            (
                json!({"name": "s1", "status": "Offline", "proof": {"kind": 1}, "held": "yes"}),
                (offline, None, false),
            ),
            (json!({"name": "s1", "status": {"name": "Offline"}, "held": true}), (None, None, true)),
        ] {
            assert_eq!(read(&json!({"newer": 1, "members": [7, {"name": 7}, member]})), Some(expected));
        }
    }

    #[test]
    fn world_of_another_shape_has_no_members() {
        for world in [Value::Null, json!("newer"), json!({}), json!({"members": {"s1": {}}})] {
            assert_eq!(read(&world), None, "{world}");
        }
    }
}
