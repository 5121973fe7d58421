#!/bin/bash
# Each member has its address, and OVN's uplink, in another of the usual ways. formation.py names the uplinks.
set -e
modprobe --all virtio_net virtio_rng kvm_amd vhost_vsock vhost_net rbd
own=lan
case $HOSTNAME in
  m1)
    # The uplink is a second card on the same switch, which must not answer for the first.
    sysctl -q net.ipv4.conf.all.arp_ignore=1 net.ipv6.conf.eth1.disable_ipv6=1
    own=eth0
    ;;
  m2)
    ip link add lan address "$(</sys/class/net/eth0/address)" type bridge
    ip link set eth0 master lan
    ;;
  m3) ovs-vsctl --may-exist add-br lan -- --may-exist add-port lan eth0 ;;
esac
ip -batch - <<END
link set eth0 up
link set $own up
address add 198.18.1.${HOSTNAME#m}/24 dev $own
END
