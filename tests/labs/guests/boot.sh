#!/bin/bash
# Process 1 of a guest. The kernel passes on `member` (1, 2 or 3) from its command line.
export PATH=/usr/sbin:/usr/bin:/usr/libexec/incus HOME=/root
: "${member:?}"

mount_new() { mkdir -p "$2" && mount -t "$1" "$1" "$2"; }
mount_new proc /proc
mount_new sysfs /sys
mount_new cgroup2 /sys/fs/cgroup
mount_new devpts /dev/pts
mount_new tmpfs /dev/shm
mount_new tmpfs /run
ln -s /proc/self/fd /dev/fd
mkdir -p /run/lock/lvm /run/lvm /run/sanlock /run/wdmd /var/lib/incus
modprobe --all dm_mod i6300esb virtio_console virtio_net virtio_rng
# Only a guest with an emulated AMD processor can run virtual machines.
! grep -qw svm /proc/cpuinfo || modprobe --all kvm_amd vhost_vsock
busybox hostname "m$member"

cat >/etc/lvm/lvm.conf <<END
global/use_lvmlockd = 1
local/host_id = $member
devices/use_devicesfile = 0
# There is no udev.
devices/obtain_device_list_from_udev = 0
activation/udev_rules = 0
activation/udev_sync = 0
activation/monitoring = 0
END
wdmd
sanlock daemon -w 1
lvmlockd --gl-type sanlock

# network.py has the same addresses.
control=198.18.2.$member
ip address add "198.18.1.$member/24" dev eth0
ip address add "$control/24" dev eth1
for link in lo eth0 eth1; do ip link set "$link" up; done

# The workload reports to this port. Keeping it open keeps its settings.
exec 3<>/dev/hvc0
stty raw -echo <&3
chmod 666 /dev/hvc0

serve() { socat -t 600 "TCP-LISTEN:$1,bind=$control,reuseaddr,fork,backlog=64,nodelay" "$2" 2>/dev/null & }
serve 7001 EXEC:bash,nofork
serve 7002 UNIX-CONNECT:/var/lib/incus/unix.socket
serve 7003 UNIX-CONNECT:/run/sanlock/sanlock.sock

# Without udev, the first attempt only creates the device of the lock volume.
vgchange --lockstart || vgchange --lockstart
# Fewer garbage collections leave processor time for other guests.
GOGC=400 incusd &
echo $! >/run/incusd.pid

# Waiting also reaps the orphans.
while true; do sleep infinity; done
