//! The addresses of this host.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use apelora_client::api_address;
use apelora_http::Endpoint;

use super::programs::{answer, command};

/// The address from which this host reaches `peer`. Nothing is sent.
pub fn address_towards(peer: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).and_then(|()| socket.local_addr()).ok().map(|address| address.ip())
}

pub fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// Whether the URL of a server names this host.
pub fn is_own_url(url: &str) -> bool {
    match api_address("endpoint", url, true).map(|address| address.endpoint) {
        Ok(Endpoint::Http(at) | Endpoint::Https(at)) => {
            at.host() == "localhost" || at.host().parse().is_ok_and(is_own)
        }
        _ => false,
    }
}

/// All addresses but those of the loopback and the link.
pub fn addresses() -> Vec<IpAddr> {
    let listed = answer(&mut command(&["hostname", "--all-ip-addresses"]));
    listed.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}

/// This host's fully qualified name, or nothing if the resolver has none.
pub(crate) fn full_name() -> String {
    answer(&mut command(&["hostname", "--fqdn"])).trim().to_owned()
}
