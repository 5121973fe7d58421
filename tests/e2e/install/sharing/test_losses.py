"""The unplanned jobs on the same lab: a lost installation, new names and addresses, a certificate that ends."""

import base64
import contextlib
import datetime
import gzip
import hashlib
import http.client
import json
import re
import shutil
import ssl
import subprocess

import trustme
from harness import equal

from install.sharing.lab import WORKER_ID, Host, Lab, settle, until
from install.sharing.story import FourHosts, Story, knows, setting


def copy_of(host, name):
    """Like `cp -r` as root: the owners are lost."""
    return shutil.copytree(host.file(""), host.lab.folder / name)


def is_trusted(lab, folder):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(folder / "incus-client.crt", folder / "incus-client.key")
    address = lab.incus_url.split(",")[0].removeprefix("https://")
    with contextlib.closing(http.client.HTTPSConnection(address, context=context)) as connection:
        connection.request("GET", "/1.0")
        return json.load(connection.getresponse())["metadata"]["auth"] == "trusted"


def roster(generation):
    members = [{"name": f"s{number}", "addresses": [f"127.0.9.{number}"]} for number in (1, 2, 3)]
    key = base64.b64encode(bytes(32)).decode()
    return json.dumps({"generation": generation, "phase": "on", "port": 7386, "key": key, "members": members})


def roster_of(host):
    stored = json.loads(host.file("network-lease.json").read_text())
    return stored["phase"], stored["generation"]


