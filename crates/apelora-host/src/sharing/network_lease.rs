//! The roster of the network lease as a shared part. Its file only ever follows the version, and is never read back.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};

use apelora_lease::{Phase, Roster};
use apelora_sharing::{Key, Version};
use apelora_status::text::Describe as _;

use super::state::{Joined, State};
use crate::command_error::CommandError;
use crate::file_update::{Staged, stage_replacement};
use crate::local::files::{Files, at, optional};

/// The roster's file in `/etc/apelora`.
pub const FILE: &str = "network-lease.json";

/// Returns the roster of a version; `None` if the lease was never switched on.
pub fn roster_of(version: &Version) -> Result<Option<Roster>, String> {
    let roster = version.items().get(&Key::NetworkLease).map(|text| Roster::parse(text)).transpose();
    roster.map_err(|problem| {
        let problem = problem.describe();
        format!("the roster of the network lease cannot be used: {problem}. Install the newest Apelora here")
    })
}

/// Refuses a step that skips a phase. The command checks what the members have confirmed.
pub(super) fn check_step(before: Option<&Roster>, after: &Roster) -> Result<(), String> {
    use Phase::{Off, On, Releasing, Trial};
    let begins = matches!(after.phase, Trial | Off);
    let is_allowed = before.map_or(begins, |before| match before.is_same_as(after) {
        true => {
            before.phase == after.phase
                || matches!((before.phase, after.phase), (Trial | Releasing, On) | (On, Releasing))
        }
        false => {
            begins && before.phase != On && after.generation > before.generation && after.key != before.key
        }
    });
    is_allowed.ok_or_else(|| {
        "the network lease is not in the state that this change needs, and nothing was overwritten. See `apelora \
         network-lease show`, and repeat the command"
            .to_owned()
    })
}

/// Whether `end` must replace the present roster, because a joining host's agent would take that for an old one.
pub(super) fn needs_end(present: Option<&Roster>, end: &Roster) -> Result<bool, String> {
    match present {
        _ if end.phase != Phase::Off => Err("a joining host cannot enable the network lease".to_owned()),
        Some(present) if present.generation >= end.generation => Ok(false),
        Some(present) if present.phase != Phase::Off => Err(
            "this host has a newer roster of the network lease from another installation; run `apelora network-lease disable` \
             on a host that has joined, and repeat the command"
                .to_owned(),
        ),
        _ => Ok(true),
    }
}

/// Prepares the file, unless it is as it should be. The caller holds [`State::lock`].
///
/// Commit it after the version. A file that was ahead of the version would be taken back by [`restore`].
pub(super) fn stage(files: &Files, joined: &Joined) -> Result<Option<Staged>, CommandError> {
    let path = files.installation.file(FILE);
    if joined.host().is_none() {
        return optional(fs::remove_file(&path)).map(|_| None).map_err(at(&path));
    }
    let Some(text) = joined.version.items().get(&Key::NetworkLease) else { return Ok(None) };
    let is_private = fs::symlink_metadata(&path).is_ok_and(|file| {
        (file.uid(), file.gid(), file.permissions().mode() & 0o7777)
            == (rustix::process::geteuid().as_raw(), files.worker.group, 0o640)
    });
    if is_private && fs::read(&path).is_ok_and(|content| content == text.as_bytes()) {
        return Ok(None);
    }
    stage_replacement(&path, text.as_bytes(), files.worker.group).map(Some).map_err(at(&path))
}

/// Undoes whatever has happened to the file. Returns whether something had.
pub(crate) fn restore(files: &Files) -> Result<bool, CommandError> {
    let state = State(files);
    let _lock = state.lock()?;
    let Some(staged) = stage(files, &state.required()?)? else { return Ok(false) };
    staged.commit().map(|()| true).map_err(at(&files.installation.file(FILE)))
}

#[cfg(test)]
pub(super) mod tests {
    use apelora_lease::roster::{self, Member};
    use apelora_sharing::{Edits, Host, HostKey, Items, Role};

    use super::super::install::Install;
    use super::super::protocol::Change;
    use super::super::{changes, check, view};
    use super::*;
    use crate::account::Account;
    use crate::config::Installation;
    use crate::local::snapshot::Snapshot;

    fn roster(generation: u8, phase: Phase) -> Roster {
        let member = |n: u8| Member { name: format!("s{n}"), addresses: vec![[10, 0, 0, n].into()] };
        let (key, members) = (roster::Key([generation; 32]), (1..=3).map(member).collect());
        Roster { generation: generation.into(), phase, port: 7386, key, members, open_ports: Vec::new() }
    }

    #[test]
    fn a_survivors_roster_is_outdone_but_switches_no_lease_off() {
        let needs =
            |generation, phase| needs_end(Some(&roster(generation, phase)), &roster(5, Phase::Off)).ok();
        assert_eq!([needs(4, Phase::Off), needs(5, Phase::Off)], [Some(true), Some(false)]);
        assert_eq!([needs(4, Phase::On), needs(6, Phase::On)], [None, Some(false)]);
        assert_eq!(
            [Phase::Off, Phase::On].map(|phase| needs_end(None, &roster(5, phase)).ok()),
            [Some(true), None]
        );
    }

