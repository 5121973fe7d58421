//! Decodes the daemon's answers. If a field that this crate uses has an unknown value, the whole answer is
//! rejected.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::DaemonCommand;
use crate::decode_error::DecodeError;
use crate::error::SanlockError;
use crate::snapshot::{DaemonStatus, HostState, Lockspace, LockspaceHost, Membership};
use crate::text::{Pairs, escape_name};
use crate::wire::{
    Cursor, HEADER_BYTES, HOST_BYTES, Header, LOCKSPACE_BYTES, MAX_HOSTS, NAME_BYTES, StateKind, StateRecord,
    until_nul,
};

/// The daemon's error code for a lockspace that it has not joined.
const ENOENT: i32 = -2;
/// The daemon's error code for a lockspace whose host leases it has not checked yet.
const EAGAIN: i32 = -11;
/// The daemon's error code for an unknown lockspace (from `host_status`) or for a truncated list of records.
const ENOSPC: i32 = -28;

/// `watchdog_fire_timeout` of a daemon that does not report it, where it is a constant.
const FIXED_WATCHDOG_TIMEOUT: u64 = 60;
/// The first on-disk format of a lockspace whose leases can be declared dead.
const DEAD_EXT_FORMAT: u64 = 0x0004_0000;

/// An entry of the daemon's list of lockspaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LockspaceEntry {
    /// The lockspace's name as raw bytes. If the name needs escaping, the lockspace's hosts cannot be
    /// queried.
    pub(crate) name: Vec<u8>,
    pub(crate) host_id: u64,
    pub(crate) membership: Membership,
    /// The whole record without its flags, as commands that write expect it.
    pub(crate) description: Vec<u8>,
}

/// A host in the answer to `get_hosts`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HostEntry {
    pub(crate) state: HostState,
    pub(crate) generation: u64,
    pub(crate) timestamp: u64,
    pub(crate) io_timeout: u64,
}

/// Checks the header of an answer to `command`. Call it as soon as the header has arrived.
pub(crate) fn header(command: &DaemonCommand, bytes: &[u8]) -> Result<Header, SanlockError> {
    let malformed = |problem| SanlockError::Malformed { command: command.clone(), problem };
    let header = Header::take(&mut Cursor::new(bytes)).map_err(malformed)?;
    if header.version >> 16 != 0 {
        return Err(SanlockError::Version { major: header.version >> 16, minor: header.version & 0xffff });
    }
    if header.command != command.code() {
        return Err(malformed(DecodeError::OtherCommand(header.command)));
    }
    match (command, header.result) {
        (_, 0) => Ok(header),
        (DaemonCommand::Hosts(name), ENOENT) | (DaemonCommand::HostStatus(name), ENOSPC) => {
            Err(SanlockError::NoLockspace { name: name.to_string() })
        }
        (DaemonCommand::Hosts(name), EAGAIN) => Err(SanlockError::NotReady { name: name.to_string() }),
        (_, result) => Err(SanlockError::Refused { command: command.clone(), result }),
    }
}

/// Returns the records of an answer whose header gives the record count. Each record is `size` bytes long.
fn counted_records<'a>(header: &Header, bytes: &'a [u8], size: usize) -> Result<Cursor<'a>, DecodeError> {
    let body = bytes.get(HEADER_BYTES..).unwrap_or_default();
    let expected = usize::try_from(header.count).ok().and_then(|n| n.checked_mul(size));
    let expected = expected.ok_or(DecodeError::Length(header.length))?;
    let announced = usize::try_from(header.length).unwrap_or(usize::MAX);
    if announced.checked_sub(HEADER_BYTES) != Some(expected) {
        return Err(DecodeError::Length(header.length));
    }
    match body.len().checked_sub(expected) {
        None => Err(DecodeError::Short("the records that it announces")),
        Some(0) => Ok(Cursor::new(body)),
        Some(excess) => Err(DecodeError::Long(excess)),
    }
}

/// Returns all bytes after the header as records. Used for answers without a record count.
fn streamed_records<'a>(header: &Header, bytes: &'a [u8]) -> Result<Cursor<'a>, DecodeError> {
    if usize::try_from(header.length).ok() != Some(HEADER_BYTES) {
        return Err(DecodeError::Length(header.length));
    }
    Ok(Cursor::new(bytes.get(HEADER_BYTES..).unwrap_or_default()))
}