class TestRestore(Story):
    has_postgres = False

    def _restoring(self, *options, copy=None, backup=None):
        files = ["--restore", copy or self.copy, "--backup", backup or self.backup]
        return ["setup", "--yes", "--address", self.new.address, *files, *options]

    def test_backs_up(self):
        """the verdict and a metric know the backup, which has no BMC password"""
        s1 = self.s1
        s1.share()
        self.s2 = self.lab.join(s1, "s2")
        self.older = copy_of(s1, "older")
        s1.add_user("bob")
        s1.file("policy.d").mkdir()
        for name in "policy.yaml", "policy.d/site.yaml":
            s1.write(name, '"baremetal:node:delete": "role:admin"\n')
        s1.append("apelora.toml", f'policy_file = "{self.lab.path("policy.yaml")}"\n')
        s1.run("config", "apply", "--yes")
        until(lambda: "policy.yaml" in s1.attempt("settings", "show").stdout, "s1 has restarted")
        s1.run("config", "set", "bmc_boot_secs", "20m")
        s1.run("node", "create", "--driver", "fake-hardware", "--name", "n1")
        self._hold("operator_hold")
        self._target("add", "old")
        s1.attempt("enable")
        assert "last_backup" not in s1.findings()
        self.backup, self.copy = self.lab.folder / "backup.db", copy_of(s1, "copy")
        s1.run("db", "backup", self.backup)
        self.digest = hashlib.sha256(self.backup.read_bytes()).digest()
        equal([it for it in self.lab.bmc_passwords.values() if it.encode() in self.backup.read_bytes()], [])
        equal(until(lambda: s1.findings().get("last_backup"), "the verdict names the backup")["level"], "protected")

        def metric():
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", s1.port)) as connection:
                connection.request("GET", "/metrics")
                return re.search(rb"(?m)^apelora_backup_age_seconds\S* \d", connection.getresponse().read())

        until(metric, "the metric has the backup's age")

    def _hold(self, kind):
        self.s1.run("node", "maintenance", "add", "n1", "--type", kind, "--reason", "disk 3")

    def _target(self, verb, name):
        self.s1.run("notify", verb, *(["ntfy", "https://127.0.0.1:9/topic", "--name"] if verb == "add" else []), name)

    def test_takes_back(self):
        """db restore names the targets and the holds that it takes back"""
        self._target("remove", "old")
        self._target("add", "on-call")
        self._hold("hardware_failure")
        self.s1.power_off()
        told = self.s1.run("db", "restore", self.backup)
        for line in r"NO NOTIFICATIONS.*: on-call\.", r"again.*: old\.", r"GONE: hardware_failure on n1\.":
            assert re.search(line, told), told

    def test_refused(self):
        """a restore with a silent worker, or with damaged, foreign or older files, changes nothing"""
        self.lab.mount_small_disk("w1")
        subprocess.run(["mount", "-o", "remount,size=32m", self.lab.folder / "w1"], check=True)
        self.new = new = Host(self.lab, "w1")
        files, lost = new.files(""), ("--lost", "s1")
        self.s1.refuses(self._restoring(*lost), "part of an installation", "apelora host leave")
        new.refuses(self._restoring(), "may still run on s1", "--lost")
        new.refuses(self._restoring("--ended", "s1=12345678"), "mistyped")
        new.refuses(self._restoring(*lost, copy=self.older), "older than the database")
        new.refuses(self._restoring(*lost, copy=self.s2.file("")), "ran no worker")
        new.refuses(self._restoring(*lost, copy=self.backup), "is no directory")
        for name, cause in ("bmc-passwords.json", "lacks the BMC passwords"), ("policy.d", "lacks files"):
            partial = shutil.copytree(self.copy, self.lab.folder / f"no-{name}", ignore=shutil.ignore_patterns(name))
            new.refuses(self._restoring(*lost, copy=partial), cause)
        for size in 0, 9, 50_000:
            (cut := self.lab.folder / "cut.db").write_bytes(self.backup.read_bytes()[:size])
            new.refuses(self._restoring(*lost, backup=cut), "damaged", "restore another backup")
        cut.write_bytes(gzip.compress(self.backup.read_bytes()))
        new.refuses(self._restoring(*lost, backup=cut), "unpack with gunzip")
        with contextlib.ExitStack() as stack:
            other = Host(Lab(stack, has_postgres=False), "s1")
            other.share()
            other.run("db", "backup", foreign := self.lab.folder / "foreign.db")
        new.refuses(self._restoring(*lost, backup=foreign), "different installations")
        new.run(*self._restoring(*lost, "--dry-run"))
        assert new.files("") == files and is_trusted(self.lab, self.copy)

    def test_interrupted(self):
        """after a full disk, and a kill at each step, nothing acts and a repeat succeeds"""
        new, words = self.new, self._restoring("--lost", "s1")
        (self.copy / "network-lease.json").write_text(roster(5_000_000_000))
        with contextlib.suppress(OSError):
            (new.root / "filler").write_bytes(bytes(40 << 20))
        new.refuses(words, "No space left")
        (new.root / "filler").unlink()
        for step in "Have the cluster", "Release", "Restore", "Share", "Enable and start the server":
            with subprocess.Popen(**new.enter([self.lab.program, *words], {}), stdout=subprocess.PIPE) as process:
                assert any(f"] {step}".encode() in line for line in process.stdout), step
                process.kill()
            if step == "Release":
                new.refuses(["setup", "--yes"], "its restore is not finished")
                assert not new.worker.runs and not new.file("network-lease.json").exists()
            if not (new.root / "var/lib/apelora-agent/left.json").exists() and new.file("installation.json").exists():
                break
        new.run(*words)
        assert "Nothing needs to be changed" in new.run(*words)
        equal(hashlib.sha256(self.backup.read_bytes()).digest(), self.digest)

    def test_whole(self):
        """BMCs, accounts, settings, holds and the audit trail are back, in a dry run and without the old trust"""
        new = self.new
        until(lambda: new.login("bob") == 200, "the account counts")
        equal(setting(new, "bmc_boot_secs"), "20m")
        assert "role:admin" in new.file("policy.d/site.yaml").read_text()
        assert "operator_hold" in new.run("node", "maintenance", "list", "n1")
        assert "adds the account bob" in new.run("audit", "list", "--format", "json")
        new.run("bmc", "check")
        until(lambda: "dry_run" in new.findings(), "the worker leads in a dry run")
        assert "apelora disable" in new.attempt("config", "set", "dry_run", "true").stderr
        equal([is_trusted(self.lab, folder) for folder in (self.copy, new.file(""))], [False, True])
        equal(roster_of(new), ("off", 5_000_000_001))
        new.attempt("enable")
        until(lambda: new.json("status").get("protected") == 5, "all servers are protected")

    def test_survivor(self):
        """a member that has survived joins without a purge, and the roster is newer than its own"""
        self.s2.write("network-lease.json", roster(6_000_000_000), WORKER_ID)
        self.s2.run(*self.s2.joining(self.new.token("s2")))
        until(lambda: self.new.states() == {"w1": "current", "s2": "current"}, "both hosts are current")
        equal({roster_of(self.s2), roster_of(self.new)}, {("off", 6_000_000_001)})
        equal(knows(self.s2, self.lab.bmc_passwords.values()), [])

    def test_returns(self):
        """a worker's host that was called lost cannot read the cluster, and joins after it has left"""
        self.s1.boot()
        token = self.new.token("s1")
        self.s1.refuses(self.s1.joining(token), "apelora host leave")
        assert not is_trusted(self.lab, self.s1.file(""))
        self.s1.run("host", "leave", "--yes")
        self.s1.refuses(self.s1.joining(token), "delete its BMC passwords")
        self.s1.run(*self.s1.joining(token, "--discard-differences"))
        assert not self.s1.worker.runs
        equal(knows(self.s1, self.lab.bmc_passwords.values()), [])

    def test_only_worker(self):
        """the only worker's host is renamed, and keeps its role and its login"""
        self.s2.refuses(["host", "rename", "s2", "s9", "--yes"], "cannot read the cluster")
        self.new.refuses(["host", "rename", "s2", "s9", "--yes"], "the cluster still has s2")
        self.new.refuses(["host", "rename", "w1", "s2", "--yes"], "has the name s2 already")
        self.new.run("host", "rename", "w1", "w2", "--yes")
        until(lambda: self.s2.states() == dict.fromkeys(["s1", "s2", "w2"], "current"), "all hosts are current")
        until(lambda: self.new.json("member", "list").get("leader", {}).get("worker") == "w2", "w2 leads")


