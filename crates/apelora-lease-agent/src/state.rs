//! The agent's state on disk.
//!
//! The file has two slots, each with a serial number, a length, JSON and a checksum. Both are overwritten in place, one
//! after the other. So a full disk takes a change, a power cut damages at most one slot, and a slot that is damaged
//! later does not bring an older state back.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use apelora_lease::agent::Stored;
use sha2::{Digest as _, Sha256};

use crate::paths::{create_private, is_missing, make_private_directory};

const SLOT_LEN: usize = 64 << 10;

/// What the file holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    Missing,
    Damaged,
    Valid(Stored),
}

pub fn read(path: &Path) -> io::Result<State> {
    let content = match fs::read(path) {
        Err(_) if is_missing(path) => return Ok(State::Missing),
        content => content?,
    };
    let newest = slots(&content).into_iter().flatten().max();
    Ok(newest.and_then(|(_, json)| serde_json::from_slice(json).ok()).map_or(State::Damaged, State::Valid))
}

/// Makes sure that what can be read is on the disk. An agent may have died before it synced.
pub fn sync(path: &Path) -> io::Result<()> {
    match path.ancestors().take(3).try_for_each(|path| File::open(path)?.sync_all()) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ReadOnlyFilesystem) => {
            Ok(())
        }
        synced => synced,
    }
}

/// Replaces the state, and syncs it.
pub fn write(path: &Path, stored: &Stored) -> io::Result<()> {
    let content = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        content => content?,
    };
    let serials = slots(&content).map(|slot| slot.map(|(serial, _)| serial));
    let slot = encode(serials[0].max(serials[1]).map_or(0, |serial| serial + 1), stored)?;
    if content.len() != 2 * SLOT_LEN {
        return create(path, slot);
    }
    let file = OpenOptions::new().write(true).open(path)?;
    // The better slot stays whole until the other one is on the disk.
    for index in if serials[0] <= serials[1] { [0, 1] } else { [1, 0] } {
        file.write_all_at(&slot, (index * SLOT_LEN) as u64)?;
        file.sync_data()?;
    }
    Ok(())
}

fn create(path: &Path, mut slot: Vec<u8>) -> io::Result<()> {
    let (directory, draft) = (path.parent().unwrap_or(path), path.with_extension("new"));
    make_private_directory(directory)?;
    slot.resize(SLOT_LEN, b'\n');
    let mut file = create_private(&draft)?;
    file.write_all(&slot.repeat(2))?;
    file.sync_all()?;
    fs::rename(draft, path)?;
    sync(path)
}

fn encode(serial: u64, stored: &Stored) -> io::Result<Vec<u8>> {
    let json = serde_json::to_vec(stored)?;
    let mut slot = [&serial.to_be_bytes()[..], &(json.len() as u64).to_be_bytes(), &json].concat();
    slot.extend(Sha256::digest(&slot));
    if slot.len() > SLOT_LEN { Err(io::Error::other("the roster is too large")) } else { Ok(slot) }
}

/// The serial number and the JSON of each slot that is whole.
fn slots(content: &[u8]) -> [Option<(u64, &[u8])>; 2] {
    [0, SLOT_LEN].map(|start| {
        let slot = content.get(start..)?;
        let (serial, rest) = slot.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (json, rest) = rest.split_at_checked(u64::from_be_bytes(*length).try_into().ok()?)?;
        rest.starts_with(&Sha256::digest(&slot[..16 + json.len()]))
            .then_some((u64::from_be_bytes(*serial), json))
    })
}

#[cfg(test)]
pub mod tests {
    use apelora_lease::roster::{Key, Member};
    use apelora_lease::{Phase, Roster};

    use super::*;

    pub fn roster(phase: Phase) -> Roster {
        let member = |n: u8| Member { name: format!("s{n}"), addresses: vec![[192, 0, 2, n].into()] };
        let members = (1..=3).map(member).collect();
        Roster { generation: 7, phase, port: 7386, key: Key([1; 32]), members, open_ports: Vec::new() }
    }

    pub fn stored(turn: u64) -> Stored {
        let json = serde_json::json!({
            "roster": roster(Phase::On), "seat": 0, "is_enrolled": true, "kernel": "k", "boot": 1, "turn": turn,
            "is_timed": true, "is_armed": true, "is_wished_armed": true, "is_barred": false, "peers": [],
        });
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn one_damaged_slot_never_brings_an_older_state_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("lease/state");
        assert_eq!(read(&path).unwrap(), State::Missing);
        let damage =
            |at: usize| OpenOptions::new().write(true).open(&path).unwrap().write_all_at(b"\xff", at as u64);
        for (turn, at) in (1..).zip([0, SLOT_LEN + 8, 40, SLOT_LEN + 40, 15]) {
            write(&path, &stored(turn)).unwrap();
            damage(at).unwrap();
            assert_eq!(read(&path).unwrap(), State::Valid(stored(turn)));
        }
        damage(SLOT_LEN + 20).unwrap();
        assert_eq!(read(&path).unwrap(), State::Damaged);
    }

    #[test]
    fn the_newer_slot_counts_after_a_write_that_was_cut_short() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        for at in [0, SLOT_LEN as u64] {
            write(&path, &stored(1)).unwrap();
            let file = OpenOptions::new().write(true).open(&path).unwrap();
            file.write_all_at(&encode(at + 9, &stored(2)).unwrap(), at).unwrap();
            assert_eq!(read(&path).unwrap(), State::Valid(stored(2)));
        }
    }
}
