"""A real Ironic on MariaDB with Apelora beside it. APELORA_TEST_MARIADB_URL is its server, which may be a MySQL."""

import base64
import os
import pathlib
import re
import subprocess
from dataclasses import dataclass

from databases import MariaDb
from harness import APELORA, ROOT, Api, Server, clean_environment, equal, eventually

SCRIPT = ROOT / "tests/labs/ironic.sh"
TYPED = {"OpenStack-API-Version": "baremetal-maintenance 1.0"}


@dataclass(frozen=True)
class Release:
    """An installed Ironic."""

    python: str
    # Its highest version of the Bare Metal API.
    version: str
    # Whether it has the option [api]middleware, which the plugin needs.
    has_plugin: bool


# With the packages of tests/labs/ironic-oldest.txt and tests/labs/ironic.txt.
OLDEST = Release(str(ROOT / ".work/venv-ironic-oldest/bin/python"), "1.90", has_plugin=False)
NEWEST = Release(str(ROOT / ".work/venv-ironic/bin/python"), "1.115", has_plugin=True)


class IronicDatabase(MariaDb):
    """A database as Ironic's installation guide makes it."""

    options = " CHARACTER SET utf8mb3"


class Gateway(Server):
    """`apelora gateway` on a free loopback port."""

    def __init__(self, work: pathlib.Path, ironic: str, server: str) -> None:
        super().__init__(work, "", name="gateway")
        self.command = [APELORA, "gateway", "--gateway-ironic-url", ironic, "--gateway-apelora-url", server]
        self.listen = "--gateway-listen"


class Lab:
    """Ironic, its database, Apelora, and the gateway in front of Ironic."""

    def open(self, release: Release, work: pathlib.Path) -> None:
        """Begins with an empty database. Nothing runs yet."""
        self.release, self.work = release, work
        self.database = IronicDatabase(self.work)
        self.folder = self.work / "ironic"
        self.apelora: Server | None = None
        self.gateway: Gateway | None = None

    def ironic(self, verb: str) -> None:
        """Starts or stops Ironic."""
        database = self.database.url.replace("mysql:", "mysql+pymysql:")
        environment = {**os.environ, "IRONIC_DATABASE": database, "IRONIC_PYTHON": self.release.python}
        with open(self.work / "lab.log", "ab") as log:
            done = subprocess.run(
                [SCRIPT, verb, self.folder],
                check=False,
                timeout=180,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
            )
        if done.returncode:
            raise AssertionError((self.work / "lab.log").read_text()[-3000:])

    def dbsync(self, command: str, release: Release | None = None) -> None:
        """Runs `ironic-dbsync COMMAND`, by default that of the running release."""
        program = pathlib.Path((release or self.release).python).with_name("ironic-dbsync")
        arguments = [program, "--config-file", self.folder / "ironic.conf", command]
        done = subprocess.run(arguments, check=False, capture_output=True, text=True, timeout=180)
        equal(done.returncode, 0, f"ironic-dbsync {command}: {done.stdout}{done.stderr}")

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{(self.folder / 'port').read_text().strip()}"

    def configure(self, old: str, new: str) -> None:
        """Changes ironic.conf and restarts Ironic."""
        path = self.folder / "ironic.conf"
        text = path.read_text()
        equal(old in text, True, f"{old!r} in ironic.conf")
        self.ironic("stop")
        path.write_text(text.replace(old, new, 1))
        self.ironic("start")

    def dump(self) -> list[str]:
        """The schema as mysqldump writes it, without the next ids."""
        admin = self.database.admin
        server = ["--protocol=tcp", "-h", admin.hostname, "-P", str(admin.port), "-u", admin.username]
        parts = ["--no-data", "--triggers", "--routines", "--skip-comments"]
        program = f"{os.environ['MYSQL_PREFIX']}/bin/mysqldump" if "MYSQL_PREFIX" in os.environ else "mysqldump"
        command = [program, "--no-defaults", *server, *parts, self.database.database]
        text = subprocess.run(command, check=True, capture_output=True, text=True, timeout=60).stdout
        return re.sub(r" AUTO_INCREMENT=\d+", "", text).splitlines()

    def adopt(self, *arguments: str) -> str:
        """Runs `apelora adopt`, and gives all that it printed."""
        done = subprocess.run(
            [APELORA, "adopt", "--database-url", self.database.url, *arguments],
            check=False,
            text=True,
            capture_output=True,
            timeout=120,
            env=clean_environment(),
        )
        equal(done.returncode, 0, done.stderr)
        return done.stderr + done.stdout

    def start_apelora(self) -> None:
        """Starts the server on the adopted database, and the gateway. `robot` is a machine account."""
        users = ["--auth-strategy", "http_basic", "--http-basic-user-file", self.folder / "htpasswd"]
        self.apelora = Server(self.work, self.database.url, *users, "--machine-accounts", "robot").start()
        self.gateway = Gateway(self.work, self.url, self.apelora.url).start()

    def install_plugin(self) -> None:
        """One line in ironic.conf, and the address of this Apelora, which is not at its usual port."""
        self.configure("[api]\n", f"[apelora]\nurl = {self.apelora.url}\n[api]\nmiddleware = apelora\n")

    def close(self) -> None:
        for service in self.gateway, self.apelora:
            if service:
                service.stop()
        if self.folder.exists():
            self.ironic("stop")


LAB = Lab()


def client(url: str, user: str = "admin", typed: bool = False, timeout: int = 60) -> Api:
    """A client that asks for the highest version of the running Ironic."""
    port = int(url.rsplit(":", 1)[1])
    login = base64.b64encode(f"{user}:secret".encode()).decode()
    return Api(port, LAB.release.version, timeout, {"Authorization": f"Basic {login}", **(TYPED if typed else {})})


def settled(api: Api, node: str) -> None:
    """Waits until the conductor has finished what was asked."""

    def idle() -> bool:
        found = api.must(200, "GET", node).json
        return not (found["target_provision_state"] or found["target_power_state"] or found["reservation"])

    eventually(idle, 60, "the conductor to finish")
