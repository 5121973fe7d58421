#!/bin/sh
# A private MySQL on loopback, for tests.
#
#   mysql.sh start DIR    makes a server in DIR, on a free port, and prints its admin URL
#   mysql.sh url DIR      prints the admin URL
#   mysql.sh stop DIR     stops it, by its process id; DIR may be deleted then
#
# MYSQL_PREFIX is the folder that has bin/mysqld. The server keeps MySQL's defaults, among them the binary log, but it does
# not wait for the disk.
set -eu

usage() { sed -n '2,6s/^# \{0,1\}//p' "$0" >&2; exit 2; }
[ $# -eq 2 ] || usage
mkdir -p "$2"
dir=$(cd "$2" && pwd)

running() { [ -f "$dir/server.pid" ] && kill -0 "$(cat "$dir/server.pid")" 2>/dev/null; }

start() {
    bin=${MYSQL_PREFIX:?the folder that has bin/mysqld}/bin
    set -- --no-defaults --user="$(id -un)" --datadir="$dir/data" --tmpdir="$dir" --innodb-flush-method=nosync \
        --innodb-flush-log-at-trx-commit=2 --innodb-doublewrite=OFF --sync-binlog=0 --performance-schema=OFF
    [ -d "$dir/data" ] || "$bin/mysqld" "$@" --initialize-insecure >"$dir/install.log" 2>&1 ||
        { cat "$dir/install.log" >&2; exit 1; }
    [ -f "$dir/port" ] || python3 "$(dirname "$0")/../e2e/ports.py" >"$dir/port"
    port=$(cat "$dir/port")
    # MySQL's own certificate names no address, so no client could verify it.
    [ -f "$dir/server.crt" ] || openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 3650 \
        -subj /CN=127.0.0.1 -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE \
        -keyout "$dir/server.key" -out "$dir/server.crt" 2>/dev/null
    printf '%s\n' "CREATE USER IF NOT EXISTS apelora@'127.0.0.1';" \
        "GRANT ALL ON *.* TO apelora@'127.0.0.1' WITH GRANT OPTION;" >"$dir/init.sql"
    "$bin/mysqld" "$@" --bind-address=127.0.0.1 --port="$port" --mysqlx=OFF --socket="$dir/server.sock" \
        --pid-file="$dir/server.pid" --max-connections=300 --skip-name-resolve --init-file="$dir/init.sql" \
        --ssl-cert="$dir/server.crt" --ssl-key="$dir/server.key" >"$dir/server.log" 2>&1 &
    for _ in $(seq 600); do
        if running && "$bin/mysql" --no-defaults -h 127.0.0.1 -P "$port" -u apelora -e 'DO 1' >/dev/null 2>&1; then
            echo "mysql://apelora@127.0.0.1:$port/mysql" >"$dir/url"
            return 0
        fi
        sleep 0.1
    done
    cat "$dir/server.log" >&2
    exit 1
}

stop() {
    pid=$(cat "$dir/server.pid")
    kill "$pid"
    for _ in $(seq 300); do
        kill -0 "$pid" 2>/dev/null || return 0
        sleep 0.1
    done
    kill -KILL "$pid"
}

case $1 in
start) { running || start; } && cat "$dir/url" ;;
url) cat "$dir/url" ;;
stop) ! running || stop ;;
*) usage ;;
esac
