"""Launches the instance that counts: a container with workload.sh, or a virtual machine with workload.s."""

import io
import pathlib
import tarfile
import tempfile

from . import incus
from .host import SOURCES, run
from .image import program
from .network import MEMBERS
from .setups import Setup
from .storage import POOL

NAME, HOST = "counter", MEMBERS[-1]
# As a device of Incus, the port to the witness would tie the instance to its member.
CONFIG = {
    "container": {"raw.lxc": "lxc.mount.entry = /dev/hvc0 witness none bind,create=file 0 0"},
    "virtual-machine": {
        "raw.qemu": "-chardev file,id=witness,path=/dev/hvc0,append=on -device isa-debugcon,chardev=witness",
        "limits.memory": "128MiB",
        "security.csm": "true",
        "security.secureboot": "false",
    },
}


def launch(setup: Setup, image: pathlib.Path) -> None:
    packed = container_image(image) if setup.instance == "container" else virtual_machine_image(image)
    imported = incus.request(HOST, "POST", "/1.0/images", packed)
    instance = {
        "name": NAME,
        "type": setup.instance,
        "source": {"type": "image", "fingerprint": imported["metadata"]["fingerprint"]},
        "config": CONFIG[setup.instance],
        "devices": {"root": {"type": "disk", "pool": POOL, "path": "/"}},
    }
    incus.request(HOST, "POST", f"/1.0/instances?target={HOST}", instance)
    incus.request(HOST, "PUT", f"/1.0/instances/{NAME}/state", {"action": "start"})


def container_image(image: pathlib.Path, init: pathlib.Path = SOURCES / "workload.sh") -> bytes:
    files = {
        "rootfs/bin/busybox": (image / "tree/usr/bin/busybox").read_bytes(),
        "rootfs/sbin/init": init.read_bytes(),
    }
    return pack([f"rootfs/{name}" for name in ("", "bin", "dev", "proc", "sbin", "sys")], files)


def assemble(source: pathlib.Path) -> bytes:
    with tempfile.TemporaryDirectory() as name:
        code, raw = (pathlib.Path(name, file) for file in ("code.o", "code.raw"))
        run("as", "-o", code, source)
        run("objcopy", "--output-target=binary", "--only-section=.text", code, raw)
        return raw.read_bytes()


def virtual_machine_image(image: pathlib.Path) -> bytes:
    with tempfile.TemporaryDirectory() as name:
        raw, disk = (pathlib.Path(name, file) for file in ("disk.raw", "disk.qcow2"))
        raw.write_bytes(assemble(SOURCES / "workload.s"))
        run("truncate", "--size=64M", raw)
        run(*program(image, "bin/qemu-img"), "convert", "-f", "raw", "-O", "qcow2", raw, disk)
        return pack([], {"rootfs.img": disk.read_bytes()})


def pack(folders: list[str], files: dict[str, bytes]) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for name in folders:
            folder = tarfile.TarInfo(name)
            folder.type, folder.mode = tarfile.DIRTYPE, 0o755
            archive.addfile(folder)
        for name, content in {"metadata.yaml": b"architecture: x86_64\ncreation_date: 1\n", **files}.items():
            file = tarfile.TarInfo(name)
            file.size, file.mode = len(content), 0o755
            archive.addfile(file, io.BytesIO(content))
    return packed.getvalue()