class TestYears(FourHosts):
    def test_damaged(self):
        """a host whose copy of the configuration is damaged joins again"""
        self._join_all()
        self.s2.agent.stop()
        (self.s2.root / "var/lib/apelora-agent/configuration.json").write_bytes(b"")
        self.s2.refuses(["host", "list"], "it is damaged", "apelora host add")
        self.s2.run(*self.s2.joining(self.s1.token("s2")))
        self._wait_until_current()

    def test_renamed(self):
        """a host that joins under a new name in its own place erases nothing"""
        s3 = self.s3
        s3.write("apelora.toml", s3.file("apelora.toml").read_text().replace('host = "s3"', 'host = "s9"'))
        s3.refuses(s3.joining(self.s1.token("s9")), "apelora host rename s3 s9")
        s3.run(*s3.joining(self.s1.token("s9", "--replace", "s3")))
        s3.name = "s9"
        self._wait_until_current()
        equal(json.loads(s3.file("bmc-passwords.json").read_text()), self.lab.bmc_passwords)
        until(lambda: s3.attempt("node", "list").returncode == 0, "its root logs in")

    def test_passwords(self):
        """a map that lacks one password already is still refused the loss of the others"""
        with contextlib.ExitStack() as stack:
            first = Host(lab := Lab(stack, has_postgres=False), "s1")
            lab.bmc_passwords.popitem()
            first.share()
            lab.join(first, "s2")
            first.file("bmc-passwords.json").unlink()
            first.refuses(["config", "apply", "--yes"], "would lack its password")

    def test_certificate(self):
        """the verdict names a user's certificate that ends, and all servers follow its renewal without a restart"""
        link = self.lab.folder / "live.pem"

        def issue(days):
            end = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days, hours=1)
            issued = trustme.CA().issue_cert("s1", not_after=end)
            issued.private_key_and_cert_chain_pem.write_to_path(path := link.with_name(f"{days}.pem"))
            link.unlink(missing_ok=True)
            link.symlink_to(path)
            return issued.cert_chain_pems[0].bytes().decode()

        def is_served(certificate):
            with contextlib.suppress(OSError):
                return {ssl.get_server_certificate(("127.0.0.1", it.port)) for it in self.workers} == {certificate}

        first = issue(20)
        self.s2.run("https", "enable", "--cert", link, "--key", link)
        until(lambda: is_served(first), "all servers have the certificate")
        until(lambda: self.s1.findings().get("certificate_ends", {}).get("needs_person"), "the verdict warns")
        assert "ends in 20 days" in self.s1.findings()["certificate_ends"]["sentence"]
        servers, self.renewed = [host.server.process for host in self.workers], issue(90)
        until(lambda: is_served(self.renewed), "all servers have the renewed certificate")
        until(lambda: "certificate_ends" not in self.s1.findings(), "the warning ends")
        equal([host.server.process for host in self.workers], servers)

    def test_renumbered(self):
        """all hosts move to other addresses, and one that was off is shut out of their database until it joins"""
        settle(*self.all)
        s1, old = self.s1, copy_of(self.s1, "old")
        for host in self.all:
            host.address = host.address.replace("127.0.0.1", "127.0.7.1")
        words = ["setup", "--yes", "--address", s1.address, "--restore", self.lab.path("")]
        s1.run("host", "leave", "--yes")
        # As after `cp -r` into /etc/apelora.
        subprocess.run(["chown", "-R", "0:0", s1.file("")], check=True)
        s1.refuses([*words, "--lost", "s2,s9"], "has used the database")
        receipt = self.s2.json("host", "leave", "--yes")["receipt"]
        self.s3.worker.stop()
        self.s3.power_off()
        s1.refuses([*words, "--ended", receipt], "may still run on s9,")
        s1.run(*words, "--ended", receipt, "--lost", "s9")
        self.s3.boot()
        self.s3.server.wait()
        self.s3.refuses(["node", "list"], "accepts no login")
        self.s3.run("host", "leave", "--yes")
        for host in self.all[1:]:
            host.run(*host.joining(s1.token(host.name)))
        self._wait_until_current()
        equal([host.worker.runs for host in self.all], [True, True, True, False])
        equal([is_trusted(self.lab, folder) for folder in (old, self.s3.file(""))], [False, True])
        equal(ssl.get_server_certificate(("127.0.0.1", self.s3.port)), self.renewed)
        until(lambda: "dry_run" in self.s4.findings(), "the member gets the verdict")
