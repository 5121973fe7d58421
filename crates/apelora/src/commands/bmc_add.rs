//! `apelora bmc add`: asks for the BMC of each member, checks it, and stores its entry and password.

mod dialogue;
mod files;

use std::sync::Arc;

use apelora_fencing::bmc_map::{Access, ChassisChoice, CipherSuite, MapEntry, Provider, SecretName};
use apelora_fencing::identity::{ByteOrder, MappedIdentity, SystemUuid};
use apelora_fencing::{MemberName, ReasonCode};
use apelora_worker::bmc_check::{CheckRow, ReportedHardware, check_all, fail_shared_keys, targets};
use apelora_worker::bmc_map::MapFile;
use apelora_worker::secret::{EnvironmentSecrets, SecretSource as _};
use apelora_worker::{ProviderSettings, Providers};
use secrecy::{ExposeSecret as _, SecretString};
use tokio::runtime::Runtime;

use self::dialogue::{Answers, Dialogue, Flags, Stop};
use self::files::Files;
use super::bmc_check::{self, BMC_TIMEOUT};
use super::{bmc_remedy, worker};
use crate::cli::BmcAddArgs;
use crate::command_error::CommandError;
use crate::config::EnvVars;
use crate::output::{print_message, print_raw};
use crate::printable::printable;
use crate::sharing::draft::Draft;
use crate::{logging, system};

pub(super) fn run(args: BmcAddArgs, environment: &EnvVars) -> Result<(), CommandError> {
    let BmcAddArgs { members: named, answers, config } = args;
    let (config, _) = config.load(environment.clone())?;
    logging::init(&config.log);
    let (incus, flags) = (config.incus?, Flags::read(answers)?);
    // The default is never used: this command's configuration requires a BMC map.
    let (path, lab_vms) = (config.bmcs.bmc_map.unwrap_or_default(), config.bmcs.lab_san_vms);
    let runtime = Runtime::new()?;
    runtime.block_on(bmc_check::load_map(MapFile::new(Some(path.clone()), lab_vms.clone())))?;
    let mut draft = Draft::open(&path, environment)?;
    let files = Files::open(worker::passwords(&draft.path()), draft.path(), lab_vms)?;
    let hardware = runtime
        .block_on(ReportedHardware::read(&incus))
        .map_err(|error| CommandError::escaped(format!("the cluster cannot be read: {error}")))?;
    let mut walk = Walk {
        runtime: &runtime,
        files: &files,
        hardware: &hardware,
        stored: Vec::new(),
        has_passwords: draft.has_passwords(),
    };

    let members = if named.is_empty() { walk.without_bmc()? } else { walk.named(&named)? };
    flags.check_count(members.len())?;
    let (mut previous, mut reminder, mut has_failed) = (None, None, false);
    for (number, member) in (1..).zip(&members) {
        let (map, name) = (files.map()?, printable(member.as_str()));
        let existing = map.get(member).map(Arc::as_ref);
        let own = hardware.members().find_map(|(name, uuid)| uuid.filter(|_| name == member));
        let password = existing.and_then(|entry| files.passwords.reveal(entry.access.secrets().next()?).ok());
        let mut dialogue = Dialogue::new(&flags, member, own, existing, password, previous.as_ref());
        dialogue.heading(number, members.len());
        loop {
            let added = dialogue
                .ask(&runtime)
                .and_then(|answers| Ok((walk.add(member, existing, &answers)?, answers.account)));
            match added {
                Ok((report, account)) => {
                    previous = Some(account);
                    // The other hosts can still refuse the change.
                    reminder = draft.publish()?.or(reminder);
                    print_raw(&report)?;
                }
                Err(Stop::Skipped) => {}
                Err(Stop::Fatal(error)) => return Err(error),
                Err(Stop::Wrong(reason, lines)) => {
                    let lines: Vec<_> = lines.iter().map(|line| printable(line)).collect();
                    print_message(&format!("{name}: not stored. {}", lines.join("\n    ")));
                    if dialogue.begin_again(reason) {
                        continue;
                    }
                    has_failed = true;
                }
            }
            break;
        }
    }
    let left: Vec<_> = walk.without_bmc()?.iter().map(ToString::to_string).collect();
    print_raw(&match left.as_slice() {
        [] => "Every member has a BMC.\n".to_owned(),
        left => format!("Without a BMC: {}. `apelora bmc add` asks for them.\n", printable(&left.join(", "))),
    })?;
    reminder.as_deref().into_iter().for_each(print_message);
    if has_failed { Err(CommandError::AlreadyReported) } else { Ok(()) }
}

/// What the members of one run share.
struct Walk<'a> {
    runtime: &'a Runtime,
    files: &'a Files,
    hardware: &'a ReportedHardware,
    /// The checks of the BMCs that this run has stored.
    stored: Vec<CheckRow>,
    /// False on a host that is not given the passwords.
    has_passwords: bool,
}

