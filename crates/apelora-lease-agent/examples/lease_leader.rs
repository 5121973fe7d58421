//! Plays the leader's part of the network lease, for labs that have no cluster. It applies none of the guards.
//!
//! `lease_leader ROSTER [--arm MEMBER | --bar MEMBER]...` gives the orders once, and prints the agents' reports as JSON.

use std::error::Error;
use std::io::{self, Write as _};
use std::net::{IpAddr, UdpSocket};
use std::time::{Duration, Instant};

use apelora_lease::wire::{LEADER, MAX_DATAGRAM, Wire};
use apelora_lease::{Message, Orders, Roster, Round, Standing};
use apelora_status::text::Describe as _;
use serde_json::{Map, json};

const USAGE: &str = "usage: lease_leader ROSTER [--arm MEMBER | --bar MEMBER]...";
const PATIENCE: Duration = Duration::from_secs(1);

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (file, options) = arguments.split_first().ok_or(USAGE)?;
    let roster = Roster::parse(&std::fs::read_to_string(file)?).map_err(|error| error.describe())?;
    let mut round = ask(&roster, &Orders::default())?;

    let (mut armed, mut bars) = (Vec::new(), Vec::new());
    for option in options.chunks(2) {
        match option {
            [name, member] if name == "--arm" && round.has(member) => armed.push(member.as_str()),
            [name, member] if name == "--bar" && round.has(member) => {
                bars.push((member.as_str(), round.newest_boot(member)));
            }
            _ => return Err(USAGE.into()),
        }
    }
    let orders = round.orders(|member| armed.contains(&member).then_some(true), &bars);
    if roster.seats().any(|(seat, _)| orders.for_seat(&roster, seat).is_some()) {
        round = ask(&roster, &orders)?;
    }

    let members = round.members().map(|(name, report)| {
        let state = json!({
            "valve": report.map(|report| report.valve),
            "hindrance": report.and_then(|report| report.hindrance.as_deref()),
            "is_protected": round.is_protected(name),
            "is_cut_off": round.standing(name) == Standing::CutOff,
        });
        (name.to_owned(), state)
    });
    Ok(writeln!(io::stdout(), "{}", json!(members.collect::<Map<_, _>>()))?)
}

fn ask(roster: &Roster, orders: &Orders) -> Result<Round, Box<dyn Error>> {
    let (wire, socket) = (Wire::new(roster, LEADER), UdpSocket::bind("[::]:0")?);
    let nonce = getrandom::u64().map_err(|error| error.to_string())?;
    for (seat, member) in roster.seats() {
        let datagram = wire.seal(seat, &Message::Check(nonce, orders.for_seat(roster, seat)));
        for address in &member.addresses {
            let address = match *address {
                IpAddr::V4(address) => address.to_ipv6_mapped(),
                IpAddr::V6(address) => address,
            };
            // A member that cannot be reached is one that does not answer.
            let _ = socket.send_to(&datagram, (address, roster.port));
        }
    }
    let (mut round, mut buffer, began) = (Round::new(roster), [0; MAX_DATAGRAM], Instant::now());
    socket.set_read_timeout(Some(PATIENCE / 10))?;
    while !round.is_complete() && began.elapsed() < PATIENCE {
        let opened = socket.recv(&mut buffer).ok().and_then(|length| wire.open(&buffer[..length]));
        if let Some((from, Message::Report(answered, report))) = opened
            && answered == nonce
        {
            round.add(from, report);
        }
    }
    Ok(round)
}
