"""Hosts leave and join the replicated database, and the package is purged. Each case builds on the one before."""

import re
import shutil

from harness import ROOT, equal
from three_hosts import HOSTS, poll

PEM = "etc/mysql/apelora.pem"
CONFIG = "etc/mysql/mariadb.conf.d/90-apelora.cnf"
DROP_IN = "etc/systemd/system/mariadb.service.d"


def set_hosts(lab, host, *hosts):
    lab.on(host, "apelora-galera", "set-hosts", *map(lab.address, hosts))


def wait_until_healthy(lab, *hosts):
    poll(lambda: all(map(lab.is_healthy, hosts)), 120, f"the hosts {hosts} are healthy")


def join(lab, host, through):
    shutil.copy(lab.files(through) / PEM, lab.files(host) / PEM)
    return lab.on(host, "apelora-galera", "join-cluster")


def kept(lab, host):
    return [number for (number,) in lab.sql(host, "SELECT id FROM kept ORDER BY id")]


def assert_plain(lab, host, rows):
    """Nothing of the cluster is left, and MariaDB starts alone with the data."""
    files = lab.files(host)
    equal([name for name in (PEM, CONFIG, DROP_IN) if (files / name).exists()], [], "files that are left")
    equal([unit.name for unit in (files / "enabled").iterdir() if re.search("galera|mariadb", unit.name)], [])
    for unit in ("mariadb", "apelora-galera-watchdog", "apelora-worker"):
        lab.on(host, "systemctl", "is-active", unit, code=1)
    assert not any("mysqld.sock" in file.read_text() for file in files.glob("etc/apelora/*.env"))
    lab.on(host, "systemctl", "start", "mariadb")
    equal(kept(lab, host), rows)
    listening = lab.on(host, "ss", "-Hltn")
    assert not re.search(r":(4567|4568|4444)\b", listening), listening


def report(lab):
    secret = re.search(r"^APELORA_BMC_SECRET_\w+=(.+)", (lab.files(1) / "etc/apelora/worker.env").read_text(), re.M)[1]
    lab.on(1, "apelora", "report", "/tmp/report.txt")
    text = (lab.files(1) / "tmp/report.txt").read_text()
    for wanted in ("===== apelora fence explain --all h3 =====", "healthy: all 3 hosts"):
        assert wanted in text, text
    assert secret not in text


def list_changes(lab):
    pem, config = lab.files(1) / PEM, lab.files(1) / CONFIG

    def state():
        return [(f.read_bytes(), f.stat().st_mode, f.stat().st_uid, f.stat().st_gid) for f in (pem, config)]

    before, own = state(), lab.address(1)
    eight = [lab.address(host) for host in range(1, 9)]
    for wrong in ([], eight, [own, "h2"], [own, "10.0.0.256"], [own, "10.0.0.01"], [own, ""]):
        lab.on(1, "apelora-galera", "set-hosts", *wrong, code=2)
    for wrong in (eight[1:3], [own, own], [own, "0.0.0.0"]):
        lab.on(1, "apelora-galera", "set-hosts", *wrong, code=1)
    equal(state(), before)
    set_hosts(lab, 1, 1, 2, 3, 4)
    assert pem.read_text().startswith(f"Hosts: {' '.join(eight[:4])}\n-----BEGIN")
    assert f"gcomm://{','.join(eight[:4])}\n" in config.read_text()
    for _ in range(2):
        set_hosts(lab, 1, *HOSTS)
        equal(state(), before)


def host_leaves(lab):
    lab.sql(1, "CREATE TABLE kept (id INT PRIMARY KEY)")
    lab.sql(3, "INSERT INTO kept VALUES (1)")
    for _ in range(2):
        lab.on(3, "apelora-galera", "leave")
    for host in (1, 2):
        set_hosts(lab, host, 1, 2)
    wait_until_healthy(lab, 1, 2)
    lab.sql(1, "INSERT INTO kept VALUES (2)")
    assert_plain(lab, 3, [1])


def list_of_one(lab):
    """While h2 still runs, h1 must find it. Once h1 is alone, it starts after any failure."""
    set_hosts(lab, 1, 1)
    lab.on(1, "systemctl", "stop", "mariadb")
    poll(lambda: lab.on(2, "apelora-galera", "status", code=1).startswith("no majority"), 30, "h2 has no quorum")
    lab.on(1, "systemctl", "start", "mariadb")
    poll(lambda: "works: 2 of 1 hosts" in lab.on(1, "apelora-galera", "status", code=None), 60, "h1 has found h2")
    lab.sql(2, "INSERT INTO kept VALUES (3)")
    lab.on(2, "apelora-galera", "leave")
    wait_until_healthy(lab, 1)
    set_hosts(lab, 1, 1)
    assert f"gcomm://{lab.address(1)}\n" in (lab.files(1) / CONFIG).read_text()
    for _ in range(2):
        lab.run("off", 1)
        lab.run("on", 1)
        wait_until_healthy(lab, 1)
        lab.on(1, "systemctl", "restart", "mariadb")
        wait_until_healthy(lab, 1)
    equal(kept(lab, 1), [1, 2, 3])


