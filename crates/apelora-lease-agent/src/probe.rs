//! The probe: shows on this kernel and network that the valve's rules do what they must.
//!
//! The rules are limited to test ports. Each of the two tables, with each of the two limits alone, must let a ping
//! reach a peer before the limit and none after it. The agent's own datagrams must pass both tables when closed.

use std::thread;
use std::time::Duration;

use apelora_lease::{Message, Roster, Seat};

use crate::clock::{self, Moment};
use crate::devices::Network;
use crate::nft::Nft;
use crate::rules::{self, Family, Limits, Ports, Rules, Table, Users};
use crate::sockets::{self, Sockets};
use crate::{Result, process};

pub const UNFINISHED: &str = "its probe has not finished";
const OPEN_FOR: Duration = Duration::from_secs(3);
const PING_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the probe. The error is a hindrance.
pub fn run(roster: &Roster, seat: Seat) -> Result<()> {
    let bind =
        || Sockets::bind(roster, seat, 0).map_err(|error| failed(&format!("it has no test port: {error}")));
    let agent = bind()?;
    let unanswered = || {
        let port = roster.port;
        format!(
            "{UNFINISHED}, because no other member answers; let UDP port {port} through between the members"
        )
    };
    if !answered(&[&agent], Duration::from_secs(1))?[0] {
        return Err(unanswered());
    }
    let tested = [bind()?, bind()?, bind()?, bind()?];
    let cases =
        [(Family::Inet, true), (Family::Inet, false), (Family::Netdev, true), (Family::Netdev, false)];

    let mut nft = Nft::start().map_err(|why| failed(&why))?;
    let (network, mark) =
        (Network::read(&Vec::from_iter(sockets::addresses(roster, seat)))?, rules::secret()?);
    let ports = Ports { agent: agent.port(), open: Vec::new() };
    let rules = Rules { network, users: Users::default(), ports, mark, only_port: None };
    let mut install = |family, sockets: &Sockets| {
        let (name, only_port) = (format!("apelora_probe_{}", sockets.port()), Some(sockets.port()));
        let table = Table { family, name: &name };
        nft.run(&Rules { only_port, ..rules.clone() }.creation(table, true))?;
        nft.read_back(table, &rules).map(|()| name.clone())
    };
    let mut names = Vec::new();
    for ((family, _), sockets) in cases.into_iter().zip(&tested) {
        names.push(install(family, sockets).map_err(|why| failed(&why))?);
    }
    Family::BOTH
        .into_iter()
        .try_for_each(|family| install(family, &agent).map(drop))
        .map_err(|why| failed(&why))?;

    let at = Moment::read();
    let renewals = cases.into_iter().zip(&names).map(|((family, is_by_wall), name)| {
        let (near, far) = (OPEN_FOR, Duration::from_secs(3600));
        let (wall, timer) = if is_by_wall { (near, far) } else { (far, near) };
        Table { family, name }.renewal(Some(Limits { wall: (at.wall + wall).as_secs(), timer }))
    });
    nft.run(&renewals.collect::<String>()).map_err(|why| failed(&why))?;
    let closed_at = clock::now() + OPEN_FOR + Duration::from_millis(100);
    if answered(&tested.each_ref(), OPEN_FOR)?.contains(&false) {
        return Err(format!(
            "{UNFINISHED}, because a test datagram was lost; look for losses on its network"
        ));
    }
    thread::sleep(closed_at.saturating_sub(clock::now()));

    // The agent's ping goes last, so that its answer shows that the others would have had theirs.
    let passed = answered(&tested.iter().chain([&agent]).collect::<Vec<_>>(), Duration::from_secs(1))?;
    if let Some(((family, is_by_wall), _)) =
        cases.into_iter().zip(&passed).find(|(_, has_passed)| **has_passed)
    {
        let limit = if is_by_wall { "deadline" } else { "timer" };
        return Err(failed(&format!("a datagram passed the {} table after its {limit}", family.name())));
    }
    if passed[tested.len()] {
        Ok(())
    } else {
        Err("the agent's datagrams did not pass the closed valve of its probe; remove firewall rules that change \
             packet marks"
            .to_owned())
    }
}

fn failed(why: &str) -> String {
    format!("its probe has failed ({why}); it needs Linux 5.16, nftables 1.0.6 and CAP_NET_ADMIN")
}

/// Pings all peers from each of `senders`, until each has an answer or `limit` has passed. Returns which have one.
fn answered(senders: &[&Sockets], limit: Duration) -> Result<Vec<bool>> {
    let (nonce, end) = (u64::from(rules::secret()?), clock::now() + limit);
    let (mut answered, mut ping_at) = (vec![false; senders.len()], clock::now());
    while answered.contains(&false) && clock::now() < end {
        if clock::now() >= ping_at {
            ping_at = clock::now() + PING_INTERVAL;
            for sender in senders {
                for (peer, _) in sender.roster.seats().filter(|(peer, _)| *peer != sender.seat) {
                    sender.send(peer, &Message::Ping(nonce));
                }
            }
        }
        process::wait_for(senders.iter().flat_map(|it| it.sources()), ping_at.saturating_sub(clock::now()));
        for (sender, is_answered) in senders.iter().zip(&mut answered) {
            *is_answered |= sender.receive().iter().any(|it| it.message == Message::Pong(nonce));
        }
    }
    Ok(answered)
}
