"""Builds the guests' kernel and root disk from Debian's packages."""

import pathlib
import re
import shutil
import subprocess
import tempfile
from collections.abc import Sequence

from .host import ONLINE, LabError, cached, run, say
from .setups import Setup

# The first suite whose sanlock can be told that a host is dead.
SUITE = "sid"
PACKAGES = (
    *("linux-image-cloud-amd64", "kmod", "busybox-static", "base-files", "base-passwd", "libc-bin"),
    *("bash", "dash", "coreutils", "findutils", "grep", "sed", "tar", "gzip", "xz-utils"),
    *("util-linux", "mount", "procps", "iproute2", "nftables", "socat", "e2fsprogs", "btrfs-progs"),
    *("lvm2", "lvm2-lockd", "sanlock", "incus-base"),
    # For the host, whose own release may have a QEMU that is too old or conflicts with its backports.
    *("qemu-system-x86", "qemu-utils"),
)
# In an image of their own, so that the other scenarios do not depend on them.
VM_AND_CEPH_PACKAGES = ("ovmf", "qemu-system-modules-spice", "gdisk", "ceph-mon", "ceph-osd", "ceph-common", "python3")
# No package script runs, so the files that they would write come from here.
ETC = {
    "passwd": "root:x:0:0:root:/root:/bin/bash\nnobody:x:65534:65534:nobody:/:/bin/false\n",
    "group": "root:x:0:\ndisk:x:6:\nsanlock:x:200:\nnogroup:x:65534:\n",
    "subuid": "root:1000000:65536000\n",
    "subgid": "root:1000000:65536000\n",
    "hosts": "127.0.0.1 localhost\n",
    "resolv.conf": "",
}
BOOT_MODULES = ("virtio_pci", "virtio_blk", "ext4")


def system_image(setup: Setup) -> pathlib.Path:
    """Returns a folder with `vmlinuz`, `root.raw`, its files in `tree`, and the `modules` that mount it."""
    name, packages = ("large-image", PACKAGES + VM_AND_CEPH_PACKAGES) if setup.is_large else ("image", PACKAGES)
    return cached(name, [repr((SUITE, packages, ETC, BOOT_MODULES)).encode()], lambda folder: build(packages, folder))


def program(image: pathlib.Path, path: str, environment: Sequence[str] = ()) -> list[str]:
    """The command that runs a program below the image's /usr on the host, with the image's own libraries."""
    libraries = image / "tree/usr/lib/x86_64-linux-gnu"
    loader = [f"{libraries}/ld-linux-x86-64.so.2", "--library-path", str(libraries)]
    return ["env", f"QEMU_MODULE_DIR={libraries}/qemu", *environment, *loader, f"{image}/tree/usr/{path}"]


def versions(image: pathlib.Path) -> str:
    """Names the versions of the main programs."""
    commands = {
        "Incus": ("libexec/incus/incusd", "--version"),
        "sanlock": ("sbin/sanlock", "version"),
        "lvmlockd": ("sbin/lvmlockd", "--version"),
        "QEMU": ("bin/qemu-system-x86_64", "--version"),
    }
    found = [f"Linux {kernel_release(image / 'tree')}"]
    for name, (path, option) in commands.items():
        found.append(f"{name} " + re.findall(r"\d+(?:\.\d+)+", run(*program(image, path), option))[0])
    return ", ".join(found)


def kernel_release(tree: pathlib.Path) -> str:
    (release,) = (path.name for path in (tree / "usr/lib/modules").iterdir())
    return release


def build(packages: tuple[str, ...], folder: pathlib.Path) -> None:
    say(f"building the guests' image from Debian {SUITE}")
    tree = folder / "tree"
    extract_packages(packages, tree)
    for name, text in ETC.items():
        (tree / "etc" / name).write_text(text)
    run("chroot", tree, "/usr/sbin/ldconfig")
    run("chroot", tree, "/usr/sbin/depmod", kernel_release(tree))
    make_bootable(folder)


def make_bootable(folder: pathlib.Path) -> None:
    """Adds `vmlinuz`, `modules` and `root.raw` to a folder with a `tree`."""
    tree = folder / "tree"
    shutil.copy(next(path for path in tree.rglob("vmlinuz*") if path.is_file()), folder / "vmlinuz")
    copy_boot_modules(tree, kernel_release(tree), folder / "modules")
    run("mke2fs", "-q", "-t", "ext4", "-d", tree, folder / "root.raw", "8G")


def extract_packages(packages: tuple[str, ...], tree: pathlib.Path) -> None:
    run(
        ONLINE,
        "mmdebstrap",
        "--variant=extract",
        f"--include={','.join(packages)}",
        *(f"--aptopt={line}" for line in download_settings()),
        '--setup-hook=for name in bin sbin lib lib64; do mkdir -p "$1/usr/$name"; ln -s "usr/$name" "$1"; done',
        SUITE,
        tree,
        debian_mirror(),
    )


def download_settings() -> list[str]:
    """The host's own settings for reaching and accepting its mirror."""
    return [line for line in run("apt-config", "dump", "Acquire").splitlines() if re.search("::(Proxy|Check-)", line)]


def debian_mirror() -> str:
    for target in run("apt-get", "indextargets", "--format", "$(LABEL) $(REPO_URI)").splitlines():
        label, _, address = target.rpartition(" ")
        if label == "Debian":
            return address
    raise LabError("apt knows no mirror of Debian; run `apt-get update` on a Debian host")


def copy_boot_modules(tree: pathlib.Path, release: str, folder: pathlib.Path) -> None:
    """Their names sort in the order in which they must be loaded."""
    folder.mkdir()
    plan = run("chroot", tree, "/usr/sbin/modprobe", "--all", "--show-depends", "-S", release, *BOOT_MODULES)
    paths = dict.fromkeys(line.split()[1] for line in plan.splitlines() if line.startswith("insmod "))
    for number, path in enumerate(paths):
        copy = folder / f"{number:02}-{pathlib.Path(path).name}"
        shutil.copy(tree / path.lstrip("/"), copy)
        if copy.suffix == ".xz":
            run("xz", "--decompress", copy)


def create_overlay(image: pathlib.Path, base: pathlib.Path, overlay: pathlib.Path) -> None:
    run(*program(image, "bin/qemu-img"), "create", "-f", "qcow2", "-b", base, "-F", base.suffix[1:], overlay)


def write_initrd(image: pathlib.Path, script: str, payload: pathlib.Path, path: pathlib.Path) -> None:
    """The `script` finds /busybox, /modules, and the file or folder `payload` under its name."""
    busybox = image / "tree/usr/bin/busybox"
    with tempfile.TemporaryDirectory() as name, path.open("wb") as archive:
        folder = pathlib.Path(name)
        run("cp", "-a", busybox, payload, image / "modules", folder)
        (folder / "init").write_text(script)
        (folder / "init").chmod(0o755)
        names = "".join(f"{entry.relative_to(folder)}\n" for entry in sorted(folder.rglob("*")))
        command = [str(busybox), "cpio", "-o", "-H", "newc"]
        subprocess.run(command, input=names.encode(), cwd=folder, stdout=archive, stderr=subprocess.PIPE, check=True)
