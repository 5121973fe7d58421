//! The questions of `apelora bmc add` about one member, and the flags that answer them.

use std::io::{self, IsTerminal as _};
use std::path::Path;

use apelora_fencing::bmc_map::{Access, Address, MapEntry, Provider};
use apelora_fencing::identity::SystemUuid;
use apelora_fencing::{MemberName, ReasonCode};
use apelora_fencing_config::bmc_map::address_problem;
use apelora_fencing_config::bmc_map::parse_fingerprint;
use apelora_status::text::INVALID_UUID;
use apelora_worker::fetch_certificate;
use secrecy::SecretString;
use tokio::runtime::Runtime;

use crate::cli::{BmcAnswerArgs, MapProvider};
use crate::command_error::CommandError;
use crate::commands::bmc_certificate;
use crate::commands::bmc_map::MEMBER_PLACEHOLDER;
use crate::commands::bmc_unmapped::IPMI_SCHEME;
use crate::output::print_message;
use crate::printable::printable;
use crate::prompt;

/// The answer that skips a member whose address has a default.
const SKIP: &str = "-";

/// Why a member's BMC was not stored.
pub(super) enum Stop {
    /// The person has chosen to skip the member.
    Skipped,
    /// An answer is wrong. The lines give cause and remedy, and are not escaped yet.
    Wrong(Option<ReasonCode>, Vec<String>),
    /// The command cannot go on.
    Fatal(CommandError),
}

impl Stop {
    pub(super) fn wrong(sentence: impl Into<String>) -> Self {
        Self::Wrong(None, vec![sentence.into()])
    }
}

impl From<CommandError> for Stop {
    fn from(error: CommandError) -> Self {
        Self::Fatal(error)
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Self {
        Self::Fatal(error.into())
    }
}

/// An account on a BMC.
#[derive(Clone)]
pub(super) struct Account {
    pub(super) user: String,
    pub(super) password: SecretString,
}

/// How the certificate of a Redfish BMC is checked. With neither field, the system's authorities check it.
#[derive(Clone)]
pub(super) struct Trust {
    pub(super) ca_file: Option<String>,
    pub(super) pins: Vec<[u8; 32]>,
}

/// The answers for one member.
pub(super) struct Answers {
    pub(super) address: Address,
    /// `None` for IPMI.
    pub(super) trust: Option<Trust>,
    pub(super) system: Option<String>,
    pub(super) account: Account,
    pub(super) uuid: SystemUuid,
}

/// The answers that were given on the command line.
pub(super) struct Flags {
    args: BmcAnswerArgs,
    fingerprints: Vec<[u8; 32]>,
    ca_file: Option<String>,
    password: Option<SecretString>,
    uuid: Option<SystemUuid>,
}

impl Flags {
    /// Checks the flags, and reads the password.
    pub(super) fn read(args: BmcAnswerArgs) -> Result<Self, CommandError> {
        let invalid = |flag: &str, text: &str, problem: &str| {
            CommandError::usage(format_args!("--{flag} {}: {problem}", printable(text)))
        };
        let fingerprint = |text: &String| {
            let problem = "not a SHA-256 fingerprint, which has 64 hexadecimal digits";
            parse_fingerprint(text).ok_or_else(|| invalid("fingerprint", text, problem))
        };
        let uuid = |text: &String| {
            SystemUuid::from_any_spelling(text).map_err(|_| invalid("uuid", text, INVALID_UUID))
        };
        // On a terminal, the question reads standard input without showing it.
        let file = args
            .password_file
            .as_deref()
            .filter(|file| *file != Path::new("-") || !io::stdin().is_terminal());
        let ca_file = args.ca_file.as_ref().map(std::path::absolute).transpose()?;
        Ok(Self {
            fingerprints: args.fingerprint.iter().map(fingerprint).collect::<Result<_, _>>()?,
            ca_file: ca_file.map(|path| path.to_string_lossy().into_owned()),
            uuid: args.uuid.as_ref().map(uuid).transpose()?,
            password: file
                .map(|file| prompt::only_line("--password-file", file))
                .transpose()?
                .map(Into::into),
            args,
        })
    }

