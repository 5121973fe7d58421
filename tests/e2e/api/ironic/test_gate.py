"""Holds on a real Ironic, through the gateway and through the plugin: what locks and legal holds forbid, several teams
on one node, windows, and the trace of a deletion.
"""

import datetime
import functools
import json
import pathlib
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Callable
from typing import Any

from harness import Api, clean_environment, equal, eventually
from stories import steps, story

from api.ironic.lab import LAB, client, settled

ON, OFF = {"target": "power on"}, {"target": "power off"}
INSTANCE = "1be26c0b-03f2-4d2e-ae87-c02d7f33c781"


class Door:
    """The way to Ironic that a case uses, with three people and a program."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.url = LAB.url if name == "plugin" else LAB.gateway.url
        self.anna, self.ben, self.counsel, self.robot = map(self.client, ("anna", "ben", "counsel", "robot"))

    def client(self, user: str) -> Api:
        api = client(self.url, user)
        api.headers["OpenStack-API-Version"] = "baremetal-maintenance 1.1"
        return api

    def node(self, name: str, **fields: str) -> str:
        """Creates a node, and returns its path."""
        name = f"{self.name}-{name}"
        self.anna.must(201, "POST", "/v1/nodes", {"driver": "fake-hardware", "name": name, **fields})
        return f"/v1/nodes/{name}"

    def show(self, node: str) -> dict[str, Any]:
        return self.anna.must(200, "GET", node).json

    def switch(self, api: Api, node: str, target: dict[str, str]) -> None:
        api.must(202, "PUT", f"{node}/states/power", target)
        settled(api, node)
        equal(self.show(node)["power_state"], target["target"])


def hold(api: Api, node: str, kind: str, **fields: str) -> str:
    """Adds a hold, and returns its path."""
    uuid = api.must(201, "POST", f"{node}/maintenance", {"type": kind, **fields}).json["uuid"]
    return f"{node}/maintenance/{uuid}"


def refused(api: Api, method: str, path: str, body: object, entry: str) -> None:
    """The request gets a 403 that names the entry."""
    fault = api.must(403, method, path, body).fault
    equal(entry.rsplit("/", 1)[1] in fault, True, fault)


def deploy(node: str, instance: str | None = None) -> None:
    """Writes what a deployment leaves behind, which saves the seconds that it takes."""
    value = f"'{instance}'" if instance else "NULL"
    name = node.rsplit("/", 1)[1]
    LAB.database.write(f"UPDATE nodes SET provision_state = 'active', instance_uuid = {value} WHERE name = '{name}'")


def audit(uuid: str) -> list[tuple[Any, ...]]:
    return LAB.database.rows(
        f"SELECT action, user, evidence FROM apelora_audit WHERE node_uuid = '{uuid}' ORDER BY seq"
    )


def start() -> None:
    LAB.ironic("start")
    users = LAB.folder / "htpasswd"
    password = users.read_text().splitlines()[0].split(":", 1)[1]
    users.write_text(users.read_text() + "".join(f"{user}:{password}\n" for user in ("anna", "ben", "counsel")))
    LAB.adopt("--ironic-url", LAB.url, "--guard")
    LAB.start_apelora()


def install_plugin() -> None:
    """Also turns Ironic's notifications on, and sends them to its log."""
    LAB.gateway.stop()
    path = LAB.folder / "ironic.conf"
    text = path.read_text().replace("[DEFAULT]\n", "[DEFAULT]\nnotification_level = info\n")
    path.write_text(f"{text}[oslo_messaging_notifications]\ndriver = log\ntransport_url = fake://\n")
    LAB.install_plugin()


