"""Replicated pairs of database servers, HAProxy and PgBouncer, all real and on loopback."""

import contextlib
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import tempfile

import psycopg
import pymysql
from harness import ROOT, eventually
from ports import free_port

PASSWORD = "Canary#?/@x"
ENCODED_PASSWORD = "Canary%23%3F%2F%40x"


def program(name):
    return shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin:/sbin")


def new_folder(stack):
    """A folder that the accounts of the servers can enter, unlike the checkout."""
    folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="apelora-failover.", dir="/tmp")))
    folder.chmod(0o755)
    return folder


def accepts(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def start_daemon(stack, command, folder, port):
    log = stack.enter_context(open(folder / "log", "wb"))  # noqa: SIM115
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    stack.callback(process.wait)
    stack.callback(process.kill)
    eventually(lambda: process.poll() is not None or accepts(port), 60, f"{command[0]} listens")
    assert process.poll() is None, (folder / "log").read_text()


class DatabaseServer:
    """A server of tests/labs that runs until `stack` ends. Apelora's database and account are called `service`."""

    def __init__(self, stack, primary=None):
        self.stack, self.folder = stack, new_folder(stack)
        self.prepare(primary)
        stack.callback(self.lab, "stop")
        self.lab("start")
        self.port = int((self.folder / "port").read_text())
        self.set_up(primary)

    def lab(self, verb):
        # The server outlives the script, and must not keep the suite's output open.
        with open(self.folder / "lab.log", "ab") as log:
            command = [ROOT / self.script, verb, self.folder]
            done = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, timeout=180, check=False)
        assert done.returncode == 0, (self.folder / "lab.log").read_text()

    def url(self, port):
        return f"{self.scheme}://service:{ENCODED_PASSWORD}@127.0.0.1:{port}/service"

    def sql(self, *statements, database="service"):
        with contextlib.closing(self.connect(database)) as connection:
            cursor = connection.cursor()
            for statement in statements:
                cursor.execute(statement)
            return [tuple(row) for row in cursor.fetchall()] if cursor.description else []

    def freeze(self):
        """Like a host without power: it answers nothing, and closes no connection."""
        main = int((self.folder / self.pid_file).read_text().split()[0])
        self.freeze_process(main)
        children = subprocess.run(["pgrep", "-P", str(main)], capture_output=True, text=True, check=False)
        for child in children.stdout.split():
            self.freeze_process(int(child))

    def freeze_process(self, pid):
        def send(number):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

        send(signal.SIGSTOP)
        self.stack.callback(send, signal.SIGCONT)


class MariaDb(DatabaseServer):
    name, scheme, script, pid_file = "MariaDB", "mysql", "tests/labs/mariadb.sh", "server.pid"

    def prepare(self, primary):
        role = "server-id=2\nread-only" if primary else "server-id=1"
        (self.folder / "options.cnf").write_text(f"[mariadbd]\nlog-bin=binlog\nbinlog-format=ROW\n{role}\n")
        (self.folder / "options.cnf").chmod(0o644)

    def set_up(self, primary):
        if primary:
            source = f"MASTER_HOST='127.0.0.1', MASTER_PORT={primary.port}, MASTER_USER='apelora'"
            self.sql(f"CHANGE MASTER TO {source}, MASTER_USE_GTID=slave_pos", "START SLAVE", database=None)
            return
        self.sql(
            "CREATE DATABASE service CHARACTER SET utf8mb4",
            f"CREATE USER service@'127.0.0.1' IDENTIFIED BY '{PASSWORD}'",
            "GRANT ALL ON service.* TO service@'127.0.0.1'",
            database=None,
        )

    def connect(self, database):
        return pymysql.connect(
            user="root", unix_socket=f"{self.folder}/server.sock", database=database, autocommit=True
        )

    def make_read_only(self):
        self.sql("SET GLOBAL read_only = 1")

    def catch_up(self, primary):
        [(position,)] = primary.sql("SELECT @@gtid_binlog_pos")
        assert self.sql(f"SELECT MASTER_GTID_WAIT('{position}', 120)", database=None) == [(0,)]

    def promote(self):
        self.sql("STOP SLAVE", "SET GLOBAL read_only = 0")


class Postgres(DatabaseServer):
    name, scheme, script, pid_file = "PostgreSQL", "postgresql", "tests/labs/postgres.sh", "data/postmaster.pid"

    def prepare(self, primary):
        if primary:
            data = self.folder / "data"
            source = ["-h", "127.0.0.1", "-p", str(primary.port), "-U", "apelora"]
            subprocess.run(["pg_basebackup", *source, "-D", data, "-R", "-c", "fast", "--no-sync"], check=True)
            if os.geteuid() == 0:
                subprocess.run(["chown", "-R", "postgres:", data], check=True)

    def set_up(self, primary):
        if not primary:
            self.sql("CREATE USER service", "CREATE DATABASE service OWNER service", database="postgres")

    def connect(self, database):
        return psycopg.connect(host="127.0.0.1", port=self.port, user="apelora", dbname=database, autocommit=True)

    def configure(self, setting, value):
        self.sql(f"ALTER SYSTEM SET {setting} = '{value}'", "SELECT pg_reload_conf()")
        eventually(lambda: self.sql(f"SHOW {setting}") == [(value,)], 60, f"{setting} = {value}")

    def make_read_only(self):
        self.configure("default_transaction_read_only", "on")

    def catch_up(self, primary):
        [(position,)] = primary.sql("SELECT pg_current_wal_lsn()::text")
        eventually(lambda: self.sql(f"SELECT pg_last_wal_replay_lsn() >= '{position}'") == [(True,)], 120, "replay")

    def promote(self):
        assert self.sql("SELECT pg_promote()") == [(True,)]


class HaProxy:
    """Sends new connections to `old` until `switch`, then to `new`. Like any HAProxy, it leaves open ones alone."""

    def __init__(self, stack, old, new):
        self.folder, self.port = new_folder(stack), free_port()
        (self.folder / "haproxy.cfg").write_text(f"""
global
    maxconn 200
    stats socket {self.folder}/admin level admin
listen database
    bind 127.0.0.1:{self.port}
    mode tcp
    timeout connect 5s
    timeout client 1h
    timeout server 1h
    server old 127.0.0.1:{old.port}
    server new 127.0.0.1:{new.port} backup
""")
        start_daemon(stack, [program("haproxy"), "-db", "-f", self.folder / "haproxy.cfg"], self.folder, self.port)

    def switch(self):
        with socket.socket(socket.AF_UNIX) as admin:
            admin.connect(str(self.folder / "admin"))
            admin.sendall(b"set server database/old state maint\n")
            answer = admin.recv(1000)
        assert not answer.strip(), answer


def start_pgbouncer(stack, server):
    """A PgBouncer with its defaults, which include session mode. It checks the password. Returns its port."""
    folder, port = new_folder(stack), free_port()
    (folder / "users").write_text(f'"service" "{PASSWORD}"\n')
    (folder / "pgbouncer.ini").write_text(f"""
[databases]
service = host=127.0.0.1 port={server.port}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_file = {folder}/users
""")
    for name in ("users", "pgbouncer.ini"):
        (folder / name).chmod(0o644)
    account = ["-u", "postgres"] if os.geteuid() == 0 else []
    start_daemon(stack, [program("pgbouncer"), *account, folder / "pgbouncer.ini"], folder, port)
    return port
