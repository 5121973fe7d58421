//! Reads how Open vSwitch is set up, from its database (RFC 7047; the columns are in ovs-vswitchd.conf.db(5)).
//!
//! The kernel's datapath sends through the host's devices, so the valve sees its frames. The other datapaths do not.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::netlink::Link;

pub const SOCKET: &str = "/run/openvswitch/db.sock";
/// The kind of the kernel's datapath, and of each bridge's internal ports.
pub const KIND: &str = "openvswitch";
/// The devices of the two datapaths themselves.
const KERNEL_DATAPATH: &str = "ovs-system";
const USER_DATAPATH: &str = "ovs-netdev";
const PATIENCE: Duration = Duration::from_secs(2);
const MAX_ANSWER: u64 = 16 << 20;
/// The types of interfaces that the valve was tested with.
const TESTED: [&str; 5] = ["", "system", "internal", "patch", "geneve"];

/// Whether the host has a datapath. Its devices are down while it forwards.
pub fn is_in_use(links: &[Link]) -> bool {
    links.iter().any(|link| link.kind == KIND || link.name == USER_DATAPATH)
}

/// The rows that matter.
#[derive(Debug, Default)]
pub struct Switch {
    settings: Vec<Settings>,
    bridges: Vec<Bridge>,
    ports: BTreeMap<Uuid, Port>,
    interfaces: BTreeMap<Uuid, Interface>,
}

#[derive(Debug, Deserialize)]
struct Rows<T> {
    rows: Vec<T>,
}

#[derive(Debug, Deserialize)]
struct Settings {
    other_config: Map,
    dpdk_initialized: bool,
}

#[derive(Debug, Deserialize)]
struct Bridge {
    name: String,
    datapath_type: String,
    ports: Uuids,
    controller: Uuids,
    stp_enable: bool,
    rstp_enable: bool,
}

#[derive(Debug, Deserialize)]
struct Port {
    #[serde(rename = "_uuid")]
    id: Uuid,
    name: String,
    interfaces: Uuids,
    vlan_mode: Value,
    external_ids: Map,
}

#[derive(Debug, Deserialize)]
struct Interface {
    #[serde(rename = "_uuid")]
    id: Uuid,
    name: String,
    #[serde(rename = "type")]
    kind: String,
}

/// The word `uuid`, and the value.
type Uuid = (String, String);

/// A set of one element is written as that element.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Uuids {
    One(Uuid),
    Set((String, Vec<Uuid>)),
}

impl Uuids {
    fn all(&self) -> &[Uuid] {
        match self {
            Self::One(id) => std::slice::from_ref(id),
            Self::Set((_, ids)) => ids,
        }
    }
}

/// The word `map`, and the pairs.
type Map = (String, Vec<(String, String)>);

fn get<'a>((_, pairs): &'a Map, key: &str) -> Option<&'a str> {
    pairs.iter().find(|(other, _)| other == key).map(|(_, value)| value.as_str())
}

#[derive(Deserialize)]
struct Answer {
    result: (Rows<Settings>, Rows<Bridge>, Rows<Port>, Rows<Interface>),
}

impl Switch {
    pub fn read() -> io::Result<Self> {
        let select = |table: &str, columns: &[&str]| json!({"op": "select", "table": table, "where": [], "columns": columns});
        let request = json!({"id": 0, "method": "transact", "params": [
            "Open_vSwitch",
            select("Open_vSwitch", &["other_config", "dpdk_initialized"]),
            select("Bridge", &["name", "datapath_type", "ports", "controller", "stp_enable", "rstp_enable"]),
            select("Port", &["_uuid", "name", "interfaces", "vlan_mode", "external_ids"]),
            select("Interface", &["_uuid", "name", "type"]),
        ]});
        // The timeouts come first, because a server that hangs makes `connect` wait once its backlog is full.
        let socket =
            rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        for direction in [Timeout::Send, Timeout::Recv] {
            set_socket_timeout(&socket, direction, Some(PATIENCE))?;
        }
        rustix::net::connect(&socket, &SocketAddrUnix::new(SOCKET)?)?;
        let mut stream = UnixStream::from(socket);
        stream.write_all(request.to_string().as_bytes())?;
        Self::parse(BufReader::new(stream.take(MAX_ANSWER)))
    }

