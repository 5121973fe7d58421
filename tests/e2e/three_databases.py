"""The three hosts with a database other than Galera: a single MariaDB, or PostgreSQL with a synchronous standby."""
import pathlib
import shutil
import time

import psycopg

from three_hosts import HOSTS, Lab, NoDatabase, poll

# How long a failover manager would take to notice that the primary has failed.
DETECTION_SECONDS = 10


class RemoteDatabaseLab(Lab):
    """All servers and workers reach the database at one network address."""
    limits_refusals = False

    def connect_apelora(self, url):
        self.on(1, 'apelora', 'db', 'upgrade', '--database-url', url)
        for host in HOSTS:
            for service in ('server', 'worker'):
                with open(self.files(host) / f'etc/apelora/{service}.env', 'a', encoding='utf-8') as settings:
                    settings.write(f'APELORA_DATABASE_URL={url}\n')


class SingleDatabaseLab(RemoteDatabaseLab):
    """One MariaDB on the third host, which has no worker and never fails."""
    *workers, database = HOSTS

    def create_database(self):
        address = self.address(self.database)
        settings = self.files(self.database) / 'etc/mysql/mariadb.conf.d/90-single.cnf'
        settings.write_text(f'[mariadbd]\nbind_address = {address}\nskip_name_resolve\n')
        self.on(self.database, 'systemctl', 'start', 'mariadb')
        self.on(self.database, 'mariadb', '-e',
                "CREATE DATABASE apelora CHARACTER SET utf8mb4; GRANT ALL ON apelora.* TO apelora IDENTIFIED BY 'lab'")
        self.connect_apelora(f'mysql://apelora:lab@{address}/apelora')

    def databases(self):
        return [self.database]

    def is_healthy(self, host):
        return True


class PostgresLab(RemoteDatabaseLab):
    """A chain of three PostgreSQL servers: the primary, its synchronous standby, and a standby of that standby.

    The lab acts as the failover manager. It promotes the synchronous standby and gives it the primary's floating address. It does
    not stop the old primary: if that is only cut off, the worker on its host keeps using it.
    """
    # As a host sees it.
    FOLDER = '/run/host/postgres'

    def __init__(self, name):
        super().__init__(name)
        self.chain = []
        self.floating = f'{self.net}.100'
        self.programs = max(pathlib.Path('/usr/lib/postgresql').glob('*/bin/initdb')).parent

    def postgres(self, host, program, *words):
        self.on(host, 'setpriv', '--reuid=postgres', '--regid=postgres', '--init-groups',
                self.programs / program, '-D', f'{self.FOLDER}/data', *words)

    def empty_folder(self, host):
        folder, log = self.files(host) / 'postgres', self.files(host) / 'log/postgres'
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        log.touch()
        for path in (folder, log):
            shutil.chown(path, 'postgres')

    def start_postgres(self, host):
        self.postgres(host, 'pg_ctl', '--log=/run/host/log/postgres', '--timeout=120', 'start')
        self.chain.append(host)

    def create_database(self):
        primary, *standbys = HOSTS
        self.empty_folder(primary)
        self.postgres(primary, 'initdb', '--encoding=UTF8', '--no-locale', '--no-sync')
        data = self.files(primary) / 'postgres/data'
        (data / 'pg_hba.conf').write_text('local all all trust\nhost all,replication all samenet trust\n')
        # With mmap, a killed server leaves nothing behind in the machine's /dev/shm.
        (data / 'postgresql.conf').write_text(
            f"listen_addresses = '*'\nunix_socket_directories = '{self.FOLDER}'\ndynamic_shared_memory_type = mmap\n"
            "synchronous_standby_names = '*'\nsynchronous_commit = on\nwal_keep_size = 256MB\n")
        self.start_postgres(primary)
        for host in standbys:
            self.rejoin(host)
        self.take_address(primary)
        self.connect_apelora(f'postgresql://postgres@{self.floating}/postgres')

    def rejoin(self, host):
        """Makes the host a new standby at the end of the chain."""
        self.empty_folder(host)
        self.postgres(host, 'pg_basebackup', '--host', self.address(self.chain[-1]), '--username=postgres',
                      '--write-recovery-conf', '--checkpoint=fast', '--no-sync')
        self.start_postgres(host)
        poll(lambda: all(map(self.is_healthy, self.chain)), 120, f'h{host} is a standby')

    def take_address(self, host):
        self.on(host, 'ip', 'address', 'add', f'{self.floating}/32', 'dev', 'eth0')
        # In place of a gratuitous ARP.
        for other in self.chain:
            self.on(other, 'ip', 'neighbour', 'flush', 'to', self.floating)

    def readers(self):
        # A primary that is cut off still answers queries, and hides a commit that its standby may already have.
        return self.chain[1:]

    def may_fail(self, host):
        return host == self.chain[0]

    def fail_over(self):
        time.sleep(DETECTION_SECONDS)
        failed, standby, _ = self.chain
        if failed not in self.without_power:
            # From now on it would show outdated nodes to the clients.
            self.on(failed, 'systemctl', 'stop', '--no-block', 'apelora-server')
            self.on(failed, 'systemctl', 'kill', '--signal=KILL', 'apelora-server', code=None)
        # ARP passes the firewall of a host that is cut off, so it could still attract the traffic for the address.
        self.run('outside', 'ip', 'link', 'set', f'p{failed}', 'down')
        self.postgres(standby, 'pg_ctl', '--timeout=120', 'promote')
        self.chain.remove(failed)
        poll(lambda: self.is_healthy(standby), 120, 'the new primary has a synchronous standby')
        self.take_address(standby)

    def power_off(self, *hosts):
        super().power_off(*hosts)
        # The network namespace outlives the power cut.
        for host in hosts:
            self.run('outside', 'ip', '-n', f'{self.tag}{host}', 'address', 'flush', 'to', self.floating)

    def sql(self, host, statement):
        try:
            with psycopg.connect(host=str(self.files(host) / 'postgres'), user='postgres', autocommit=True) as database:
                return database.execute(statement).fetchall()
        except psycopg.OperationalError as error:
            raise NoDatabase(f'h{host}: {error}') from error

    def databases(self):
        return self.chain[:1]

    def is_healthy(self, host):
        """Whether the host streams to the next one in the chain: synchronously, if it is the primary."""
        wanted = [] if host == self.chain[-1] else [('streaming', 'sync' if host == self.chain[0] else 'async')]
        return self.sql(host, 'SELECT state, sync_state FROM pg_stat_replication') == wanted