impl Walk<'_> {
    /// Returns the members that lack an entry, or the password for Redfish or IPMI.
    fn without_bmc(&self) -> Result<Vec<MemberName>, CommandError> {
        let map = self.files.map()?;
        let lacks_password = |entry: &Arc<MapEntry>| {
            let mut password = entry.access.secrets().take(1);
            self.has_passwords
                && entry.provider() != Provider::Maas
                && password.any(|name| self.files.passwords.reveal(name).is_err())
        };
        let members = self.hardware.members().map(|(member, _)| member);
        Ok(members.filter(|member| map.get(member).is_none_or(lacks_password)).cloned().collect())
    }

    /// Returns the members with these names. Fails if the cluster lacks one.
    fn named(&self, names: &[String]) -> Result<Vec<MemberName>, CommandError> {
        let all: Vec<_> = self.hardware.members().map(|(member, _)| member.as_str()).collect();
        if let Some(unknown) = names.iter().find(|name| !all.contains(&name.as_str())) {
            let all = all.join(", ");
            return Err(CommandError::escaped(format!(
                "no member is called \"{unknown}\"; the members are {all}"
            )));
        }
        let named = all.into_iter().filter(|member| names.iter().any(|name| name == member));
        Ok(named.map(MemberName::from).collect())
    }

    /// Checks the answers for a member, and stores them in the draft if the check passes. Returns the report.
    fn add(
        &mut self,
        member: &MemberName,
        existing: Option<&MapEntry>,
        answers: &Answers,
    ) -> Result<String, Stop> {
        let password = &answers.account.password;
        let mut entry = answers.entry(self.files.secret_name(member, &answers.account)?, existing);
        let mut row = self.check(member, &entry, password)?;
        // Some firmware orders the bytes differently over Redfish, where the UUID must match exactly.
        if let Some(spelling) = reported_spelling(&row, answers.uuid, answers.uuid) {
            entry.identity = MappedIdentity::Exact(spelling);
            row = self.check(member, &entry, password)?;
        }
        // The check that counts is that of the entry as it is stored.
        if row.passed() && complete(&mut entry, &row) {
            row = self.check(member, &entry, password)?;
        }
        let mut rows = [&[row], self.stored.as_slice()].concat();
        fail_shared_keys(&mut rows);
        let row = rows.swap_remove(0);
        if let Some(stop) = self.refusal(&row, answers.uuid) {
            return Err(stop);
        }
        let outcome = if self.files.store(member, &entry, password)? { "stored" } else { "unchanged" };
        let name = printable(member.as_str());
        let verified = if row.unverified.is_empty() {
            format!("The BMC is that of {name}, and the account may power it off.")
        } else {
            "The BMC accepts the account, but not everything could be verified.".to_owned()
        };
        let mut advice = row.advice.clone();
        if let Some(second) = existing.and_then(|entry| entry.second.as_ref()) {
            let target = second.target();
            advice.push(format!(
                "the second provider at {target} is kept; `apelora bmc check {member}` tries it"
            ));
        }
        let advice: String = advice.iter().map(|line| format!("    advice: {}\n", printable(line))).collect();
        self.stored.push(row);
        Ok(format!("{name}: {outcome}. {verified}\n{advice}"))
    }

    /// Runs `apelora bmc check` for an entry that is not stored yet.
    fn check(
        &self,
        member: &MemberName,
        entry: &MapEntry,
        password: &SecretString,
    ) -> Result<CheckRow, Stop> {
        let map = self.files.map_of_only(member, entry)?;
        let mut names = entry.access.secrets();
        let (own, key) = (names.next(), names.next());
        let key = key.and_then(|name| Some((name, self.files.passwords.reveal(name).ok()?)));
        let secrets = own.map(|name| (name, password.clone())).into_iter().chain(key);
        let secrets = secrets.map(|(name, value)| (name.as_str(), value.expose_secret().to_owned()));
        let providers =
            Providers::new(ProviderSettings::default(), Arc::new(EnvironmentSecrets::new(secrets)));
        let targets = targets(&map, &[]).map_err(CommandError::escaped)?;
        let now = system::now().assume_utc();
        let mut rows = self.runtime.block_on(check_all(&providers, targets, BMC_TIMEOUT, now, || ()));
        self.hardware.compare(&map, &mut rows);
        rows.pop().ok_or_else(|| Stop::wrong("The BMC was not checked."))
    }

    /// Whether the member has no hardware UUID of its own, so that `--uuid` cannot contradict it.
    fn accepts_any_uuid(&self, member: &MemberName) -> bool {
        let own = self.hardware.members().find_map(|(name, uuid)| uuid.filter(|_| name == member));
        let mut others =
            self.hardware.members().filter(|(name, _)| *name != member).filter_map(|(_, uuid)| uuid);
        own.is_none_or(|own| others.any(|other| other.could_be(own)))
    }

    /// Explains a failed check to a person who has just typed the answers, and has no entry to correct.
    fn refusal(&self, row: &CheckRow, expected: SystemUuid) -> Option<Stop> {
        let failure = row.failure.as_ref()?;
        let mut others = self.hardware.members().filter(|(other, _)| **other != row.member);
        let owner = others
            .find(|(_, uuid)| uuid.is_some_and(|uuid| reported_spelling(row, uuid, expected).is_some()));
        let sentence = match (owner, failure.reason) {
            (Some((owner, _)), _) => format!("This is the BMC of {owner}."),
            (None, ReasonCode::UuidMismatch) => {
                "The BMC reports another system UUID than expected.".to_owned()
            }
            (None, _) => bmc_remedy::sentence(failure).to_owned(),
        };
        let remedy = match failure.reason {
            _ if owner.is_some() => "Check the address.".to_owned(),
            ReasonCode::UuidMismatch if self.accepts_any_uuid(&row.member) => {
                "Check the address. If it is right, and the BMC reports another UUID, give it as --uuid.".to_owned()
            }
            ReasonCode::UuidMismatch => "Check the address, which probably belongs to another server. If it is right, try \
                the other protocol (Redfish or IPMI), or write the server's UUID to the board with the vendor's tool. \
                Otherwise this BMC cannot be used, and only a lease or a manual confirmation can fence the server."
                .to_owned(),
            ReasonCode::HardwareMismatch => "Leave out --uuid. The BMC must report the member's own UUID.".to_owned(),
            _ => bmc_remedy::remedy(failure),
        };
        let lines = vec![sentence, format!("found: {}", failure.detail), format!("to do: {remedy}")];
        Some(Stop::Wrong(Some(failure.reason), lines))
    }
}

