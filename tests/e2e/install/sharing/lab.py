"""Hosts that share a configuration, without systemd and Incus: the real agents, servers and workers on loopback.

A host is a folder. Shared settings name files by their whole path, so each process has a mount namespace in which its
host's folder lies at the same APELORA_INSTALL_ROOT. The services run as users that exist only in that folder. The
cluster is the simulated site. Run it as root, in network and mount namespaces of its own.
"""

import base64
import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import socket
import socketserver
import subprocess
import sys
import threading
import time

from database.failover_lab import Postgres, new_folder
from harness import APELORA, ROOT, TARGET
from ports import free_port

PROGRAM = pathlib.Path(os.environ.get("APELORA_TEST_PROGRAM", APELORA))
AGENT, SERVER, WORKER = "apelora-agent", "apelora-server", "apelora-worker"
SERVER_ID, WORKER_ID = 64_901, 64_902
MEMBERS = ["s1", "s2", "s3", "s4", "s5"]
PASSWORD = "Canary-of-an-account"
# Only ends a run that hangs.
LIMIT = 180

# Questions are frequent, and are answered from files. The lab carries out everything else.
SYSTEMCTL = """#!/bin/sh
case $1 in
  show) read -r value 2>/dev/null <"$APELORA_INSTALL_ROOT/run/$5.$4"; echo "$value" ;;
  is-system-running) echo running ;;
  reset-failed) ;;
  *) exec {python} -IS -c '
import json, os, socket, sys
with socket.socket(socket.AF_UNIX) as lab:
    lab.connect(os.environ["APELORA_INSTALL_ROOT"] + "/run/manager")
    lab.sendall(json.dumps([os.path.basename(sys.argv[1]), *sys.argv[2:]]).encode() + b"\\n")
    sys.exit(lab.recv(2) != b"ok")' "$0" "$@" ;;
esac
"""
JOURNALCTL = """#!/bin/sh
for unit; do :; done
tail -n 8 "$APELORA_INSTALL_ROOT/../$LAB_HOST-$unit.log"
"""


def until(check, what):
    """Like `eventually`, with pauses that suit checks which start a program."""
    end = time.monotonic() + LIMIT
    while not (found := check()):
        assert time.monotonic() < end, f"not within {LIMIT} s: {what}"
        time.sleep(0.25)
    return found


class Unit:
    """A service of the type `notify`. One that exits with 1 is started again, one that is killed is not."""

    def __init__(self, host, name):
        self.host, self.name, self.process, self.lock = host, name, None, threading.RLock()
        self.set("ActiveState", "inactive")
        self.set("UnitFileState", "disabled")

    def set(self, name, value):
        path = self.host.root / f"run/{self.name}.{name}"
        draft = path.with_name(f"{path.name}.{threading.get_ident()}")
        draft.write_text(value + "\n")
        draft.replace(path)

    def get(self, name):
        return (self.host.root / f"run/{self.name}.{name}").read_text().strip()

    @property
    def runs(self):
        return (process := self.process) is not None and process.poll() is None

    def start(self):
        with self.lock:
            if self.runs or self.host.is_off:
                return
            self.stop()
            notify = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
            path = self.host.root / f"run/{self.name}.notify"
            path.unlink(missing_ok=True)
            notify.bind(str(path))
            path.chmod(0o666)
            notify.settimeout(0.2)
            variables = {"NOTIFY_SOCKET": str(path)}
            command = self.command(variables)
            self.set("ActiveState", "activating")
            self.process = self.host.spawn(self.name, command, **variables)
            self.watcher = threading.Thread(target=self.watch, args=(self.process, notify), daemon=True)
            self.watcher.start()

    def command(self, variables):
        lab, verb = self.host.lab, self.name.removeprefix("apelora-")
        if self.name == AGENT:
            return [lab.program, verb]
        for line in self.host.file(f"{verb}.env").read_text(encoding="utf-8-sig").splitlines():
            name, _, value = line.partition("=")
            if name.startswith("APELORA_"):
                variables[name] = value.strip("\"'")
        user = SERVER_ID if self.name == SERVER else WORKER_ID
        account = ["setpriv", f"--reuid={user}", f"--regid={user}", f"--groups={SERVER_ID}"]
        folder = ["env", f"--chdir={lab.root}/var/lib/apelora"]
        return [*account, *folder, lab.program, verb, "--config", lab.path("apelora.toml")]

    def watch(self, process, notify):
        with notify:
            while process.poll() is None:
                with contextlib.suppress(TimeoutError):
                    if b"READY=1" in notify.recv(4096):
                        self.set("ActiveState", "active")
        self.set("ActiveState", "failed" if process.returncode > 0 else "inactive")
        if process.returncode == 1:
            threading.Timer(2, self.revive, [process]).start()

    def revive(self, process):
        with self.lock:
            if self.process is process:
                self.start()

    def stop(self):
        with self.lock:
            if self.process:
                self.process.terminate()
                self.watcher.join()
                self.process = None

    def kill(self):
        if process := self.process:
            process.kill()
        self.stop()

    def restart(self, only_if_running=False):
        with self.lock:
            if self.runs or not only_if_running:
                self.stop()
                self.start()

    def wait(self):
        until(lambda: self.get("ActiveState") != "activating", f"{self.name} of {self.host.name} starts")
        assert self.get("ActiveState") == "active", self.host.log(self.name)


