"""Servers as a new user has them: a real Incus cluster, a Debian with systemd on each member, and simulated BMCs.

    PYTHONPATH=tests/e2e python -m install.protect.lab 12|13 PACKAGE.deb [6.0|7.0|lxd-5.0]

That starts the lab for trials by hand, and ends it at Ctrl-C.

A host shares its name, its network and /var/lib/incus with its member. It has no route beyond the lab. The BMCs and the
receiver of messages run on this machine's loopback, and appear in the lab's network through relays.
"""

import base64
import concurrent.futures
import contextlib
import json
import os
import pathlib
import pty
import re
import select
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from harness import ROOT, eventually
from incus_cluster import LXD, MEMBERS, Bmcs, Cluster, clean_up
from receivers import AUTHORITY, Webhook

from install.protect.network import Capture, RedfishFront, Relays

BOOT = ROOT / "tests/package/boot.sh"
PREFIX = "apelora-protect."
# A host that is no member of the cluster.
OUTSIDE = "watcher"
SPARES = ("m4", "m5", "m6", "m7")
AGENT_PORT = 7385
RECEIVER = "ntfy.example.org"
# Ends a command that hangs. No case depends on how long anything takes.
PATIENCE = int(os.environ.get("APELORA_TEST_PATIENCE", "400"))

# What a person types at a prompt: the pattern of the screen's last line, and a function of the whole screen.
Answers = dict[str, Callable[[str], str]]


def call(*command: Any) -> str:
    return subprocess.run(command, check=True, text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE).stdout


def at_once(action: Callable[[Any], Any], things: Iterable[Any]) -> None:
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(action, things))


