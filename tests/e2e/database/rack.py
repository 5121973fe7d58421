"""Many nodes that share one scheduled window, for the suite `crash` and for benches/windows."""

import datetime
import time

HEADERS = {"OpenStack-API-Version": "baremetal-maintenance 1.1"}


def create(server, count):
    """Creates the nodes, and returns their names and the seconds that a request took."""
    api, names, began = server.api(), [f"r12-n{number}" for number in range(count)], time.monotonic()
    for name in names:
        api.must(201, "POST", "/v1/nodes", {"driver": "fake-hardware", "name": name})
    return names, (time.monotonic() - began) / count


def plan(server, names, start, end):
    """Plans a window on each node. The times are Unix times in whole seconds."""
    api = server.api(headers=HEADERS)
    start, end = (datetime.datetime.fromtimestamp(at, datetime.UTC).isoformat() for at in (start, end))
    body = {"type": "scheduled_window", "reference": "CHG-12", "reason": "rack 12", "from": start, "until": end}
    for name in names:
        api.must(201, "POST", f"/v1/nodes/{name}/maintenance", body)


def count(database, rows):
    """Counts rows, such as "nodes WHERE maintenance"."""
    return database.rows(f"SELECT count(*) FROM {rows}")[0][0]
