"""The nodes that both servers serve."""

import json

from databases import MariaDb, Sqlite
from harness import Api

NODES = 1000
Database = Sqlite | MariaDb


def uuid_of(number: int) -> str:
    """turn.lua makes the same ones."""
    return f"{number:08x}-0000-4000-8000-000000000000"


def fields_of(number: int) -> dict[str, object]:
    rack, slot = divmod(number - 1, 40)
    return {
        "uuid": uuid_of(number),
        "name": f"rack{rack + 1:02}-n{slot + 1:02}",
        "resource_class": "baremetal-large" if rack % 5 == 0 else "baremetal",
        "properties": {
            "cpus": 64,
            "cpu_arch": "x86_64",
            "memory_mb": 262144,
            "local_gb": 1788,
            "capabilities": "boot_mode:uefi",
        },
        "driver_info": {
            "redfish_address": f"https://bmc-{rack + 1}-{slot + 1}.example.org",
            "redfish_username": "ironic",
            "redfish_password": f"secret-{number:04}",
        },
        "extra": {"rack": f"rack{rack + 1:02}", "serial_number": f"SN{number * 7919:08}"},
    }


def enrol(ironic: Api, database: Database) -> None:
    """Ironic creates the first node. The others are copies of its row, because Ironic would take a minute for them."""
    ironic.must(201, "POST", "/v1/nodes", {"driver": "fake-hardware", **fields_of(1)})
    database.write("UPDATE nodes SET provision_state = 'available', power_state = 'power off'")
    if isinstance(database, Sqlite):
        columns = [row[1] for row in database.rows("PRAGMA table_info(nodes)")]
    else:
        columns = [row[0] for row in database.rows("SHOW COLUMNS FROM nodes")]

    def copy(number: int) -> str:
        own = {name: literal(value) for name, value in {"id": number, **fields_of(number)}.items()}
        values = ", ".join(own.get(column, f"`{column}`") for column in columns)
        return f"INSERT INTO nodes SELECT {values} FROM nodes WHERE id = 1"

    database.write("BEGIN", *map(copy, range(2, NODES + 1)), "COMMIT")


def literal(value: object) -> str:
    """For the values above, which have neither apostrophes nor backslashes."""
    return f"'{value if isinstance(value, str) else json.dumps(value)}'"
