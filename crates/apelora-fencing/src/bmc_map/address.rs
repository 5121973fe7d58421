//! Addresses of BMCs, normalized so that different spellings compare equal.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use super::Provider;

/// The host and port of a BMC.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    host: Host,
    port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Host {
    Ip(IpAddr),
    /// A host name in lower case, without a trailing dot.
    Name(String),
}

/// Why a string is not a valid address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressError {
    /// The text is empty.
    Empty,
    /// The text contains more than host and port: a scheme, user, path or zone.
    ExtraParts,
    /// The text is a URL of another protocol.
    Scheme,
    /// A part of an IPv4 address begins with 0, which some programs read as an octal number.
    LeadingZeros,
    /// The port is invalid.
    Port,
    /// The host is neither a name nor an IP address.
    Host,
    /// The IP address is unspecified, broadcast or multicast.
    NotUnicast,
}

impl Address {
    /// Parses an address as people copy it: also between spaces, and as the URL of the provider's service.
    ///
    /// # Errors
    /// Fails as [`Self::parse`] does, and for a URL with another scheme or a longer path.
    pub fn from_any_spelling(text: &str, provider: Provider) -> Result<Self, AddressError> {
        let text = text.trim().to_ascii_lowercase();
        let (rest, port) = match (text.split_once("://"), provider) {
            (None, _) => (&*text, provider.usual_port()),
            (Some(("ipmi", rest)), Provider::Ipmi) => (rest, provider.usual_port()),
            (Some(("https", rest)), Provider::Redfish | Provider::Maas) => {
                (rest, Provider::Redfish.usual_port())
            }
            _ => return Err(AddressError::Scheme),
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        match (path.trim_end_matches('/'), provider) {
            ("", _) | ("redfish" | "redfish/v1", Provider::Redfish) | ("maas", Provider::Maas) => {
                Self::parse(authority, port)
            }
            _ => Err(AddressError::ExtraParts),
        }
    }

    /// The address as people write it: without the port, if that is the provider's usual one.
    pub fn short(&self, provider: Provider) -> String {
        if self.port == provider.usual_port() { self.host() } else { self.to_string() }
    }

    /// Parses an address.
    ///
    /// Accepted forms are `host`, `host:port`, `192.0.2.1:port`, `[fd00::1]`, `[fd00::1]:port` and a bare
    /// IPv6 address.
    ///
    /// # Errors
    /// Fails if `text` is not a valid address in one of these forms.
    pub fn parse(text: &str, default_port: u16) -> Result<Self, AddressError> {
        if text.is_empty() {
            return Err(AddressError::Empty);
        }
        if text.contains(['/', '@', '?', '#', '%', '\\']) || text.contains(char::is_whitespace) {
            return Err(AddressError::ExtraParts);
        }
        let (host, port) = if let Ok(bare) = text.parse::<Ipv6Addr>() {
            (Host::Ip(bare.to_canonical()), None)
        } else if let Some(rest) = text.strip_prefix('[') {
            let (inner, after) = rest.split_once(']').ok_or(AddressError::Host)?;
            let ip: Ipv6Addr = inner.parse().map_err(|_| AddressError::Host)?;
            let port = match after {
                "" => None,
                _ => Some(after.strip_prefix(':').ok_or(AddressError::Host)?),
            };
            (Host::Ip(ip.to_canonical()), port)
        } else {
            match text.split_once(':') {
                Some((host, port)) => (parse_name_or_ipv4(host)?, Some(port)),
                None => (parse_name_or_ipv4(text)?, None),
            }
        };
        let port = match port {
            None => default_port,
            Some(digits) if digits.bytes().all(|b| b.is_ascii_digit()) && !digits.starts_with('0') => {
                digits.parse().map_err(|_| AddressError::Port)?
            }
            Some(_) => return Err(AddressError::Port),
        };
        if let Host::Ip(ip) = host
            && (ip.is_unspecified() || ip.is_multicast() || ip == IpAddr::from([255; 4]))
        {
            return Err(AddressError::NotUnicast);
        }
        Ok(Self { host, port })
    }

    /// The host name, or the IP address without brackets.
    pub fn host(&self) -> String {
        match &self.host {
            Host::Ip(ip) => ip.to_string(),
            Host::Name(name) => name.clone(),
        }
    }

    /// The port.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Whether both addresses have the same host. The ports may differ.
    pub(crate) fn same_host(&self, other: &Self) -> bool {
        self.host == other.host
    }
}

fn parse_name_or_ipv4(text: &str) -> Result<Host, AddressError> {
    if let Ok(ip) = text.parse::<std::net::Ipv4Addr>() {
        return Ok(Host::Ip(ip.into()));
    }
    let numbers: Vec<_> = text.split('.').collect();
    if numbers.len() == 4 && numbers.iter().all(|n| !n.starts_with('+') && n.parse::<u8>().is_ok()) {
        return Err(AddressError::LeadingZeros);
    }
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_label = |l: &str| {
        (1..=63).contains(&l.len())
            && l.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
            && !l.starts_with('-')
            && !l.ends_with('-')
    };
    // Digits and dots that are not an IPv4 address (`10.0.0.256`, `10.1`) are a mistake. Some resolvers would
    // turn them into an unintended address.
    let numeric = name.rsplit('.').next().is_some_and(|l| l.bytes().all(|b| b.is_ascii_digit()));
    if name.len() > 253 || numeric || !name.split('.').all(is_label) {
        return Err(AddressError::Host);
    }
    Ok(Host::Name(name))
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            Host::Ip(IpAddr::V6(ip)) => write!(f, "[{ip}]:{}", self.port),
            Host::Ip(IpAddr::V4(ip)) => write!(f, "{ip}:{}", self.port),
            Host::Name(name) => write!(f, "{name}:{}", self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_machine_has_one_spelling() {
        for (a, b) in [
            ("BMC-1.Example.", "bmc-1.example:443"),
            ("10.0.0.11", "10.0.0.11:443"),
            ("fd00::1", "[FD00:0:0::1]:443"),
            ("::ffff:10.0.0.11", "10.0.0.11"),
        ] {
            assert_eq!(Address::parse(a, 443), Address::parse(b, 443), "{a} {b}");
        }
        assert_eq!(Address::parse("[fd00::1]:444", 443).map(|a| a.to_string()), Ok("[fd00::1]:444".into()));
    }

    #[test]
    fn a_url_of_the_service_is_its_address() {
        use AddressError::{ExtraParts, Scheme};
        use Provider::{Ipmi, Maas, Redfish};
        for (text, provider, expected) in [
            (" 10.0.0.11:8443\u{a0}", Redfish, Ok("10.0.0.11:8443")),
            ("10.0.0.11/", Redfish, Ok("10.0.0.11:443")),
            ("HTTPS://[fd00::1]/redfish/v1/", Redfish, Ok("[fd00::1]:443")),
            ("ipmi://bmc", Ipmi, Ok("bmc:623")),
            ("maas", Maas, Ok("maas:5443")),
            ("https://maas/MAAS/", Maas, Ok("maas:443")),
            ("http://bmc", Redfish, Err(Scheme)),
            ("https://bmc", Ipmi, Err(Scheme)),
            ("https://root:calvin@bmc/", Redfish, Err(ExtraParts)),
            ("https://bmc/redfish/v1/Systems/2", Redfish, Err(ExtraParts)),
            ("10.0.0.0/24", Ipmi, Err(ExtraParts)),
        ] {
            let address = Address::from_any_spelling(text, provider).map(|address| address.to_string());
            assert_eq!(address, expected.map(str::to_owned), "{text}");
        }
    }

    #[test]
    fn anything_else_is_refused() {
        for (text, error) in [
            ("", AddressError::Empty),
            ("https://bmc", AddressError::ExtraParts),
            ("user@bmc", AddressError::ExtraParts),
            ("bmc/redfish", AddressError::ExtraParts),
            ("fe80::1%eth0", AddressError::ExtraParts),
            ("bmc 1", AddressError::ExtraParts),
            ("bmc:0", AddressError::Port),
            ("bmc:070", AddressError::Port),
            ("bmc:65536", AddressError::Port),
            ("bmc:", AddressError::Port),
            ("10.0.0.256", AddressError::Host),
            ("10.1", AddressError::Host),
            ("010.000.000.011:443", AddressError::LeadingZeros),
            ("[fd00::1", AddressError::Host),
            ("[fd00::1]443", AddressError::Host),
            ("-bmc", AddressError::Host),
            ("bmc..example", AddressError::Host),
            ("0.0.0.0", AddressError::NotUnicast),
            ("[::]:443", AddressError::NotUnicast),
            ("224.0.0.1", AddressError::NotUnicast),
        ] {
            assert_eq!(Address::parse(text, 443), Err(error), "{text}");
        }
    }
}