    /// Reads no further than the answer's end, because the server keeps the connection open.
    fn parse(answer: impl io::Read) -> io::Result<Self> {
        let (settings, bridges, ports, interfaces) =
            Answer::deserialize(&mut serde_json::Deserializer::from_reader(answer))?.result;
        Ok(Self {
            settings: settings.rows,
            bridges: bridges.rows,
            ports: ports.rows.into_iter().map(|it| (it.id.clone(), it)).collect(),
            interfaces: interfaces.rows.into_iter().map(|it| (it.id.clone(), it)).collect(),
        })
    }

    pub fn offloads(&self) -> bool {
        self.is_set("hw-offload")
    }

    fn is_set(&self, key: &str) -> bool {
        let mut values = self.settings.iter().filter_map(|it| get(&it.other_config, key));
        values.any(|value| !value.eq_ignore_ascii_case("false"))
    }

    /// The first setting but offload that bypasses the valve or was not tested with it, as a hindrance.
    pub fn untested(&self) -> Option<String> {
        let bypass = if self.is_set("dpdk-init") || self.settings.iter().any(|it| it.dpdk_initialized) {
            Some("uses DPDK".to_owned())
        } else {
            let bridge = self.bridges.iter().find(|it| !matches!(it.datapath_type.as_str(), "" | "system"));
            bridge.map(|bridge| format!("runs the bridge {} in user space", bridge.name))
        };
        if let Some(what) = bypass {
            return Some(format!(
                "its Open vSwitch {what}, which may bypass the valve; disable that and restart Open vSwitch, or use a BMC"
            ));
        }
        let odd_port = self.ports.values().find_map(|port| match port.interfaces.all() {
            [_, _, ..] => Some(format!("the bond {}", port.name)),
            _ => (port.vlan_mode == "dot1q-tunnel").then(|| format!("a VLAN within a VLAN at {}", port.name)),
        });
        let what = odd_port.or_else(|| {
            let interface = self.interfaces.values().find(|it| !TESTED.contains(&it.kind.as_str()))?;
            Some(format!("the interface {} of the type {}", interface.name, interface.kind))
        })?;
        Some(format!(
            "its Open vSwitch has {what}, which the valve was not tested with; do without it, or use a BMC"
        ))
    }

    /// A datapath that this database does not describe, as a hindrance. Call this after [`Self::untested`].
    ///
    /// One known bridge is enough, because the kernel's bridges follow the database's with a delay.
    pub fn unknown_datapath(&self, links: &[Link]) -> Option<String> {
        if links.iter().any(|link| link.name == USER_DATAPATH) {
            return Some(format!(
                "it has {USER_DATAPATH}, the device of an Open vSwitch in user space; remove that and reboot, or use a BMC"
            ));
        }
        let mut ports =
            links.iter().filter(|link| link.kind == KIND && link.name != KERNEL_DATAPATH).peekable();
        let name = &ports.peek().copied()?.name;
        let is_known = ports.any(|link| self.interfaces.values().any(|it| it.name == link.name));
        (!is_known).then(|| {
            format!("the Open vSwitch at {SOCKET} does not know {name}; link that path to the one in use")
        })
    }

    /// The host's devices through which the internal port `name` sends.
    ///
    /// The error names a part of its bridge that may stop working behind a closed valve.
    pub fn devices_under(&self, name: &str) -> Result<Vec<&str>, String> {
        let bridge = self
            .bridges
            .iter()
            .find(|bridge| self.interfaces_of(bridge).any(|(_, it)| it.name == name))
            .ok_or_else(|| format!("{name}, a port that Open vSwitch does not list"))?;
        if !bridge.controller.all().is_empty() {
            return Err(format!("the controller of {}", bridge.name));
        }
        if bridge.stp_enable || bridge.rstp_enable {
            return Err(format!("the spanning tree of {}", bridge.name));
        }
        let mut devices = Vec::new();
        for (port, interface) in self.interfaces_of(bridge) {
            match interface.kind.as_str() {
                "" | "system" => devices.push(interface.name.as_str()),
                "internal" => {}
                // OVN uses this bridge as its uplink. The way to the peers does not lead there.
                "patch" if get(&port.external_ids, "ovn-localnet-port").is_some() => {}
                kind => return Err(format!("the {kind} port {}", interface.name)),
            }
        }
        Ok(devices)
    }