    /// Fails if a flag that describes one server would count for several.
    pub(super) fn check_count(&self, members: usize) -> Result<(), CommandError> {
        let is_one_address =
            self.args.address.as_ref().is_some_and(|text| !text.contains(MEMBER_PLACEHOLDER));
        match () {
            () if members < 2 => Ok(()),
            () if is_one_address => Err(CommandError::usage(format_args!(
                "--address would count for {members} members; name one member, or write {MEMBER_PLACEHOLDER} in it"
            ))),
            () if self.uuid.is_some() || self.args.system.is_some() => {
                Err(CommandError::usage("--uuid and --system describe one server; name one member"))
            }
            () => Ok(()),
        }
    }
}

/// The questions about one member. Each has a default: the last answer, the member's entry, or the previous account.
pub(super) struct Dialogue<'a> {
    flags: &'a Flags,
    member: &'a MemberName,
    is_terminal: bool,
    /// Whether a question was asked. Otherwise nobody may be there to correct an answer.
    has_asked: bool,
    /// Whether an answer was wrong. From then on, the flags are only defaults.
    is_repeated: bool,
    address: Option<String>,
    trusted: Option<(Address, Trust)>,
    user: Option<String>,
    /// The accounts whose passwords are offered, the best first.
    accounts: Vec<Account>,
    uuid: Option<SystemUuid>,
    /// Whether the member reports its hardware UUID.
    has_own_uuid: bool,
}

impl<'a> Dialogue<'a> {
    /// `own` is the UUID that the member reports, and `password` that of its `existing` entry.
    pub(super) fn new(
        flags: &'a Flags,
        member: &'a MemberName,
        own: Option<SystemUuid>,
        existing: Option<&MapEntry>,
        password: Option<SecretString>,
        previous: Option<&Account>,
    ) -> Self {
        let is_terminal = io::stdin().is_terminal();
        let previous = previous.filter(|_| is_terminal);
        let (address, user, trusted) = match existing.map(|entry| &entry.access) {
            Some(Access::Redfish { address, user, ca_file, certificate_sha256, .. }) => {
                let trust = Trust { ca_file: ca_file.clone(), pins: certificate_sha256.clone() };
                (Some(address.short(Provider::Redfish)), Some(user.clone()), Some((address.clone(), trust)))
            }
            Some(Access::Ipmi { address, user, .. }) => {
                let scheme = if flags.args.provider.is_some() { "" } else { IPMI_SCHEME };
                (Some(format!("{scheme}{}", address.short(Provider::Ipmi))), Some(user.clone()), None)
            }
            _ => (None, None, None),
        };
        let stored = user.clone().zip(password).map(|(user, password)| Account { user, password });
        let mapped = existing.and_then(|entry| entry.identity.uuid());
        Self {
            flags,
            member,
            is_terminal,
            has_asked: false,
            is_repeated: false,
            address,
            trusted,
            user: user.or_else(|| previous.map(|account| account.user.clone())),
            accounts: stored.into_iter().chain(previous.cloned()).collect(),
            uuid: flags.uuid.or(mapped.filter(|mapped| own.is_none_or(|own| own.could_be(*mapped)))).or(own),
            has_own_uuid: own.is_some(),
        }
    }

    pub(super) fn heading(&self, number: usize, count: usize) {
        if self.is_terminal {
            print_message(&format!("\nBMC of {} ({number} of {count})", printable(self.member.as_str())));
        }
    }

    /// Prepares another round after a wrong answer. Returns `false` if nobody is there to give it.
    pub(super) fn begin_again(&mut self, reason: Option<ReasonCode>) -> bool {
        use ReasonCode as R;
        match reason {
            // A BMC locks the account after a few refusals, so Enter must not repeat the password.
            Some(R::Credential | R::PasswordChangeRequired | R::IpmiAuth | R::SecretMissing) => {
                self.accounts.clear();
            }
            Some(R::TlsIssuer | R::TlsName | R::TlsPin) => self.trusted = None,
            _ => {}
        }
        self.is_repeated = true;
        self.has_asked
    }

