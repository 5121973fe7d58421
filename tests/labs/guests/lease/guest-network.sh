#!/bin/bash
# The network of the emulated member, by the mode of its bond. member.py and frame.py have the same addresses.
set -e
modprobe --all virtio_net bonding 8021q bridge veth
[[ ! -e /sys/class/net/bond0 ]] || ip link delete bond0
mac=02:00:00:00:01:01
# A name like those that Incus gives.
port=veth0a1b2c3d

# make_bond OPTION...
make_bond() {
  ip -batch - <<END
link add bond0 address $mac type bond $*
link set eth0 master bond0
link set eth1 master bond0
link set bond0 up
link add br0 address $mac up type bridge
netns add instance
link add $port up master br0 type veth peer eth0 address 02:00:00:00:01:21 netns instance
END
}

if [[ -S /run/openvswitch/db.sock ]]; then
  # Open vSwitch is the bridge, and adds the VLAN's tag.
  make_bond mode 802.3ad lacp_rate fast miimon 100 xmit_hash_policy layer3+4
  ip link delete br0
  ovs-vsctl add-br lan -- add-port lan bond0 -- add-port lan $port tag=50 \
    -- add-port lan own tag=50 -- set interface own type=internal "mac=\"$mac\""
  ip link set own up
  own=own
elif [[ $(</etc/bond-mode) = 802.3ad ]]; then
  # The VLAN is below the bridge.
  make_bond mode 802.3ad lacp_rate fast miimon 100 xmit_hash_policy layer3+4
  ip link add link bond0 name bond0.50 up master br0 type vlan id 50
  own=br0
else
  # The VLAN is above a bridge that knows VLANs. A port counts as up only while its ARP requests are answered.
  make_bond mode active-backup arp_interval 1000 arp_ip_target 198.18.1.254 arp_validate active
  ip link set br0 type bridge vlan_filtering 1
  ip link set bond0 master br0
  bridge -batch - <<END
vlan add dev bond0 vid 50
vlan add dev br0 vid 50 self
vlan add dev $port vid 50 pvid untagged
vlan del dev $port vid 1
END
  ip link add link br0 name br0.50 up type vlan id 50
  own=br0.50
fi
ip -batch - <<END
address add 198.18.1.1/24 dev $own
address add fd00:18::1/64 dev $own nodad
END
ip -netns instance -batch - <<END
link set eth0 up
address add 198.18.1.21/24 dev eth0
address add fd00:18::21/64 dev eth0 nodad
END
