"""Turns three freshly booted guests into an Incus cluster on clustered LVM, with one container."""

import base64
import functools
import io
import json
import pathlib
import ssl
import tarfile

from . import incus
from .guest import Guest
from .host import SOURCES, in_parallel, run, say, wait_until
from .network import MEMBERS

VOLUME_GROUP = "shared"
CONTAINER = "counter"
FIRST, CONTAINER_HOST = MEMBERS[0], MEMBERS[-1]


def form(guests: list[Guest], image: pathlib.Path, folder: pathlib.Path) -> None:
    """Leaves `cluster.crt`, and the trusted `client.crt` with `client.key`, in the folder."""
    create_client_certificate(folder)
    for guest in guests:
        wait_until(functools.partial(incus.is_ready, guest.name), f"Incus starts on {guest.name}", 900)
        guest.set_clock()
    say("the guests have booted")
    # sanlock mostly waits, so the two overlap well.
    in_parallel(lambda step: step(), [lambda: create_volume_group(guests), lambda: create_cluster(folder)])
    say("the cluster and its volume group exist")
    wait_until(incus.all_online, "all members are Online")
    create_pool()
    launch_container(image)
    say("the container runs")


def create_client_certificate(folder: pathlib.Path) -> None:
    key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:secp384r1", "-noenc", "-keyout", folder / "client.key")
    run("openssl", "req", "-x509", "-subj", "/CN=apelora", "-days", 3650, *key, "-out", folder / "client.crt")


def create_volume_group(guests: list[Guest]) -> None:
    guests[0].shell(f"vgcreate --shared {VOLUME_GROUP} /dev/vdb")
    # See boot.sh for the second attempt.
    in_parallel(lambda guest: guest.shell("vgchange --lockstart || vgchange --lockstart"), guests[1:])


def create_cluster(folder: pathlib.Path) -> None:
    incus.request(FIRST, "PATCH", "/1.0", {"config": {"core.https_address": incus.https_address(FIRST)}})
    incus.request(FIRST, "PUT", "/1.0/cluster", {"enabled": True, "server_name": FIRST})
    wait_until(lambda: incus.statuses(FIRST) == {FIRST: "Online"}, f"{FIRST} is Online")
    certificate = incus.request(FIRST, "GET", "/1.0")["environment"]["certificate"]
    (folder / "cluster.crt").write_text(certificate)
    for member in MEMBERS[1:]:
        join(member, certificate)
    client = base64.b64encode(ssl.PEM_cert_to_DER_cert((folder / "client.crt").read_text())).decode()
    incus.request(FIRST, "POST", "/1.0/certificates", {"type": "client", "name": "apelora", "certificate": client})


def join(member: str, cluster_certificate: str) -> None:
    token = incus.request(FIRST, "POST", "/1.0/cluster/members", {"server_name": member})["metadata"]
    token |= {"server_name": member, "expires_at": token["expiresAt"]}
    settings = {
        "enabled": True,
        "server_name": member,
        "server_address": incus.https_address(member),
        "cluster_address": incus.https_address(FIRST),
        "cluster_certificate": cluster_certificate,
        "cluster_token": base64.b64encode(json.dumps(token).encode()).decode(),
    }
    incus.request(member, "PUT", "/1.0/cluster", settings)


def create_pool() -> None:
    def post(query: str, config: dict[str, str]) -> None:
        pool = {"name": "shared", "driver": "lvmcluster", "config": config}
        incus.request(FIRST, "POST", f"/1.0/storage-pools{query}", pool)

    for member in MEMBERS:
        post(f"?target={member}", {"source": VOLUME_GROUP})
    post("", {"volume.size": "64MiB", "volume.block.mount_options": "sync"})


def launch_container(image: pathlib.Path) -> None:
    imported = incus.request(CONTAINER_HOST, "POST", "/1.0/images", container_image(image))
    container = {
        "name": CONTAINER,
        "source": {"type": "image", "fingerprint": imported["metadata"]["fingerprint"]},
        # As a device of Incus, the port would tie the container to its member.
        "config": {"raw.lxc": "lxc.mount.entry = /dev/hvc0 witness none bind,create=file 0 0"},
        "devices": {"root": {"type": "disk", "pool": "shared", "path": "/"}},
    }
    incus.request(CONTAINER_HOST, "POST", f"/1.0/instances?target={CONTAINER_HOST}", container)
    incus.request(CONTAINER_HOST, "PUT", f"/1.0/instances/{CONTAINER}/state", {"action": "start"})


def container_image(image: pathlib.Path) -> bytes:
    files = {
        "metadata.yaml": b"architecture: x86_64\ncreation_date: 1\n",
        "rootfs/bin/busybox": (image / "tree/usr/bin/busybox").read_bytes(),
        "rootfs/sbin/init": (SOURCES / "workload.sh").read_bytes(),
    }
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for name in ("", "bin", "dev", "proc", "sbin", "sys"):
            folder = tarfile.TarInfo(f"rootfs/{name}")
            folder.type, folder.mode = tarfile.DIRTYPE, 0o755
            archive.addfile(folder)
        for name, content in files.items():
            file = tarfile.TarInfo(name)
            file.size, file.mode = len(content), 0o755
            archive.addfile(file, io.BytesIO(content))
    return packed.getvalue()