def power_lock(door: Door) -> None:
    node = door.node("locked")
    door.switch(door.anna, node, OFF)
    lock = hold(door.anna, node, "power_lock", reason="hands inside")
    home = str(LAB.work / "home")
    login = {"OS_AUTH_TYPE": "http_basic", "OS_ENDPOINT": door.url, "OS_USERNAME": "ben", "OS_PASSWORD": "secret"}
    done = subprocess.run(
        [pathlib.Path(sys.executable).with_name("baremetal"), "node", "power", "on", node.rsplit("/", 1)[1]],
        env=clean_environment(HOME=home, XDG_CACHE_HOME=home, **login),
        check=False,
        capture_output=True,
        text=True,
        timeout=120,
    )
    equal((done.returncode, "Ask anna to release the lock" in done.stderr), (1, True), done.stderr)
    for method, path, body in (
        ("PUT", "states/power", {"target": "rebooting"}),
        ("PUT", "states/power.json", ON),
        ("PUT", "states/power?target=power+on", None),
        ("PUT", "states/power/power%20on", None),
        ("PUT", "states/provision", {"target": "manage"}),
        ("PUT", "states/boot_mode", {"target": "uefi"}),
        ("PUT", "states/secure_boot", {"target": True}),
        ("PUT", "management/inject_nmi", {}),
        ("POST", "vendor_passthru?method=first_method", {"bar": "baz"}),
    ):
        refused(door.ben, method, f"{node}/{path}", body, lock)
    fault = door.ben.must(400, "PUT", f"{node}/states/provision", {"target": "abort"}).fault
    equal('"abort" can not be performed' in fault, True, f"Ironic's own answer: {fault}")
    door.ben.must(204, "PUT", f"{node}/management/boot_device", {"boot_device": "pxe"})
    equal(door.show(node)["power_state"], "power off")

    door.switch(door.anna, node, ON)
    second = hold(door.ben, node, "power_lock")
    refused(door.anna, "PUT", f"{node}/states/power", OFF, second)
    door.anna.must(204, "DELETE", lock)
    door.switch(door.ben, node, OFF)


def handler_by_name(door: Door) -> None:
    """Ironic's framework lets the argument `_method` choose the handler. Ironic then refuses that argument."""
    node = door.node("override")
    door.switch(door.anna, node, OFF)
    hold(door.anna, node, "power_lock")
    for path, form in (
        (f"{node}?_method=delete", b""),
        (node, b"_method=delete"),
        (f"{node}/states?_method=power&target=power+on", None),
    ):
        try:
            status = urllib.request.urlopen(
                urllib.request.Request(door.url + path, form, door.ben.headers), timeout=60
            ).status
        except urllib.error.HTTPError as error:
            status = error.code
        equal(status >= 400, True, f"{path}: {status}")
    settled(door.anna, node)
    equal(door.show(node)["power_state"], "power off")


def relatives(door: Door) -> None:
    host = door.node("host")
    dpu = door.node("dpu", parent_node=door.show(host)["uuid"])
    for locked, other in ((host, dpu), (dpu, host)):
        lock = hold(door.anna, locked, "power_lock")
        refused(door.ben, "PUT", f"{other}/states/power", ON, lock)
        door.anna.must(204, "DELETE", lock)
    door.switch(door.ben, dpu, ON)


def legal_hold(door: Door) -> None:
    node = door.node("evidence")
    deploy(node)
    entry = hold(door.counsel, node, "legal_hold", reference="CASE-7", reason="keep the disks")
    door.ben.must(202, "PUT", f"{node}/maintenance", {})
    for api in (door.ben, door.counsel):
        refused(api, "PUT", f"{node}/states/provision", {"target": "deleted"}, entry)
        refused(api, "DELETE", node, None, entry)
    refusals = [(user, json.loads(evidence)) for _, user, evidence in audit(door.show(node)["uuid"])[-4:]]
    wanted = [
        (user, *what) for user in ("ben", "counsel") for what in (("provision", "deleted"), ("delete_node", None))
    ]
    equal([(user, evidence["request"], evidence["target"]) for user, evidence in refusals], wanted)
    door.switch(door.ben, node, OFF)
    shown = door.show(node)
    equal((shown["provision_state"], "disks" in shown["maintenance_reason"]), ("active", False))
    door.counsel.must(204, "DELETE", f"{entry}?note=closed")
    door.ben.must(202, "PUT", f"{node}/states/provision", {"target": "deleted"})
    settled(door.ben, node)


def two_teams(door: Door) -> None:
    """Also what a program does that ends maintenance whenever it runs."""
    node = door.node("shared")
    for order in (1, -1):
        teams = ((door.anna, "CHG-1"), (door.ben, "CHG-2"))
        holds = [(api, hold(api, node, "operator_hold", reference=reference)) for api, reference in teams][::order]
        for api, entry in holds:
            refused(door.counsel, "DELETE", f"{node}/maintenance", None, entry)
            refused(door.counsel, "PATCH", node, [{"op": "replace", "path": "/maintenance", "value": False}], entry)
            equal(door.show(node)["maintenance"], True)
            api.must(204, "DELETE", entry)
        equal(door.show(node)["maintenance"], False)
    door.robot.must(204, "DELETE", hold(door.robot, node, "operator_hold"))