class Host:
    """A host on which the package is installed."""

    def __init__(self, lab, name, folder=None):
        self.lab, self.name, self.root = lab, name, lab.folder / (folder or name)
        self.is_off, self.jobs = False, []
        self.port = lab.ports()
        self.address = f"127.0.0.1:{self.port + 2}"
        self.install()
        self.units = {unit: Unit(self, unit) for unit in (AGENT, SERVER, WORKER)}
        self.agent, self.server, self.worker = self.units.values()
        Unit(self, "apelora-shutdown").set("ActiveState", "active")
        self.serve_systemctl()
        lab.stack.callback(self.power_off)

    def install(self):
        for folder in ("etc/apelora", "run", "root", "var/lib/apelora-agent"):
            (self.root / folder).mkdir(parents=True)
        users = {"apelora": SERVER_ID, "apelora-worker": WORKER_ID}
        for (name, number), mode in zip(users.items(), (0o2770, 0o750), strict=True):
            folder = self.root / "var/lib" / name
            folder.mkdir()
            os.chown(folder, number, number)
            folder.chmod(mode)
        database = self.root / "var/lib/apelora/apelora.db"
        database.touch()
        os.chown(database, SERVER_ID, SERVER_ID)
        database.chmod(0o660)
        (self.root / "etc/passwd").write_text("".join(f"{u}:x:{n}:{n}::/:/bin/false\n" for u, n in users.items()))
        (self.root / "etc/group").write_text(f"apelora:x:{SERVER_ID}:apelora-worker\napelora-worker:x:{WORKER_ID}:\n")
        listen = f'listen = "127.0.0.1:{self.port}"\nworker_listen = "127.0.0.1:{self.port + 1}"\n'
        self.write("apelora.toml", f'# A comment of {self.name}.\nhost = "{self.name}"\n{listen}')
        self.write("server.env", "")
        self.write("worker.env", "", WORKER_ID)

    def serve_systemctl(self):
        host = self

        class Handler(socketserver.StreamRequestHandler):
            def handle(self):
                host.manage(*json.loads(self.rfile.readline()))
                with contextlib.suppress(BrokenPipeError):
                    self.wfile.write(b"ok")

        manager = socketserver.ThreadingUnixStreamServer(str(self.root / "run/manager"), Handler)
        self.lab.stack.enter_context(manager)
        threading.Thread(target=manager.serve_forever, daemon=True).start()
        self.lab.stack.callback(manager.shutdown)

    def manage(self, program, *words):
        if program == "systemd-run":
            assert "--unit=apelora-setup" in words, words
            self.jobs.append(self.spawn("apelora-setup", words[words.index("--unit=apelora-setup") + 1 :]))
            return
        verb, *names = (word for word in words if not word.startswith("--"))
        for unit in (self.units[name] for name in names):
            action = verb
            if verb in ("enable", "disable"):
                unit.set("UnitFileState", verb + "d")
                if "--now" not in words:
                    continue
                action = "start" if verb == "enable" else "stop"
            if action == "try-restart":
                threading.Thread(target=unit.restart, args=(True,), daemon=True).start()
            else:
                {"start": unit.start, "stop": unit.stop, "restart": unit.restart}[action]()

    def enter(self, command, variables):
        """The arguments of `Popen` for a command on this host."""
        lab, script = self.lab, 'mount --rbind "$0" "$APELORA_INSTALL_ROOT" && umask 007 && exec "$@"'
        environment = {
            "PATH": f"{lab.folder}/bin:/usr/bin:/bin",
            "HOME": f"{lab.root}/root",
            "APELORA_INSTALL_ROOT": str(lab.root),
            "LAB_HOST": self.root.name,
            "COLUMNS": "1000",
        }
        arguments = ["unshare", "--mount", "sh", "-c", script, self.root, *command]
        return {"args": arguments, "env": environment | variables, "cwd": lab.folder}

    def spawn(self, unit, command, **variables):
        with open(self.lab.folder / f"{self.root.name}-{unit}.log", "ab") as log:
            return subprocess.Popen(**self.enter(command, variables), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def log(self, unit):
        return (self.lab.folder / f"{self.root.name}-{unit}.log").read_text(errors="replace")

    def attempt(self, *words, stdin=""):
        """Runs a command as root, whatever its exit code."""
        command = self.enter([self.lab.program, *words], {})
        done = subprocess.run(**command, input=stdin, text=True, capture_output=True, timeout=2 * LIMIT, check=False)
        with open(self.lab.folder / "commands.log", "a") as log:
            log.write(f"{time.strftime('%T')} {self.name}# {words}: {done.returncode}\n{done.stdout}{done.stderr}")
        return done

    def answer(self, words, stdin):
        """Repeats a command that one of its time limits has ended, as happens on a busy machine."""
        for _ in range(5):
            done = self.attempt(*words, stdin=stdin)
            if done.returncode == 0 or not re.search(r"within \d+ s", done.stderr):
                break
        return done

    def run(self, *words, stdin=""):
        done = self.answer(words, stdin)
        assert done.returncode == 0, f"{self.name}# {words}: {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def refuses(self, words, *phrases, stdin=""):
        done = self.answer(words, stdin)
        error = " ".join(done.stderr.split())
        assert done.returncode in (1, 2), f"{self.name}# {words}: {done.returncode}\n{done.stdout}{error}"
        assert all(phrase in error for phrase in phrases), f"{self.name}# {words}: not {phrases} in: {error}"

    def json(self, *words):
        return json.loads(self.attempt(*words, "--format", "json").stdout or "{}")

    def findings(self):
        return {finding["code"]: finding for finding in self.json("status").get("findings", [])}

    def add_user(self, name, *options):
        return self.run("user", "add", name, *options, stdin=PASSWORD + "\n")

    def token(self, name, *options):
        return re.search(r"--join (\S+)", self.run("host", "add", name, *options))[1]

    def joining(self, token, *options):
        return ["setup", "--yes", "--join", token, "--address", self.address, *options]

    def file(self, name):
        return self.root / "etc/apelora" / name

    def write(self, name, content, group=SERVER_ID):
        path = self.file(name)
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        os.chown(path, 0, group)
        path.chmod(0o640)

    def append(self, name, text):
        with open(self.file(name), "a") as file:
            file.write(text)

    def files(self, folder="etc/apelora"):
        found = {}
        for parent, _, names in os.walk(self.root / folder):
            for path in filter(pathlib.Path.is_file, (pathlib.Path(parent, name) for name in names)):
                with contextlib.suppress(FileNotFoundError):
                    found[str(path.relative_to(self.root / folder))] = path.read_bytes()
        return found

    def accounts(self):
        lines = self.file("users").read_text(encoding="utf-8-sig").splitlines()
        return {line.split(":")[0] for line in lines if line and not line.startswith("#")}

    def version(self):
        return json.loads((self.root / "var/lib/apelora-agent/installed.json").read_text())["number"]

    def states(self):
        return {host["name"]: host["state"] for host in self.json("host", "list").get("hosts", [])}

    def login(self, user, connection=None):
        """The status of a request with the user's password; `None` if the server does not answer."""
        connection = connection or http.client.HTTPConnection("127.0.0.1", self.port, timeout=30)
        header = "Basic " + base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", "/v1/nodes", headers={"Authorization": header})
            return connection.getresponse().status
        return None

    def configure_by_hand(self):
        """Writes what an operator or Ansible would."""
        lab = self.lab
        for path in lab.site.glob("*.*"):
            if path.name != "worker.env":
                text = path.read_text().replace(str(lab.site), lab.path(""))
                self.write(path.name.replace("bmc-map", "bmc"), text, WORKER_ID)
        self.write("bmc-passwords.json", json.dumps(lab.bmc_passwords, indent=2), WORKER_ID)
        self.write("users", "")
        settings = {
            "auth_strategy": "http_basic",
            "database_runs_on": "none",
            "http_basic_user_file": lab.path("users"),
            "bmc_map": lab.path("bmc.json"),
            "incus_url": lab.incus_url,
            "incus_client_cert": lab.path("incus-client.crt"),
            "incus_client_key": lab.path("incus-client.key"),
            "incus_server_cert": lab.path("incus-cluster.crt"),
        }
        self.append("apelora.toml", "".join(f'{name} = "{value}"\n' for name, value in settings.items()))
        if lab.database:
            for name in ("server.env", "worker.env"):
                self.append(name, f"APELORA_DATABASE_URL={lab.database.url(lab.database.port)}\n")
        self.run("db", "upgrade")
        self.add_user("ada", "--role", "administrator")

    def start_services(self):
        self.manage("systemctl", "enable", "--now", SERVER, WORKER)
        self.server.wait()
        self.worker.wait()

    def share(self):
        self.configure_by_hand()
        return self.run("config", "share", "--yes", "--address", self.address)

    def power_off(self):
        self.is_off = True
        for job in self.jobs:
            job.kill()
            job.wait()
        for unit in self.units.values():
            unit.kill()

    def boot(self, *names):
        """Starts these units, or else all that are enabled."""
        self.is_off = False
        enabled = [name for name, unit in self.units.items() if unit.get("UnitFileState") == "enabled"]
        for name in names or enabled:
            self.units[name].start()


class Lab:
    """A site and a database for hosts. All ends with `stack`."""

    taken, lock = set(), threading.Lock()

    def __init__(self, stack, has_postgres=True):
        self.stack, self.folder = stack, new_folder(stack)
        self.root, self.site, self.program = self.folder / "root", self.folder / "site", self.folder / "bin/apelora"
        for folder in (self.root, self.site, self.program.parent):
            folder.mkdir()
        # The services' users may be unable to enter the checkout.
        shutil.copy(PROGRAM, self.program)
        systemctl = SYSTEMCTL.replace("{python}", sys.executable)
        for name, text in {"systemctl": systemctl, "systemd-run": systemctl, "journalctl": JOURNALCTL}.items():
            (self.folder / "bin" / name).write_text(text)
            (self.folder / "bin" / name).chmod(0o755)
        self.database = Postgres(stack) if has_postgres else None
        self.start_site()

    def start_site(self):
        command = [TARGET / "debug/examples/site", "127.0.0.1", self.site, *MEMBERS]
        site = self.stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.stack.callback(site.kill)
        assert site.stdout.readline() == b"ready\n"
        variables = dict(line.split("=", 1) for line in (self.site / "worker.env").read_text().splitlines())
        self.incus_url = variables["APELORA_INCUS_URL"]
        self.bmc_passwords = {name: value for name, value in variables.items() if "_BMC_SECRET_" in name}

    def ports(self):
        """The first of three ports that no host has, also none that is off."""
        with self.lock:
            while self.taken & set(range(first := free_port(3), first + 3)):
                pass
            self.taken.update(range(first, first + 3))
        return first

    def path(self, name):
        """The path of a file of /etc/apelora, as the hosts see it."""
        return str(self.root / "etc/apelora" / name)

    def mount_small_disk(self, name):
        """Gives a host that is still to be made a disk of 2 MiB."""
        (self.folder / name).mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m,mode=755", "none", self.folder / name], check=True)
        self.stack.callback(subprocess.run, ["umount", "--lazy", self.folder / name], check=True)

    def join(self, issuer, name, *options):
        host = Host(self, name)
        host.run(*host.joining(issuer.token(name, *options)))
        return host

    def keep_logs(self, name):
        kept = ROOT / ".work" / f"sharing-{name}"
        kept.mkdir(parents=True, exist_ok=True)
        for log in self.folder.glob("*.log"):
            shutil.copy(log, kept)
        return kept


def settle(*hosts):
    """Waits until the hosts have the same version, and returns it."""
    until(lambda: len({host.version() for host in hosts}) == 1, "the hosts have one version")
    return hosts[0].version()