    fn interfaces_of<'a>(&'a self, bridge: &'a Bridge) -> impl Iterator<Item = (&'a Port, &'a Interface)> {
        bridge.ports.all().iter().filter_map(|id| self.ports.get(id)).flat_map(move |port| {
            port.interfaces.all().iter().filter_map(move |id| Some((port, self.interfaces.get(id)?)))
        })
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::devices::tests::link;

    /// A member with its address and OVN's uplink on the bridge `lan`, whose card is `eth0`.
    const RECORDED: &str = include_str!("../../../tests/data/open-vswitch/member.json");

    /// The recording, with one column replaced in the row of this name.
    fn with(table: usize, name: &str, column: &str, value: Value) -> Switch {
        let mut answer: Value = serde_json::from_str(RECORDED).unwrap();
        let rows = answer["result"][table]["rows"].as_array_mut().unwrap();
        rows.iter_mut().find(|row| name.is_empty() || row["name"] == name).unwrap()[column] = value;
        Switch::parse(answer.to_string().as_bytes()).unwrap()
    }

    pub fn recorded() -> Switch {
        Switch::parse(RECORDED.as_bytes()).unwrap()
    }

    #[test]
    fn only_the_kernels_datapath_with_tested_ports_may_arm() {
        let setting = |key, value| with(0, "", "other_config", json!(["map", [[key, value]]]));
        assert_eq!((recorded().untested(), recorded().offloads()), (None, false));
        assert_eq!(["False", "TRUE"].map(|value| setting("hw-offload", value).offloads()), [false, true]);
        for (switch, words) in [
            (setting("dpdk-init", "try"), "DPDK"),
            (with(0, "", "dpdk_initialized", json!(true)), "DPDK"),
            (with(1, "br-int", "datapath_type", json!("netdev")), "br-int in user space"),
            (with(2, "eth0", "interfaces", json!(["set", [["uuid", "a"], ["uuid", "b"]]])), "the bond eth0"),
            (with(2, "eth0", "vlan_mode", json!("dot1q-tunnel")), "within a VLAN"),
            (with(3, "eth0", "type", json!("afxdp")), "eth0 of the type afxdp"),
            (with(3, "eth0", "type", json!("gre")), "of the type gre"),
        ] {
            assert!(switch.untested().unwrap().contains(words), "{words}");
        }
    }

    #[test]
    fn the_database_of_another_open_vswitch_says_nothing_about_the_datapath() {
        let links = [
            link(1, "ovs-system", KIND),
            link(2, "deleted", KIND),
            link(3, "br-int", KIND),
            link(4, "ovs-netdev", "tun"),
        ];
        assert_eq!(Switch::default().unknown_datapath(&links[..1]), None);
        assert_eq!(recorded().unknown_datapath(&links[..3]), None);
        assert!(Switch::default().unknown_datapath(&links[2..3]).unwrap().contains("does not know br-int"));
        assert!(recorded().unknown_datapath(&links).unwrap().contains("in user space"));
    }

    #[test]
    fn an_address_may_share_its_bridge_with_ovns_uplink_but_not_with_a_tunnel() {
        assert_eq!(recorded().devices_under("lan"), Ok(vec!["eth0"]));
        for (switch, port, words) in [
            (recorded(), "br-int", "the geneve port ovn-"),
            (recorded(), "other", "does not list"),
            (with(1, "lan", "controller", json!(["uuid", "a"])), "lan", "the controller"),
            (with(1, "lan", "rstp_enable", json!(true)), "lan", "the spanning tree"),
            (with(3, "eth0", "type", json!("patch")), "lan", "the patch port eth0"),
        ] {
            assert!(switch.devices_under(port).unwrap_err().contains(words), "{words}");
        }
    }

    #[test]
    fn a_refusal_or_half_an_answer_is_an_error() {
        let refusals =
            [r#"{"result":null,"error":"x"}"#, r#"{"result":[{"error":"unknown column"},null,null,null]}"#];
        for answer in refusals.into_iter().chain([&RECORDED[..200], ""]) {
            assert!(Switch::parse(answer.as_bytes()).is_err(), "{answer}");
        }
    }
}