def times(start: int, end: int) -> dict[str, str]:
    """The fields of a window, in seconds from now."""
    now = datetime.datetime.now(datetime.UTC).replace(microsecond=0)
    return {key: (now + datetime.timedelta(seconds=s)).isoformat() for key, s in (("from", start), ("until", end))}


def window(door: Door) -> None:
    nodes = [door.node(f"rack12-{number}") for number in range(3)]
    for node in nodes:
        hold(door.anna, node, "scheduled_window", reference=door.name, **times(3600, 7200))
        equal(door.show(node)["maintenance"], False, "before the start")
    listed = door.ben.must(200, "GET", f"/apelora/v1/maintenance?planned=true&reference={door.name}").json
    equal([found["entry"]["planned"] for found in listed["maintenance"]], [True] * 3)
    for node in nodes:
        hold(door.anna, node, "scheduled_window", **times(2, 6))
    # The audit trail shows the start even if a slow machine misses the four seconds.
    wanted = ["maintenance.asserted", "maintenance.released"]
    uuids = [door.show(node)["uuid"] for node in nodes]
    eventually(lambda: all([row[0] for row in audit(u)[-2:]] == wanted for u in uuids), 60, "the windows to end")
    equal([door.show(node)["maintenance"] for node in nodes], [False] * 3)


def deletion(door: Door) -> None:
    node = door.node("running")
    uuid = door.show(node)["uuid"]
    deploy(node, INSTANCE)
    hold(door.anna, node, "hardware_failure", reason="RMA-77")
    equal("is associated with instance" in door.ben.must(409, "DELETE", node).fault, True)
    door.ben.must(202, "PUT", f"{node}/maintenance", {"reason": "scrap"})
    door.ben.must(204, "DELETE", node)
    requested, deleted = audit(uuid)[-2:]
    equal((requested[:2], deleted[:2]), (("node.deletion_requested", "ben"), ("node.deleted", "ben")))
    equal(sorted(entry["reason"] for entry in json.loads(deleted[2])["entries"]), ["RMA-77", "scrap"])


def no_permission(door: Door) -> None:
    """Ironic refuses each change in service, Apelora refuses it under a hold, and `maintenance set` permits it."""
    node, other = door.node("allocated", storage_interface="noop"), door.node("spare")
    uuid, spare = door.show(node)["uuid"], door.show(other)["uuid"]
    mac = f"52:54:00:00:{len(door.name):02}"
    port = door.anna.must(201, "POST", "/v1/ports", {"node_uuid": uuid, "address": f"{mac}:01"}).json["uuid"]
    group = door.anna.must(201, "POST", "/v1/portgroups", {"node_uuid": spare}).json["uuid"]
    deploy(node, INSTANCE.replace("1b", f"{len(door.name):02}"))
    allocation = door.anna.must(201, "POST", "/v1/allocations", {"node": uuid}).json["uuid"]
    LAB.database.write(f"""UPDATE ports SET internal_info = '{{"tenant_vif_port_id": "v"}}' WHERE uuid = '{port}'""")

    def replace(field: str, value: object) -> list[dict[str, Any]]:
        return [{"op": "replace", "path": f"/{field}", "value": value}]

    changes = [
        ("PATCH", f"/v1/ports/{port}", replace("address", f"{mac}:02"), 200),
        ("PATCH", f"/v1/ports/{port}", replace("pxe_enabled", False), 200),
        # Once it is permitted, this move fails in the SQL of Ironic 39 itself.
        ("PATCH", f"/v1/portgroups/{group}", replace("node_uuid", uuid), None),
        ("PATCH", node, replace("storage_interface", "fake"), 200),
        ("DELETE", f"/v1/allocations/{allocation}", None, 204),
        ("DELETE", f"{node}/allocation", None, None),
        ("PATCH", node, [{"op": "remove", "path": "/instance_uuid"}], None),
    ]
    # The newer Ironic ignores a VIF with the network interface of this lab.
    if not LAB.release.has_plugin:
        changes.append(("DELETE", f"/v1/ports/{port}", None, 204))
    for method, path, body, _ in changes:
        equal("hold" in door.ben.must(409, method, path, body).fault, False, "Ironic's own refusal")
    hold(door.anna, node, "operator_hold", reference="CHG-9")
    for method, path, body, _ in changes:
        equal("a hold does not give" in door.ben.must(409, method, path, body).fault, True, f"{method} {path}")
    door.ben.must(200, "PATCH", f"/v1/ports/{port}", [{"op": "add", "path": "/extra/rack", "value": "12"}])
    action, user, evidence = next(row for row in audit(uuid) if "delete_allocation" in row[2])
    equal((action, user, json.loads(evidence)["entries"][0]["reference"]), ("node.request_refused", "ben", "CHG-9"))
    door.ben.must(202, "PUT", f"{node}/maintenance", {"reason": "rewiring"})
    for method, path, body, status in changes:
        if status:
            door.ben.must(status, method, path, body)


