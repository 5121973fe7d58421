"""Creates Ceph on members, with Debian's units."""

import uuid
from collections.abc import Sequence

from .. import network
from ..host import in_parallel
from .member import Member, ipv4

POOL = "shared"
BLOCK = 4096


def create(hosts: Sequence[Member], images: Sequence[str]) -> None:
    """Each host gets a monitor, and an OSD with a copy of all data. The timeouts are Ceph's own."""
    monitors = {host.name: f"[v2:{ipv4(host.name)}:3300,v1:{ipv4(host.name)}:6789]" for host in hosts}
    settings = {
        "fsid": uuid.uuid4(),
        "mon_host": ",".join(monitors.values()),
        "public_network": f"{network.NETWORKS['cluster']}.0/24",
        **{f"auth_{party}_required": "none" for party in ("cluster", "service", "client")},
        "osd_pool_default_size": len(hosts),
        "bluestore_block_size": 2 << 30,
        "osd_mclock_skip_benchmark": "true",
        "rbd_cache": "false",
        # These only cost processor time.
        "bluestore_cache_trim_interval": 1,
        "ms_async_op_threads": 1,
        "osd_op_num_shards": 1,
        **{f"debug_{part}": "0/0" for part in ("auth", "bluefs", "bluestore", "monc", "paxos", "rbd", "rocksdb")},
        **{f"debug_{part}": "1/1" for part in ("mon", "osd")},
    }
    configuration = "".join(f"{name} = {value}\n" for name, value in settings.items())
    monitor_map = " ".join(f"--addv {name} '{addresses}'" for name, addresses in monitors.items())

    def start_monitor(host: Member) -> None:
        host.shell(f"""
            echo '[global]\n{configuration}' >/etc/ceph/ceph.conf
            monmaptool --create --fsid {settings["fsid"]} {monitor_map} /run/monmap
            ceph-mon -i {host.name} --mkfs --monmap /run/monmap
            chown -R ceph:ceph /var/lib/ceph /var/log/ceph
            systemctl enable --now ceph-mon@{host.name}
        """)

    def start_osd(host: Member) -> None:
        disk = uuid.uuid4()
        host.shell(f"""
            number=$(ceph osd create {disk})
            mkdir "/var/lib/ceph/osd/ceph-$number"
            ceph-osd -i "$number" --mkfs --osd-uuid {disk}
            chown -R ceph:ceph /var/lib/ceph/osd /var/log/ceph
            systemctl enable --now "ceph-osd@$number"
        """)

    in_parallel(start_monitor, hosts)
    in_parallel(start_osd, hosts)
    # Incus asks for no other feature, so nothing keeps a second client from writing.
    creations = (f"rbd create {POOL}/{name} --size 32M --image-feature layering" for name in images)
    hosts[0].shell("\n".join([f"ceph osd pool create {POOL} 8", *creations]))


def with_image(host: Member, image: str, statements: str) -> str:
    opening = f'c = rados.Rados(conffile=""); c.connect(); disk = rbd.Image(c.open_ioctx("{POOL}"), "{image}")'
    return host.shell(f"python3 -c 'import rados, rbd; {opening}; {statements}; disk.close()'")


def write(host: Member, image: str, block: int, text: str) -> None:
    with_image(host, image, f'disk.write(b"{text}".ljust({BLOCK}), {block * BLOCK}); disk.flush()')


def read(host: Member, image: str, blocks: int) -> list[str]:
    """The texts in the first blocks."""
    data = with_image(host, image, f"print(disk.read(0, {blocks * BLOCK}).hex())")
    text = bytes.fromhex(data).decode()
    return [text[start : start + BLOCK].strip(" \0") for start in range(0, len(text), BLOCK)]