/// Decodes the answer to `get_lockspaces`.
pub(crate) fn lockspaces(header: &Header, bytes: &[u8]) -> Result<Vec<LockspaceEntry>, DecodeError> {
    const PART: &str = "a lockspace";
    let mut cursor = counted_records(header, bytes, LOCKSPACE_BYTES)?;
    let mut entries = Vec::new();
    while !cursor.is_empty() {
        let bytes = cursor.take(LOCKSPACE_BYTES, PART)?;
        let mut record = Cursor::new(bytes);
        let name = until_nul(record.take(NAME_BYTES, PART)?).to_vec();
        let host_id = record.u64(PART)?;
        let membership = match record.u32(PART)? & 3 {
            0 => Membership::Joined,
            1 => Membership::Joining,
            2 => Membership::Leaving,
            _ => return Err(DecodeError::Value("flags")),
        };
        let mut description = bytes.to_vec();
        description[NAME_BYTES + size_of::<u64>()..][..size_of::<u32>()].fill(0);
        entries.push(LockspaceEntry { name, host_id, membership, description });
    }
    Ok(entries)
}

/// Decodes the answer to `get_hosts`.
pub(crate) fn hosts(header: &Header, bytes: &[u8]) -> Result<BTreeMap<u64, HostEntry>, DecodeError> {
    const PART: &str = "a host";
    let mut cursor = counted_records(header, bytes, HOST_BYTES)?;
    let mut hosts = BTreeMap::new();
    while !cursor.is_empty() {
        let host_id = cursor.u64(PART)?;
        let generation = cursor.u64(PART)?;
        let timestamp = cursor.u64(PART)?;
        let io_timeout = u64::from(cursor.u32(PART)?);
        let state = match cursor.u32(PART)? & 0xF {
            1 => HostState::Unknown,
            2 => HostState::Free,
            3 => HostState::Live,
            4 => HostState::Fail,
            5 => HostState::Dead,
            state => return Err(DecodeError::State { host_id, state }),
        };
        let entry = HostEntry { state, generation, timestamp, io_timeout };
        if !(1..=MAX_HOSTS).contains(&host_id) || hosts.insert(host_id, entry).is_some() {
            return Err(DecodeError::HostId(host_id));
        }
    }
    Ok(hosts)
}

/// Decodes the answer to `host_status`. That answer lacks the hosts' states, which only `get_hosts` reports.
pub(crate) fn host_status(
    header: &Header,
    bytes: &[u8],
) -> Result<BTreeMap<u64, LockspaceHost>, DecodeError> {
    let mut cursor = streamed_records(header, bytes)?;
    let mut hosts = BTreeMap::new();
    while !cursor.is_empty() {
        let record = StateRecord::take(&mut cursor)?;
        match record.kind {
            StateKind::Host => {}
            StateKind::Other => continue,
            _ => return Err(DecodeError::Contradiction("the answer and the kind of its records")),
        }
        let host_id = u64::from(record.data32);
        // The last value, `owner_name`, is free text from the lease.
        let pairs = Pairs::parse(record.text, Some("owner_name"))?;
        let generation = pairs.unsigned("owner_generation")?;
        // The daemon knows what it wrote or met in a lock, before its next look at the leases shows the flag.
        let is_noted = |key| Ok(pairs.optional(key, Pairs::unsigned)? == Some(generation) && generation != 0);
        let is_noted = is_noted("wrote_dead_ext_gen")? || is_noted("found_dead_ext_gen")?;
        let host = LockspaceHost {
            host_id,
            state: None,
            owner_id: pairs.unsigned("owner_id")?,
            generation,
            timestamp: pairs.unsigned("timestamp")?,
            last_check: pairs.unsigned("last_check")?,
            last_live: pairs.unsigned("last_live")?,
            io_timeout: pairs.io_timeout()?,
            owner_name: escape_name(pairs.bytes("owner_name")?),
            no_timeout: pairs.optional("no_timeout", Pairs::is_set)?.unwrap_or(false),
            declared_dead: pairs.optional("dead_ext", Pairs::is_set)?.map(|flag| flag || is_noted),
        };
        if host.timestamp != record.data64 {
            return Err(DecodeError::Contradiction("the two timestamps of a host"));
        }
        if !(1..=MAX_HOSTS).contains(&host_id) || hosts.insert(host_id, host).is_some() {
            return Err(DecodeError::HostId(host_id));
        }
    }
    Ok(hosts)
}