/// Returns `uuid` in the byte order in which a BMC has reported it instead of the expected one, if it has.
fn reported_spelling(row: &CheckRow, uuid: SystemUuid, expected: SystemUuid) -> Option<SystemUuid> {
    let failure = row.failure.as_ref().filter(|failure| failure.reason == ReasonCode::UuidMismatch)?;
    // A search by UUID reads no system, and its error names those that it has seen.
    let seen = row.reported.as_ref().unwrap_or(&failure.detail).to_lowercase().replace('-', "");
    let mut spellings = ByteOrder::ALL.into_iter().map(|order| SystemUuid::from_bytes(uuid.encoded(order)));
    spellings
        .find(|spelling| *spelling != expected && seen.contains(&spelling.to_uuid().simple().to_string()))
}

/// Adds what the check advises: the system's path, or the better cipher suite alone. Returns whether it did.
fn complete(entry: &mut MapEntry, row: &CheckRow) -> bool {
    match &mut entry.access {
        Access::Redfish { system: system @ None, .. } if row.system.is_some() => {
            system.clone_from(&row.system);
        }
        Access::Ipmi { cipher_suites, .. } if cipher_suites.len() > 1 && row.suite == Some(17) => {
            *cipher_suites = vec![CipherSuite::Suite17];
        }
        _ => return false,
    }
    true
}

impl Answers {
    /// Builds the entry. It keeps the settings of `existing` that no question asks for, if the BMC is the same.
    fn entry(&self, secret: SecretName, existing: Option<&MapEntry>) -> MapEntry {
        let (address, user) = (self.address.clone(), self.account.user.clone());
        let (access, identity) = match (&self.trust, existing.map(|entry| &entry.access)) {
            (Some(trust), before) => {
                let known = match before {
                    Some(Access::Redfish { address: same, system, .. }) if *same == address => system.clone(),
                    _ => None,
                };
                let (ca_file, certificate_sha256) = (trust.ca_file.clone(), trust.pins.clone());
                let system = self.system.clone().or(known);
                // No check can find this choice again, so it also outlasts a new address of the same server.
                let is_same_server = existing
                    .is_some_and(|entry| entry.identity.uuid().is_some_and(|uuid| uuid.could_be(self.uuid)));
                let chassis = match before {
                    Some(Access::Redfish { address: same, chassis, .. })
                        if *same == address || is_same_server =>
                    {
                        chassis.clone()
                    }
                    _ => ChassisChoice::Linked,
                };
                let access =
                    Access::Redfish { address, system, chassis, user, secret, ca_file, certificate_sha256 };
                (access, MappedIdentity::Exact(self.uuid))
            }
            (None, before) => {
                let (kg_secret, cipher_suites) = match before {
                    Some(Access::Ipmi { address: same, kg_secret, cipher_suites, .. })
                        if *same == address =>
                    {
                        (kg_secret.clone(), cipher_suites.clone())
                    }
                    _ => (None, vec![CipherSuite::Suite17, CipherSuite::Suite3]),
                };
                (
                    Access::Ipmi { address, user, secret, kg_secret, cipher_suites },
                    MappedIdentity::AnyOrder(self.uuid),
                )
            }
        };
        MapEntry { access, identity, node: None, second: None }
    }
}
