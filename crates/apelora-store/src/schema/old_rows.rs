//! Migration 21, which gives the rows of releases before 0.5 today's shape.

use super::former_nodes;
use crate::Engine;

/// Returns the statements of migration 21.
pub(super) fn fill_in(engine: Engine) -> Vec<String> {
    let target_as_list = match engine {
        Engine::Sqlite | Engine::Postgres => r#"'["' || target || '"]'"#,
        Engine::MariaDb => r#"CONCAT('["', target, '"]')"#,
    };
    let mut statements = vec![
        // Before schema 15, a member that had been Online could be powered off without an answer about its hardware.
        "UPDATE apelora_member SET hardware_answered = (incarnation > 0) WHERE hardware_answered IS NULL".to_owned(),
        // Before schema 9, a failed restart did not say whether it still needs attention, and had only its last target.
        "UPDATE apelora_recovery SET settled = TRUE WHERE tried IS NULL AND step = 'gave_up' AND incarnation < \
         (SELECT incarnation FROM apelora_member WHERE apelora_member.member = apelora_recovery.member)"
            .to_owned(),
        format!(
            "UPDATE apelora_recovery SET tried = {target_as_list} \
             WHERE tried IS NULL AND target IS NOT NULL AND step <> 'planned' AND settled IS NOT TRUE"
        ),
        // The setting `dry_run` is gone. A leader that followed it must not act after the upgrade.
        "UPDATE apelora_leader_lease SET enabled = FALSE WHERE enabled IS NULL AND EXISTS \
         (SELECT 1 FROM apelora_leader_status WHERE document LIKE '%\"dry_run\":true%')"
            .to_owned(),
        former_nodes::keep(engine),
    ];
    // The input of a decision rejects the fields that it no longer has.
    let gone = [r#""is_known_to_all":true,"#, r#""is_known_to_all":false,"#, r#","unknown_proof":true"#];
    statements.extend(gone.map(|field| {
        format!("UPDATE apelora_fence_world SET world = REPLACE(world, '{field}', '') WHERE world LIKE '%{field}%'")
    }));
    statements
}