    /// Asks all questions once.
    pub(super) fn ask(&mut self, runtime: &Runtime) -> Result<Answers, Stop> {
        let (provider, address) = self.ask_address()?;
        let (flags, system) = (self.flags, self.flags.args.system.clone());
        let trust = match provider {
            Provider::Redfish => Some(self.ask_trust(&address, runtime)?),
            _ if flags.ca_file.is_some() || !flags.fingerprints.is_empty() || system.is_some() => {
                return Err(Stop::wrong("--fingerprint, --ca-file and --system do not apply to IPMI."));
            }
            _ => None,
        };
        Ok(Answers { address, trust, system, account: self.ask_account()?, uuid: self.ask_uuid()? })
    }

    fn ask_address(&mut self) -> Result<(Provider, Address), Stop> {
        let (args, name) = (&self.flags.args, printable(self.member.as_str()).into_owned());
        let flag = args.address.as_ref().map(|text| text.replace(MEMBER_PLACEHOLDER, self.member.as_str()));
        let question = match &self.address {
            Some(default) => format!("Address [{}] ({SKIP} to skip {name}):", printable(default)),
            None if args.provider.is_some() => format!("Address (Enter to skip {name}):"),
            None => format!("Address ({IPMI_SCHEME}ADDRESS for IPMI, Enter to skip {name}):"),
        };
        let text = self.answer(flag, self.address.clone(), &question, "--address ADDRESS")?;
        if self.has_asked && ["", SKIP].contains(&text.as_str()) {
            return Err(Stop::Skipped);
        }
        let provider = match args.provider {
            Some(MapProvider::Ipmi) => Provider::Ipmi,
            None if text.to_lowercase().starts_with(IPMI_SCHEME) => Provider::Ipmi,
            Some(MapProvider::Redfish) | None => Provider::Redfish,
        };
        // The text is not repeated: a URL may contain a password.
        let address = Address::from_any_spelling(&text, provider)
            .map_err(|error| Stop::wrong(format!("The address {}.", address_problem(error))))?;
        self.address = Some(text);
        Ok((provider, address))
    }

    /// Settles how the certificate is checked. No password is sent before that.
    fn ask_trust(&mut self, address: &Address, runtime: &Runtime) -> Result<Trust, Stop> {
        let expected = &self.flags.fingerprints;
        if let Some(file) = self.flags.ca_file.as_ref().filter(|_| !self.is_repeated) {
            let trust = Trust { ca_file: Some(file.clone()), pins: Vec::new() };
            return Ok(self.trusted.insert((address.clone(), trust)).1.clone());
        }
        let known = self.trusted.clone().filter(|(same, _)| same == address).map(|(_, trust)| trust);
        if let Some(trust) = known.as_ref().filter(|trust| trust.pins.is_empty() && expected.is_empty()) {
            return Ok(trust.clone());
        }
        let certificate =
            runtime.block_on(fetch_certificate(address, bmc_certificate::TIMEOUT)).map_err(|error| {
                let other_way = format!(
                    "to do: Check the address. For a BMC without Redfish, write {IPMI_SCHEME} before it."
                );
                Stop::Wrong(
                    None,
                    vec![
                        format!("No usable certificate at {address}."),
                        format!("found: {error}"),
                        other_way,
                    ],
                )
            })?;
        let (pins, shown) = (known.map(|trust| trust.pins).unwrap_or_default(), certificate.fingerprint());
        let is_expected = expected.contains(&certificate.sha256);
        if !is_expected && !expected.is_empty() && !self.is_repeated {
            return Err(Stop::wrong(format!(
                "The certificate at {address} has the fingerprint {shown}, which --fingerprint does not name: another \
                 device may answer there. No password was sent."
            )));
        }
        if pins.contains(&certificate.sha256) {
            return Ok(Trust { ca_file: None, pins });
        }
        if !is_expected {
            if !self.is_terminal {
                return Err(Stop::wrong(format!(
                    "The certificate at {address} has the fingerprint {shown}. Compare it with the one on the BMC's own \
                     page, and give it as --fingerprint. No password was sent."
                )));
            }
            print_message(&bmc_certificate::describe(
                self.member.as_str(),
                address.to_string(),
                &certificate,
                &pins,
            ));
            if !pins.is_empty() {
                print_message(
                    "\nThe certificate has changed. Find out why: a reset, a new board or another device.",
                );
            }
            print_message(bmc_certificate::COMPARE);
            if !self.line("Is it the same? Type yes to trust it:")?.eq_ignore_ascii_case("yes") {
                return Err(Stop::wrong("The certificate is not trusted. No password was sent."));
            }
        }
        let trust = Trust { ca_file: None, pins: vec![certificate.sha256] };
        Ok(self.trusted.insert((address.clone(), trust)).1.clone())
    }

