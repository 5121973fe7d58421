"""Creates the shared storage and its pool in Incus."""

import uuid

from . import incus, network
from .guest import Guest
from .host import in_parallel
from .setups import Setup

# The pool in Incus, and the volume group or Ceph pool behind it.
POOL = "shared"
# Comes before the real `rbd` in PATH. An unmap waits for udev too, and no setting has its default options.
RBD_WITHOUT_UDEV = """#!/bin/sh
case " $* " in *" unmap "*) set -- "$@" --options noudev ;; esac
exec /usr/bin/rbd "$@"
"""


def create(setup: Setup, guests: list[Guest]) -> None:
    if setup.storage == "ceph":
        create_ceph(guests)
    else:
        create_volume_group(guests)


def create_volume_group(guests: list[Guest]) -> None:
    guests[0].shell(f"vgcreate --shared {POOL} /dev/vdb")
    # See boot.sh for the second attempt.
    in_parallel(lambda guest: guest.shell("vgchange --lockstart || vgchange --lockstart"), guests[1:])


def create_ceph(guests: list[Guest]) -> None:
    """One monitor and one OSD on the first guest, on the control network: a member that is cut off keeps writing."""
    settings = {
        "fsid": uuid.uuid4(),
        "mon_host": network.address(guests[0].name, "control"),
        "mon_initial_members": "a",
        "public_network": f"{network.NETWORKS['control']}.0/24",
        **{f"auth_{party}_required": "none" for party in ("cluster", "service", "client")},
        "osd_objectstore": "memstore",
        "osd_pool_default_size": 1,
        "osd_crush_chooseleaf_type": 0,
        "osd_mclock_skip_benchmark": "true",
        # The clock jumps when the cluster is restored.
        "mon_osd_report_timeout": 10**9,
        "rbd_default_map_options": "noudev",
    }
    configuration = "".join(f"{name} = {value}\n" for name, value in settings.items())
    for guest in guests:
        guest.shell(f"mkdir -p /etc/ceph /run/ceph; echo '[global]\n{configuration}' >/etc/ceph/ceph.conf")
        guest.shell(f"echo '{RBD_WITHOUT_UDEV}' >/usr/sbin/rbd; chmod +x /usr/sbin/rbd; modprobe rbd")
    guests[0].shell("""
        mkdir -p /var/log/ceph /var/lib/ceph/mon/ceph-a /var/lib/ceph/osd/ceph-0
        exec </dev/null
        ceph-mon -i a --mkfs
        ceph-mon -i a &>/dev/console
        ceph osd create
        ceph-osd -i 0 --mkfs
        ceph-osd -i 0 &>/dev/console
    """)


def create_pool(setup: Setup) -> None:
    def post(query: str, config: dict[str, str]) -> None:
        pool = {"name": POOL, "driver": setup.storage, "config": config}
        incus.request(network.MEMBERS[0], "POST", f"/1.0/storage-pools{query}", pool)

    for member in network.MEMBERS:
        post(f"?target={member}", {"source": POOL})
    of_driver = {"ceph.osd.pg_num": "1"} if setup.storage == "ceph" else {}
    post("", {"volume.size": "64MiB", "volume.block.mount_options": "sync", **of_driver})