def unreported_deletion() -> None:
    """What a gateway leaves behind if it dies while Ironic deletes the node."""
    door = Door("gateway")
    node = door.node("orphan")
    uuid = door.show(node)["uuid"]
    hold(door.anna, node, "operator_hold")
    client(LAB.apelora.url, "ben").must(200, "POST", f"/apelora/v1/nodes/{uuid}/deletion-begin", version="1.1")
    client(LAB.url, "ben").must(204, "DELETE", node)
    eventually(lambda: audit(uuid)[-1][:2] == ("node.deleted", "ben"), 60, "the server to record the deletion")


def without_apelora(door: Door) -> None:
    """First it hangs, then it is gone."""
    free, host = door.node("free"), door.node("held")
    dpu = door.node("held-dpu", parent_node=door.show(host)["uuid"])
    hold(door.anna, host, "power_lock")
    port = LAB.apelora.port
    LAB.apelora.process.send_signal(signal.SIGSTOP)
    try:
        door.switch(door.ben, free, ON)
        LAB.apelora.kill()
        door.switch(door.ben, free, OFF)
        for node in (host, dpu):
            equal("Apelora" in door.ben.must(503, "PUT", f"{node}/states/power", ON).fault, True)
        door.ben.must(503, "DELETE", host)
        door.ben.must(202, "DELETE", f"{free}/maintenance")
        door.ben.must(204, "DELETE", free)
    finally:
        LAB.apelora.kill()
        LAB.apelora.start(port)


def notifications() -> None:
    door = Door("plugin")
    node = door.node("announced")
    uuid = door.show(node)["uuid"]
    door.anna.must(202, "PUT", f"{node}/maintenance", {"reason": "disk"})
    door.anna.must(204, "DELETE", f"{node}/maintenance")
    entry = hold(door.anna, node, "operator_hold", reason="rack")
    door.ben.must(409, "POST", f"{node}/maintenance", {"type": "operator_hold"})
    door.robot.must(403, "DELETE", entry)
    door.anna.must(204, "DELETE", entry)
    lines = (LAB.folder / "ironic.log").read_text().splitlines()
    decode = json.JSONDecoder().raw_decode
    messages = [decode(line, line.index("{"))[0] for line in lines if "maintenance_set" in line and uuid in line]
    seen = [(m["event_type"], m["payload"]["ironic_object.data"]["maintenance_reason"]) for m in messages]
    held = "operator_hold: rack"
    changes = (("end", "disk"), ("end", None), ("end", held), ("error", held), ("end", None))
    wanted = [(f"baremetal.node.maintenance_set.{step}", why) for last, why in changes for step in ("start", last)]
    equal(seen, wanted)


CASES = [
    ("a locked node is switched only by the holder of its only lock", power_lock),
    ("no handler is reached by its name", handler_by_name),
    ("a lock stops the parent and the child", relatives),
    ("a legal hold stops undeploy and deletion", legal_hold),
    ("two teams release in either order, and unset ends neither hold", two_teams),
    ("a window on three nodes starts and ends by itself", window),
    ("a hold makes no running node deletable, and a deletion is audited", deletion),
    ("a hold permits nothing that Ironic refuses without it", no_permission),
    ("nodes in service do not need Apelora", without_apelora),
]


def through(name: str) -> list[tuple[str, Callable[[], None]]]:
    def run(case: Callable[[Door], None]) -> None:
        case(Door(name))

    return [(f"{name}: {title}", functools.partial(run, case)) for title, case in CASES]


GATEWAY = [
    ("Ironic and Apelora start", start),
    *through("gateway"),
    ("gateway: a deletion is audited without its report", unreported_deletion),
]
PLUGIN = [
    ("plugin: Ironic starts with it and with notifications", install_plugin),
    *through("plugin"),
    ("plugin: changes of maintenance are notified", notifications),
]


@steps(story("newest", [*GATEWAY, *PLUGIN]), story("oldest", GATEWAY))
def test_gate(lab, step):
    step()