    /// The member s1, whose version has this roster.
    fn joined(roster: &Roster) -> Joined {
        let (address, key) = (([10, 0, 0, 1], 7385).into(), HostKey([1; 16]));
        let host = Host { address, key, role: Role::Member, incus_url: None, account: String::new() };
        let items = Items::from([
            (Key::Host("s1".into()), serde_json::to_string(&host).unwrap()),
            (Key::NetworkLease, roster.to_text()),
        ]);
        Joined { name: "s1".into(), version: Version::first("site".into(), items, "k".into()) }
    }

    pub(crate) fn host(root: &std::path::Path) -> Files {
        let installation = Installation::new(&vec![("APELORA_INSTALL_ROOT".into(), root.into())]);
        fs::create_dir_all(installation.file("")).unwrap();
        fs::write(installation.file("apelora.toml"), "").unwrap();
        let own = root.metadata().unwrap();
        fs::write(root.join("etc/passwd"), format!("own:x:{}:{}::/:/bin/false\n", own.uid(), own.gid()))
            .unwrap();
        let account = || Account::find(root, "own").unwrap();
        let files = Files { installation, server: account(), worker: account() };
        State(&files).identity().unwrap();
        files
    }

    pub(crate) fn install(files: &Files, joined: &Joined) {
        Install { joined, edits: &Edits::new(), expected: &Items::new(), restarts: false }
            .run(files)
            .unwrap();
    }

    #[test]
    fn no_step_skips_a_phase() {
        use Phase::{Off, On, Releasing, Trial};
        for before in [Trial, On, Releasing, Off] {
            for after in [Trial, On, Releasing, Off] {
                let allows = |next: Roster| check_step(Some(&roster(2, before)), &next).is_ok();
                let within = before == after
                    || [(Trial, On), (On, Releasing), (Releasing, On)].contains(&(before, after));
                assert_eq!(allows(roster(2, after)), within, "{before:?} to {after:?}");
                let anew = before != On && [Trial, Off].contains(&after);
                assert_eq!(allows(roster(3, after)), anew, "{before:?} to a new {after:?}");
                assert!(!allows(roster(1, after)), "an older generation");
                assert!(!allows(Roster { generation: 3, ..roster(2, after) }), "the old key");
                assert!(!allows(Roster { port: 1, ..roster(2, after) }), "another port in the generation");
            }
        }
        assert!(check_step(None, &roster(1, Trial)).is_ok() && check_step(None, &roster(1, On)).is_err());
    }

    #[test]
    fn no_other_change_reaches_the_roster() {
        let root = tempfile::tempdir().unwrap();
        let (files, version) = (host(root.path()), joined(&roster(1, Phase::On)).version);
        let change = |change| changes::changed(&version, &change, &files.installation);
        for value in [None, Some(roster(2, Phase::Off).to_text())] {
            let refused = change(Change::Edits(Edits::from([(Key::NetworkLease, value)]))).unwrap_err();
            assert!(refused.ends_with("only by `apelora network-lease`"), "{refused}");
        }
        assert!(change(Change::NetworkLease(roster(2, Phase::Off).to_text())).is_err());
        assert!(change(Change::NetworkLease("{}".into())).is_err());
        let releasing = roster(1, Phase::Releasing).to_text();
        assert_eq!(change(Change::NetworkLease(releasing.clone())).unwrap()[&Key::NetworkLease], releasing);

        let as_file = Items::from([(Key::File(FILE.into()), String::new())]);
        let refused = check::check(&files, &Items::new(), &as_file).unwrap_err().to_string();
        assert!(refused.contains("cannot be shared"), "{refused}");
    }

    #[test]
    fn a_member_gets_the_file_and_no_edit_of_it_lasts_or_spreads() {
        let (root, roster) = (tempfile::tempdir().unwrap(), roster(1, Phase::On));
        let (files, mut joined) = (host(root.path()), joined(&roster));
        joined.version = view::for_role(&joined.version, Role::Member, &files.installation);
        let path = files.installation.file(FILE);
        let found = || (fs::read_to_string(&path).unwrap(), path.metadata().unwrap().mode() & 0o777);
        install(&files, &joined);
        assert_eq!(found(), (roster.to_text(), 0o640));
        assert!(!restore(&files).unwrap());

        fs::write(&path, "edited").unwrap();
        fs::write(files.installation.file("apelora.toml"), format!("policy_file = {path:?}\n")).unwrap();
        let edits = joined.edits(&Snapshot::read(&files).unwrap().items().unwrap());
        assert_eq!(Vec::from_iter(edits.into_keys()), [Key::Setting("policy_file".into())]);
        assert!(restore(&files).unwrap());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(restore(&files).unwrap());
        assert_eq!(found(), (roster.to_text(), 0o640));

        joined.version = joined.version.restricted(|_| false);
        install(&files, &joined);
        assert!(!path.exists(), "a removed host keeps no key");
    }

    #[test]
    fn the_agents_read_the_file_that_is_written() {
        assert_eq!(Installation::new(&Vec::new()).file(FILE).to_str(), Some(roster::ROSTER_FILE));
    }
}