class Host:
    """A Debian with its own systemd. `root` holds the files in which it differs from the lab's clean system."""

    def __init__(self, lab: "Lab", name: str, number: int) -> None:
        self.lab, self.name = lab, name
        self.address = f"{lab.network}.{number}"
        self.cluster_address = f"{lab.cluster.environment['INCUS_LAB_NET1']}.{number}"
        self.namespace = f"{lab.tag}-{name}"
        self.root = lab.folder / f"{os.getpid()}-{name}" / "root"

    def write(self, path: str, content: bytes, mode: int = 0o644) -> None:
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
        file.chmod(mode)

    def reinstall(self, package: pathlib.Path | None = None) -> None:
        """Boots it as a new system, with the package in root's home and root's key on all hosts."""
        self.power_off()
        shutil.rmtree(self.root.parent, ignore_errors=True)
        names = [f"{host.address} {host.name} {host.name.replace('m', 's')}" for host in self.lab.hosts.values()]
        names += ["127.0.0.1 localhost", f"{self.lab.network}.{Lab.RECEIVER_NUMBER} {RECEIVER}", ""]
        self.write("/etc/hosts", "\n".join(names).encode())
        self.write("/etc/resolv.conf", b"")
        self.write("/etc/hostname", f"{self.name}\n".encode())
        self.write("/etc/machine-id", f"{uuid.uuid4().hex}\n".encode())
        self.write("/usr/local/share/ca-certificates/lab.crt", AUTHORITY.cert_pem.bytes())
        self.write("/root/.ssh/id_ed25519", (self.lab.folder / "key").read_bytes(), 0o600)
        self.write("/root/.ssh/authorized_keys", (self.lab.folder / "key.pub").read_bytes())
        self.write("/root/.ssh/known_hosts", b"* " + (self.lab.base / "etc/ssh/ssh_host_ed25519_key.pub").read_bytes())
        package = package or self.lab.package
        self.write(f"/root/{package.name}", package.read_bytes())
        self.boot()
        self.run("update-ca-certificates")

    def boot(self, is_awaited: bool = True) -> None:
        """Returns when all its services have started, or else when it can run commands."""
        settings = {"BOOT_BASE": str(self.lab.base), "BOOT_NETWORK": self.namespace}
        if not is_awaited:
            settings["BOOT_EARLY"] = "1"
        if self.name != OUTSIDE:
            settings["BOOT_INCUS"] = str(self.lab.cluster.folder / self.name)
        if self.lab.cluster.series == LXD:
            settings["BOOT_INCUS_AT"] = "/var/snap/lxd/common/lxd" if self.name == "m2" else "/var/lib/lxd"
        subprocess.run([BOOT, "start", self.root], env=os.environ | settings, stdin=subprocess.DEVNULL, check=True)

    def power_off(self) -> None:
        if self.root.exists():
            call(BOOT, "stop", self.root)

    def is_up(self) -> bool:
        try:
            systemd = (self.root.with_suffix(".boot") / "pid").read_text().strip()
        except FileNotFoundError:
            return False
        return pathlib.Path("/proc", systemd, "root/proc").exists()

    def put(self, path: str, content: bytes) -> None:
        """Like `write`, while the host runs."""
        subprocess.run(self.shell(f"cat >{path}"), input=content, check=True)

    def shell(self, line: str) -> list[str]:
        return [str(BOOT), "run", str(self.root), "env", "-C", "/root", "TERM=dumb", "bash", "-c", line]

    def attempt(self, line: str, given: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a line of root's shell without a terminal, as Ansible does."""
        return subprocess.run(
            self.shell(line),
            input=given,
            text=True,
            errors="replace",
            capture_output=True,
            timeout=PATIENCE,
            start_new_session=True,
        )

    def run(self, line: str, given: str = "", code: int = 0) -> str:
        done = self.attempt(line, given)
        assert done.returncode == code, f"{self.name}# {line}\n{done.stdout}{done.stderr}exit code {done.returncode}"
        return done.stdout

    def type(self, line: str, answers: Answers) -> str:
        """Types a line into root's terminal, and answers its prompts. Returns what the terminal showed."""
        ours, theirs = pty.openpty()
        process = subprocess.Popen(["setsid", "--ctty", *self.shell(line)], stdin=theirs, stdout=theirs, stderr=theirs)
        shown, answered, screen = b"", 0, ""
        until = time.monotonic() + PATIENCE
        try:
            while True:
                assert time.monotonic() < until, (
                    f"{self.name}# {line}\n{screen}\n(it waits, and the test has no answer)"
                )
                # A program may show its prompt before it switches the echo off, and discard what was typed by then.
                if select.select([ours], [], [], 0.3)[0]:
                    shown += os.read(ours, 65536)
                    screen = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]|\r", "", shown.decode(errors="replace"))
                elif process.poll() is not None:
                    break
                elif len(shown) > answered:
                    prompt = screen.rpartition("\n")[2]
                    if answer := next((answers[one] for one in answers if re.search(one, prompt)), None):
                        os.write(ours, f"{answer(screen)}\n".encode())
                        answered = len(shown)
        finally:
            process.kill()
            process.wait()
            os.close(ours)
            os.close(theirs)
            self.lab.screens.append(screen)
            self.lab.keep(f"{self.name}.screen", f"{self.name}# {line}\n{screen}")
        # Only its end, where the cause is: a report may be cut short. The whole screen is kept.
        end = "".join(screen.splitlines(keepends=True)[-18:])
        assert process.returncode == 0, f"{self.name}# {line}: exit code {process.returncode}\n{end}"
        return screen


class Members(Cluster):
    """The cluster. A power-off ends the member's Debian too."""

    def __init__(self, hosts: pathlib.Path, spares: tuple[str, ...], series: str) -> None:
        # Incus's own offline threshold, as a new user has it.
        super().__init__(series, offline_threshold=20, spares=spares)
        self.hosts = hosts

    def power_off_command(self) -> str:
        return f'{super().power_off_command()} && "{BOOT}" stop "{self.hosts}/{os.getpid()}-$1/root"'