def hosts_join_again(lab):
    lab.sql(3, "INSERT INTO kept VALUES (99)")
    set_hosts(lab, 1, 1, 3)
    lab.on(3, "mariadb", "-e", "CREATE DATABASE mine")
    shutil.copy(lab.files(1) / PEM, lab.files(3) / PEM)
    assert "other databases (mine)" in lab.on(3, "apelora-galera", "join-cluster", code=1)
    lab.on(3, "mariadb", "-e", "DROP DATABASE mine; CREATE DATABASE test; CREATE TABLE test.mine (id INT PRIMARY KEY)")
    assert "other databases (test)" in lab.on(3, "apelora-galera", "join-cluster", code=1)
    lab.on(3, "mariadb", "-e", "DROP TABLE test.mine")
    join(lab, 3, through=1)
    wait_until_healthy(lab, 1, 3)
    equal(kept(lab, 3), [1, 2, 3])
    equal(len(list(lab.files(3).glob("backups/apelora/before-join-*.sql.gz"))), 1)
    for host in (1, 3):
        set_hosts(lab, host, *HOSTS)
    join(lab, 2, through=3)
    wait_until_healthy(lab, *HOSTS)


def waiting_host_leaves(lab):
    lab.run("off", 2)
    lab.run("off", 1, 3)
    # A host that remembers a recovery would wait in its start gate, before MariaDB runs.
    (lab.files(3) / "galera/recovery.json").unlink()
    lab.run("on", 3)
    poll(lambda: ":4567" in lab.on(3, "ss", "-Hltn"), 60, "h3 waits for the others")
    lab.on(3, "apelora-galera", "leave", limit=40)
    assert_plain(lab, 3, [1, 2, 3])
    # A database of the same name that is not the one that was left.
    lab.on(3, "mariadb", "-e", "DROP DATABASE apelora; CREATE DATABASE apelora")
    shutil.copy(lab.files(1) / PEM, lab.files(3) / PEM)
    assert "other databases (apelora)" in lab.on(3, "apelora-galera", "join-cluster", code=1)


def last_host_starts_alone(lab):
    """A stop that bypasses the unit hands its vote to h1."""
    lab.run("on", 1, 2)
    lab.on(1, "apelora-galera", "recover", "--force", "--yes", "--lost", lab.address(3), limit=300)
    poll(lambda: "works: 2 of 3 hosts" in lab.on(2, "apelora-galera", "status", code=None), 120, "h2 has joined")
    lab.on(2, "systemctl", "kill", "--signal=TERM", "mariadb")
    poll(lambda: lab.on(2, "systemctl", "show", "ActiveState", "mariadb") == "inactive\n", 60, "h2 has left")
    lab.on(1, "systemctl", "restart", "mariadb")
    assert (lab.files(1) / "run/apelora-galera.env").exists()
    lab.on(2, "systemctl", "start", "mariadb")


def maintainer_script(lab, host, name, action):
    """The hosts share most of /var/lib with this machine, so the script gets one with only the host's own folders."""
    text = (ROOT / "packaging/debian" / name).read_text().replace("/usr/bin/apelora ", "/run/bin/apelora ")
    (lab.files(host) / "tmp/script").write_text(text)
    own = "mkdir -p /tmp/lib/$f; mount --bind /var/lib/$f /tmp/lib/$f"
    script = f"for f in mysql apelora apelora-galera; do {own}; done; mount --rbind /tmp/lib /var/lib"
    return lab.on(host, "unshare", "--mount", "sh", "-ec", f"{script}; sh /tmp/script {action}")


def purge(lab):
    for host in (1, 2):
        files = lab.files(host)
        for name in ("host-login.json", "host-accounts", "https-server.pem", "worker.env.before-1"):
            (files / "etc/apelora" / name).touch()
        maintainer_script(lab, host, "prerm", "remove")
        # prerm stops the agent only under a real systemd.
        lab.on(host, "systemctl", "stop", "apelora-agent")
        (files / "run/bin/apelora-galera").unlink()
        maintainer_script(lab, host, "postrm", "remove")
        assert (files / CONFIG).exists() and not (files / "run/apelora-galera.env").exists()
        for _ in range(2):
            assert "find /var/lib/mysql/ -mindepth 1 -delete" in maintainer_script(lab, host, "postrm", "purge")
        equal([file.name for file in files.glob("etc/apelora/*") if re.search("host|https|before", file.name)], [])
        equal(list((files / "galera").iterdir()), [])
        assert_plain(lab, host, [1, 2, 3])


CASES = [
    ("a report explains each member, and has no password", report),
    ("the list of hosts changes, and nothing else", list_changes),
    ("a host leaves, and its data can be read", host_leaves),
    ("the only host in its list starts no second cluster, and starts after a power failure", list_of_one),
    ("hosts that have left join again", hosts_join_again),
    ("a host leaves while it waits for the others", waiting_host_leaves),
    ("the last host starts alone after a stop that has bypassed the unit", last_host_starts_alone),
    ("after a purge, the database is a plain MariaDB", purge),
]
