//! Text for the lease protocol: the valve, an invalid roster, and a refused change of the roster.

use apelora_lease::change::Cause;
use apelora_lease::roster::{MAX_MEMBERS, MIN_MEMBERS, RosterError};
use apelora_lease::{OwnHindrance, Valve};

use super::Describe;

/// Names the states of a valve.
pub trait ValveText {
    /// The state in words.
    fn text(self) -> &'static str;
}

impl ValveText for Valve {
    fn text(self) -> &'static str {
        match self {
            Self::Released => "released",
            Self::Open => "armed, open",
            Self::Releasing => "being released",
            Self::Closed => "CLOSED",
            Self::Barred => "CLOSED, barred",
            Self::HoldsIncus => "holding Incus back",
            Self::OpenedByHand => "opened manually",
            Self::NotEnrolled => "not enrolled",
        }
    }
}

/// The hindrance with its remedy, as an agent reports it.
pub const fn hindrance_text(hindrance: OwnHindrance) -> &'static str {
    match hindrance {
        OwnHindrance::DiskBroken => {
            "its agent cannot write to its disk; free some space there, or repair the disk"
        }
        OwnHindrance::BootBarred => "a peer has barred its current boot; reboot it",
    }
}

impl Describe for RosterError {
    fn describe(&self) -> String {
        match self {
            Self::Syntax(line, column) => format!("it is not a roster (line {line}, column {column})"),
            Self::Size(size) => {
                format!("the network lease needs {MIN_MEMBERS} to {MAX_MEMBERS} members, not {size}")
            }
            Self::NoAddress(name) => format!("{name:?} has no address"),
            Self::Repeated(text) => format!("{text:?} occurs twice"),
            Self::Port => "0 is not a port".to_owned(),
        }
    }
}

/// The cause and its remedy, without a final period.
impl Describe for Cause {
    fn describe(&self) -> String {
        match self {
            Self::Recovery(text) => text.clone(),
            Self::Unreachable(name, port) => unreachable_agent(name, *port),
            Self::ReleaseUnconfirmed(name, port) => format!(
                "{}. Only its own agent can confirm its release, so install the package again if it was removed. If \
                 it has failed, wait until it is fenced, or use `apelora member confirm-off {name}`",
                unreachable_agent(name, *port)
            ),
            Self::RosterOutdated(name) => format!(
                "{name} lacks the newest roster: see `apelora host list`, and start `apelora-agent` there. If it is gone \
                 for good, take it out with `incus cluster remove`"
            ),
            Self::Barred(name) => format!("{name} is barred. Reboot it with `reboot -f -n`"),
            Self::BarredAndUnreachable(name) => format!(
                "{name} is barred. If it has failed, wait until it is fenced, or use `apelora member confirm-off \
                 {name}`. If it was reinstalled, let it join with `apelora host add {name}`. Otherwise reboot it, or \
                 take it out with `incus cluster remove`"
            ),
            Self::NotReleased(name, valve) => format!(
                "{name} is not released, and its valve is: {}. It can release once it hears the others and its disk \
                 works; see `journalctl -u apelora-lease` there. Otherwise reboot it with `reboot -f -n`",
                valve.text()
            ),
            Self::PeersUnheard(name, peers, port) => {
                format!("{name} does not hear {}: open the UDP port {port} between them", peers.join(", "))
            }
            Self::WrongValve(name, valve) => {
                format!("{name} cannot take part, because its valve is: {}. Reboot it", valve.text())
            }
            Self::Hindered(name, hindrance) => format!("{name} cannot arm: {hindrance}"),
            Self::AddressMayBeTaken => {
                "a member also does not answer if --member-address has given its address to another"
                    .to_owned()
            }
        }
    }
}

fn unreachable_agent(name: &str, port: u16) -> String {
    format!(
        "{name} does not answer on the UDP port {port}: open that port between all hosts, and see `systemctl status \
         apelora-lease` there"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_change_names_the_member_and_the_remedy() {
        let s3 = || "s3".to_owned();
        for (cause, beginning, remedy) in [
            (Cause::Unreachable(s3(), 1), "s3 does not answer on the UDP port 1", "open that port"),
            (Cause::ReleaseUnconfirmed(s3(), 1), "s3 does not answer", "`apelora member confirm-off s3`"),
            (Cause::RosterOutdated(s3()), "s3 lacks the newest roster", "`apelora host list`"),
            (Cause::Barred(s3()), "s3 is barred", "Reboot it"),
            (Cause::BarredAndUnreachable(s3()), "s3 is barred", "confirm-off s3"),
            (Cause::BarredAndUnreachable(s3()), "s3 is barred", "host add s3"),
            (Cause::NotReleased(s3(), Valve::Open), "s3 is not released", "reboot it"),
            (Cause::PeersUnheard(s3(), vec!["s1".into()], 1), "s3 does not hear s1", "open the UDP port 1"),
            (Cause::WrongValve(s3(), Valve::NotEnrolled), "s3 cannot take part", "Reboot it"),
            (Cause::Hindered(s3(), "nft is missing".into()), "s3 cannot arm", ": nft is missing"),
            (Cause::AddressMayBeTaken, "a member", "--member-address"),
        ] {
            let text = cause.describe();
            assert!(text.starts_with(beginning) && text.contains(remedy), "{text}");
        }
    }

    #[test]
    fn own_hindrances_name_their_cause() {
        assert!(hindrance_text(OwnHindrance::DiskBroken).contains("cannot write to its disk"));
        assert_eq!(hindrance_text(OwnHindrance::BootBarred), "a peer has barred its current boot; reboot it");
    }

    #[test]
    fn an_invalid_roster_names_its_defect() {
        for (error, text) in [
            (RosterError::Size(2), "the network lease needs 3 to 50 members, not 2"),
            (RosterError::NoAddress("m1".into()), "\"m1\" has no address"),
            (RosterError::Repeated("m0".into()), "\"m0\" occurs twice"),
            (RosterError::Port, "0 is not a port"),
            (RosterError::Syntax(1, 0), "it is not a roster (line 1, column 0)"),
        ] {
            assert_eq!(error.describe(), text);
        }
    }
}