    fn ask_account(&mut self) -> Result<Account, Stop> {
        let question = self
            .user
            .as_ref()
            .map_or("User name:".to_owned(), |user| format!("User name [{}]:", printable(user)));
        let user = self.answer(self.flags.args.user.clone(), self.user.clone(), &question, "--user NAME")?;
        if user.is_empty() {
            return Err(Stop::wrong("The user name is empty."));
        }
        self.user = Some(user.clone());
        let known =
            self.accounts.iter().find(|account| account.user == user).map(|account| account.password.clone());
        let password = match self.flags.password.clone().filter(|_| !self.is_repeated) {
            Some(password) => password,
            None if !self.is_terminal => known.ok_or_else(|| missing("--password-file FILE"))?,
            None => {
                self.has_asked = true;
                let question =
                    if known.is_some() { "Password (Enter for the previous one):" } else { "Password:" };
                match prompt::ask_hidden(question)?.ok_or_else(ended)?.as_str() {
                    "" => known.ok_or_else(|| Stop::wrong("The password is empty."))?,
                    typed => typed.into(),
                }
            }
        };
        let account = Account { user, password };
        self.accounts.insert(0, account.clone());
        Ok(account)
    }

    fn ask_uuid(&mut self) -> Result<SystemUuid, Stop> {
        if let Some(uuid) = self.uuid.filter(|_| self.has_own_uuid || !self.is_repeated) {
            return Ok(uuid);
        }
        let name = printable(self.member.as_str()).into_owned();
        if !self.is_terminal {
            return Err(Stop::wrong(format!(
                "{name} reports no hardware UUID. Give the one of its board as --uuid."
            )));
        }
        print_message(&format!(
            "{name} reports no hardware UUID. `dmidecode -s system-uuid` prints it there."
        ));
        let default = self.uuid.map(|uuid| uuid.to_string());
        let question =
            default.as_ref().map_or("Hardware UUID:".to_owned(), |uuid| format!("Hardware UUID [{uuid}]:"));
        let text = self.answer(None, default, &question, "--uuid UUID")?;
        let uuid = SystemUuid::from_any_spelling(&text)
            .map_err(|_| Stop::wrong(format!("That is {INVALID_UUID}.")))?;
        Ok(*self.uuid.insert(uuid))
    }

    /// Returns the value of a flag, or asks. Without a terminal, only the default can stand in for the flag.
    fn answer(
        &mut self,
        flag: Option<String>,
        default: Option<String>,
        question: &str,
        usage: &str,
    ) -> Result<String, Stop> {
        match flag.filter(|_| !self.is_repeated) {
            Some(value) => Ok(value.trim().to_owned()),
            None if !self.is_terminal => default.ok_or_else(|| missing(usage)),
            None => Ok(Some(self.line(question)?)
                .filter(|typed| !typed.is_empty())
                .or(default)
                .unwrap_or_default()),
        }
    }

    fn line(&mut self, question: &str) -> Result<String, Stop> {
        self.has_asked = true;
        Ok(prompt::ask_line(question)?.ok_or_else(ended)?.trim().to_owned())
    }
}

fn missing(usage: &str) -> Stop {
    CommandError::usage(format_args!("standard input is not a terminal; give {usage}")).into()
}

fn ended() -> Stop {
    print_message("");
    CommandError::escaped("stopped; what was stored is kept, and this asks for the rest:")
        .advising("apelora bmc add")
        .into()
}