class Lab:
    """All of it. `end` ends and removes everything, whatever has happened."""

    RECEIVER_NUMBER = 100

    def __init__(
        self, debian: str, package: pathlib.Path, logs: pathlib.Path, spares: tuple[str, ...] = (), series: str = "7.0"
    ) -> None:
        remove_abandoned_labs()
        self.package, self.logs = package, logs
        self.base = pathlib.Path(call(ROOT / "tests/labs/debian.sh", debian, "host").strip())
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix=f"{PREFIX}{os.getpid()}.", dir="/tmp"))
        self.cluster = Members(self.folder, spares, series)
        self.tag, self.network = (self.cluster.environment[f"INCUS_LAB_{name}"] for name in ("TAG", "NET2"))
        names = (*self.cluster.machines, OUTSIDE)
        self.hosts = {name: Host(self, name, number) for number, name in enumerate(names, 11)}
        self.spares = [self.hosts[name] for name in spares]
        self.redfish: dict[str, RedfishFront] = {}
        # For each member, what a person types as the address of its BMC.
        self.bmc_addresses: dict[str, str] = {}
        # What the hosts' terminals have shown.
        self.screens: list[str] = []
        self.stack = contextlib.ExitStack()

    @property
    def members(self) -> list[Host]:
        return [self.hosts[name] for name in self.cluster.members]

    def start(self) -> None:
        self.cluster.start()
        self.connect_outside_host()
        self.bmcs = Bmcs(self.cluster, self.folder, self.cluster.machines)
        self.stack.callback(self.bmcs.end)
        self.receiver = Webhook(self.stack)
        self.start_relays()
        self.capture = Capture(f"{self.tag}-hub", AGENT_PORT)
        call("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.folder / "key")
        at_once(Host.reinstall, self.members)

    def connect_outside_host(self) -> None:
        hub, own = f"{self.tag}-hub", f"{self.tag}-{OUTSIDE}"
        (self.folder / "namespace").write_text(own)
        call("ip", "netns", "add", own)
        call("ip", "-n", own, "link", "set", "lo", "up")
        number = self.hosts[OUTSIDE].address.rpartition(".")[2]
        for bridge, network in ("cbr", self.cluster.environment["INCUS_LAB_NET1"]), ("mbr", self.network):
            link = f"{bridge}-outside"
            call("ip", "-n", hub, "link", "add", link, "type", "veth", "peer", "name", link, "netns", own)
            call("ip", "-n", hub, "link", "set", link, "master", bridge, "up")
            call("ip", "-n", own, "address", "add", f"{network}.{number}/24", "dev", link)
            call("ip", "-n", own, "link", "set", link, "up")

    def start_relays(self) -> None:
        hub = f"{self.tag}-hub"
        self.relays = Relays(hub)
        # Otherwise the bridge takes the lowest address of its ports, which changes when a member loses its power.
        call("ip", "-n", hub, "link", "set", "mbr", "address", "02:00:00:00:00:01")

        def new_address(number: int) -> str:
            call("ip", "-n", hub, "address", "add", f"{self.network}.{number}/24", "dev", "mbr")
            return f"{self.network}.{number}"

        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        AUTHORITY.issue_cert(RECEIVER).configure_cert(tls)
        self.relays.tcp((new_address(self.RECEIVER_NUMBER), 443), self.receiver.port, tls)
        for number, (member, entry) in enumerate(self.bmcs.entries().items(), self.RECEIVER_NUMBER + 1):
            address, port = new_address(number), int(entry["address"].rpartition(":")[2])
            if entry["provider"] == "ipmi":
                self.relays.udp((address, 623), port)
                self.bmc_addresses[member] = f"ipmi://{address}"
            else:
                password = self.bmcs.secrets()[entry["secret"]]
                self.redfish[member] = RedfishFront(self.relays, address, port, entry["user"], password)
                self.bmc_addresses[member] = address

    def bmc_account(self, member: str) -> tuple[str, str]:
        entry = self.bmcs.entries()[member]
        if member in self.redfish:
            return entry["user"], self.redfish[member].password
        return entry["user"], self.bmcs.secrets()[entry["secret"]]

    def bmc_fingerprint(self, member: str) -> str:
        """The SHA-256 that a Redfish BMC would show on its own page."""
        return self.redfish[member].fingerprint

    def bmc_passwords(self) -> set[str]:
        """Every password that a BMC has or had."""
        return {*self.bmcs.secrets().values(), *(one for front in self.redfish.values() for one in front.passwords)}

    def cluster_token(self) -> str:
        """What `incus config trust add apelora` prints."""
        request = {"name": "apelora", "type": "client", "token": True}
        made = self.cluster.raw("POST", "/1.0/certificates", request, None, PATIENCE)["metadata"]["metadata"]
        token = {"client_name": "apelora", "expires_at": made.get("expiresAt", "0001-01-01T00:00:00Z")}
        token |= {name: made[name] for name in ("fingerprint", "addresses", "secret")}
        return base64.b64encode(json.dumps(token).encode()).decode()

    def switch_on(self, member: str) -> None:
        """What a person does after the repair."""
        self.bmcs.switch_on(member)
        self.cluster.script("heal", member)
        self.hosts[member].boot()

    def new_server(self) -> Host:
        """The next spare server becomes a member of the cluster, with a new Debian."""
        host = self.spares.pop(0)
        self.cluster.join(host.name)
        host.reinstall()
        return host

    def cut_power(self, member: str) -> None:
        self.bmcs.tell(f"lose {member}")
        eventually(lambda: f"{member}=off,asked" in self.bmcs.tell("status"), PATIENCE, f"{member} is off")

    def break_mainboard(self, member: str) -> None:
        """The server dies, and its BMC with it."""
        self.bmcs.tell(f"trouble {member} unreachable")
        self.cut_power(member)

    @contextlib.contextmanager
    def in_firmware(self, member: str) -> Iterator[None]:
        """`systemctl reboot`. The server has power and runs nothing until the block ends; then it boots."""
        host = self.hosts[member]
        host.attempt("systemctl reboot")
        eventually(lambda: not host.is_up(), PATIENCE, f"{member} has shut down")
        # The daemon runs outside of the host's systemd, which would stop it after Apelora's services.
        self.cluster.script("shutdown", member)
        self.cluster.script("poweroff", member)
        host.power_off()
        yield
        assert f"{member}=on,asked" in self.bmcs.tell("status"), f"{member} was switched off during its reboot"
        self.cluster.script("heal", member)
        host.boot()

    def keep(self, name: str, text: str) -> None:
        self.logs.mkdir(parents=True, exist_ok=True)
        with open(self.logs / name, "a") as log:
            log.write(text)

    def keep_journals(self, scenario: str) -> None:
        self.keep(f"messages.{scenario}.log", "".join(f"{one.body.decode()}\n" for one in self.receiver.accepted))
        for host in self.hosts.values():
            if host.is_up():
                self.keep(f"{host.name}.{scenario}.log", host.attempt("journalctl --no-pager").stdout)
                shown = host.attempt("timeout 20 apelora status 2>&1; timeout 20 apelora host list 2>&1").stdout
                self.keep(f"{host.name}.{scenario}.status", shown)

    def end(self) -> None:
        self.stack.close()
        remove_hosts(self.folder)
        self.cluster.end()

    def end_at_signals(self) -> None:
        def end(number: int, _frame: Any) -> None:
            self.end()
            os._exit(128 + number)

        for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
            signal.signal(number, end)


def remove_hosts(folder: pathlib.Path) -> None:
    for root in folder.glob("*/root"):
        call(BOOT, "stop", root)
    with contextlib.suppress(FileNotFoundError):
        subprocess.run(["ip", "netns", "del", (folder / "namespace").read_text()], check=False)
    shutil.rmtree(folder, ignore_errors=True)


def remove_abandoned_labs() -> None:
    """Removes the labs of runs that were killed. A folder's name says whose it is."""
    for folder in pathlib.Path("/tmp").glob(f"{PREFIX}*"):
        if not pathlib.Path("/proc", folder.name.split(".")[1]).exists():
            remove_hosts(folder)
    clean_up()


def by_hand(debian: str, package: str, series: str = "7.0") -> None:
    lab = Lab(debian, pathlib.Path(package), ROOT / ".work/protect", series=series)
    lab.end_at_signals()
    try:
        lab.start()
        lab.hosts[OUTSIDE].reinstall()
        for host in lab.hosts.values():
            print(f"{host.name}: {BOOT} run {host.root} bash")
        for member in MEMBERS:
            print(f"BMC of {member}:", lab.bmc_addresses[member], *lab.bmc_account(member))
        print(f"Messages: https://{RECEIVER}/TOPIC")
        print(f"A failure: tests/labs/incus-cluster.sh cut m3 {lab.cluster.folder} all", flush=True)
        shown = 0
        while True:
            for request in lab.receiver.accepted[shown:]:
                print(f"received: {request.body.decode()}", flush=True)
                shown += 1
            time.sleep(1)
    finally:
        lab.end()


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    by_hand(*sys.argv[1:])