/// Decodes the answer to `status`: the daemon's state and its lockspaces. The `hosts` of each returned
/// lockspace are left empty.
pub(crate) fn status(
    header: &Header,
    bytes: &[u8],
    pid: Option<i32>,
) -> Result<(DaemonStatus, Vec<Lockspace>), DecodeError> {
    let mut cursor = streamed_records(header, bytes)?;
    let mut daemon = None;
    let mut lockspaces = Vec::new();
    while !cursor.is_empty() {
        let record = StateRecord::take(&mut cursor)?;
        match record.kind {
            StateKind::Daemon if daemon.is_some() => return Err(DecodeError::Contradiction("two daemons")),
            StateKind::Daemon => daemon = Some(daemon_status(&record, pid)?),
            // The daemon's clients and threads are not needed.
            StateKind::Client | StateKind::Other => {}
            StateKind::Lockspace => lockspaces.push(lockspace(&record)?),
            StateKind::Host => {
                return Err(DecodeError::Contradiction("the answer and the kind of its records"));
            }
        }
    }
    Ok((daemon.ok_or(DecodeError::Short("the daemon's own record"))?, lockspaces))
}

fn daemon_status(record: &StateRecord<'_>, pid: Option<i32>) -> Result<DaemonStatus, DecodeError> {
    let pairs = Pairs::parse(record.text, None)?;
    Ok(DaemonStatus {
        name: escape_name(pairs.bytes("our_host_name")?),
        pid,
        monotime: pairs.unsigned("monotime")?,
        use_watchdog: pairs.is_set("use_watchdog")?,
        watchdog_timeout: pairs
            .optional("watchdog_fire_timeout", Pairs::unsigned)?
            .unwrap_or(FIXED_WATCHDOG_TIMEOUT),
        version: escape_name(pairs.bytes("version_str")?),
    })
}

fn lockspace(record: &StateRecord<'_>) -> Result<Lockspace, DecodeError> {
    let pairs = Pairs::parse(record.text, None)?;
    let is_set = |key| Ok(pairs.optional(key, Pairs::is_set)?.unwrap_or(false));
    Ok(Lockspace {
        name: escape_name(record.name),
        host_id: record.data64,
        host_generation: pairs.unsigned("host_generation")?,
        io_timeout: pairs.io_timeout()?,
        membership: match pairs.bytes("list")? {
            b"spaces" => Membership::Joined,
            b"add" => Membership::Joining,
            b"rem" => Membership::Leaving,
            _ => return Err(DecodeError::Value("list")),
        },
        space_dead: pairs.is_set("space_dead")?,
        killing_pids: pairs.is_set("killing_pids")?,
        renew_fail: pairs.is_set("renew_fail")?,
        corrupt_result: pairs.signed("corrupt_result")?,
        renewal_last_result: pairs.signed("renewal_last_result")?,
        renewal_last_success: pairs.unsigned("renewal_last_success")?,
        no_watchdog: is_set("no_timeout")? || is_set("no_watchdog")?,
        has_old_format: pairs.optional("version", Pairs::hexadecimal)?.is_some_and(|v| v < DEAD_EXT_FORMAT),
        hosts: Vec::new(),
    })
}

/// Merges the states from `get_hosts` into the hosts from `host_status`.
///
/// Returns `None` if the two answers disagree, which happens if a host renewed its storage lease between
/// them.
pub(crate) fn merge_hosts(
    states: &BTreeMap<u64, HostEntry>,
    mut rows: BTreeMap<u64, LockspaceHost>,
) -> Option<Vec<LockspaceHost>> {
    let with_lease: BTreeSet<_> = rows.values().filter(|h| h.timestamp != 0).map(|h| h.host_id).collect();
    if !with_lease.iter().eq(states.keys()) {
        return None;
    }
    for row in rows.values_mut() {
        let Some(entry) = states.get(&row.host_id) else { continue };
        if (entry.generation, entry.timestamp, entry.io_timeout)
            != (row.generation, row.timestamp, row.io_timeout)
        {
            return None;
        }
        row.state = Some(entry.state);
    }
    Some(rows.into_values().collect())
}

#[cfg(test)]
mod tests;
