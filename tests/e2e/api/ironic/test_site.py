"""A week of holds at a site without a cluster: Apelora from its image, beside a real Ironic with a real Keystone."""

import contextlib
import datetime
import http.server
import json
import threading
import types
import urllib.parse

import identity
import pytest
from harness import Api, equal, eventually
from ports import free_port
from stories import steps, story

from api.ironic.container import Container
from api.ironic.lab import LAB

ANNA, BEN, TENANT, ROBOT = "system-admin", "system-member", "lessee-a-member", "system-service"
RACK = ["r12-1", "r12-2", "r12-3"]
SITE = types.SimpleNamespace()


class Chat(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        SITE.messages.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


def api(user, port=None):
    """A client of the door, or of another port."""
    headers = {"X-Auth-Token": identity.token(user), "OpenStack-API-Version": "baremetal-maintenance 1.1"}
    return Api(port or SITE.door, LAB.release.version, 60, headers)


def apelora(user, *arguments, code=0, port=None):
    """Runs `apelora` with a login to Keystone, by default against Apelora's own port."""
    if user not in SITE.people:
        SITE.people[user] = identity.Person(types.SimpleNamespace(api=lambda **_: None), user)
    done = SITE.people[user].run([identity.APELORA, *arguments, "--endpoint", f"http://127.0.0.1:{port or SITE.port}"])
    equal(done.returncode, code, done.stdout + done.stderr)
    return done.stdout + done.stderr


def holds(user, line, *more, code=0):
    """Runs `apelora node maintenance` through the door."""
    return apelora(user, "node", "maintenance", *line.split(), *more, code=code, port=SITE.door)


def says(text, *parts):
    equal([part for part in parts if part not in text], [], text)


def told(*parts):
    eventually(lambda: any(all(part in text for part in parts) for text in SITE.messages), 120, f"a message: {parts}")


def is_held(node):
    return api(ANNA).must(200, "GET", f"/v1/nodes/{node}").json["maintenance"]


def page(user, path):
    return api(user, SITE.port).must(200, "GET", path).text


def install():
    """Follows docs/container.md. The URL is Ironic's, as OpenStack-Ansible writes it."""
    LAB.ironic("start")
    for name in ["n1", "n2", "n3", *RACK]:
        node = {"driver": "fake-hardware", "name": name, "lessee": identity.PROJECTS["lessee-a"]}
        api(ANNA, urllib.parse.urlsplit(LAB.url).port).must(201, "POST", "/v1/nodes", node)
    authority = LAB.database.rows("SELECT @@ssl_cert")[0][0]
    url = LAB.database.url.replace("mysql:", "mysql+pymysql:") + "?charset=utf8&ssl_verify_cert=true"
    variables = {
        "APELORA_DATABASE_URL": f"{url}&ssl_ca={authority}",
        "APELORA_LISTEN": f"127.0.0.1:{SITE.port}",
        "APELORA_PROXY_HEADERS": "1",
        "APELORA_AUTH_STRATEGY": "keystone",
        "APELORA_KEYSTONE_URL": identity.PERSONAS["url"],
        "APELORA_KEYSTONE_USERNAME": "ironic",
        "APELORA_KEYSTONE_PASSWORD": "ironic-pw",
        "APELORA_MACHINE_ACCOUNTS": identity.persona(ROBOT)["user_id"],
    }
    SITE.server = server = Container(SITE.stack, LAB.work, [authority], **variables)
    equal(server.execute("id", "-u").stdout, "6386\n")
    unchecked = server.run("adopt", "--ironic-url", LAB.url, "--database-url", url)
    equal((unchecked.returncode, "certificate" in unchecked.stderr), (1, True), unchecked.stderr)
    adopted = server.run("adopt", "--ironic-url", LAB.url, "--guard")
    equal(adopted.returncode, 0, adopted.stderr)
    equal(server.is_healthy(), False, "before the start")
    server.start()
    own = f"http://127.0.0.1:{SITE.port}"
    if SITE.is_plugin:
        LAB.configure("[api]\n", f"[apelora]\nurl = {own}\n[api]\nmiddleware = apelora\n")
        SITE.door = urllib.parse.urlsplit(LAB.url).port
    else:
        SITE.door = free_port()
        addresses = {"LISTEN": f"127.0.0.1:{SITE.door}", "IRONIC_URL": LAB.url, "APELORA_URL": own}
        Container(
            SITE.stack, LAB.work, SERVICE="gateway", **{f"APELORA_GATEWAY_{k}": v for k, v in addresses.items()}
        ).start()
    chat = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Chat)
    threading.Thread(target=chat.serve_forever, daemon=True).start()
    apelora(ANNA, "notify", "add", "slack", f"http://127.0.0.1:{chat.server_port}/hook")
    told("Notifications are set up", "No node is held")


def two_teams():
    holds(ANNA, "add n1 --type operator_hold --ref CHG-1")
    holds(BEN, "add n1 --type operator_hold --ref NET-7")
    says(holds(BEN, "unset n1", code=1), ANNA, "CHG-1")
    seen = [holds(ANNA, "list n1"), page(ANNA, "/ui/holds"), page(BEN, "/ui/nodes/n1"), page(ANNA, "/ui/audit")]
    for text in [*seen, apelora(ANNA, "audit", "list"), apelora(ANNA, "history", "list", "n1")]:
        says(text, ANNA, BEN)
    entries = api(ANNA).must(200, "GET", "/v1/nodes/n1/maintenance").json["maintenance"]
    wanted = [(identity.persona(user)["user_id"], user) for user in (ANNA, BEN)]
    equal([(entry["asserted_by"], entry["asserted_by_name"]) for entry in entries], wanted)
    for text in (holds(TENANT, "list n1"), holds(TENANT, "list --all-nodes -f json"), page(TENANT, "/ui/holds")):
        equal((ANNA in text, "operator_hold" in text or "Operator hold" in text), (False, True), text)
    equal(json.loads(holds(TENANT, f"list --author {ANNA} -f json")), [])


def nothing_is_red():
    says(apelora(BEN, "status"), "1 node is out of service, for 2 holds")
    text = page(BEN, "/ui/")
    says(text, "<title>Holds", "NET-7")
    equal([word for word in ("Action required", "protected", "Instances") if word in text], [])
    metrics = page(ANNA, "/metrics")
    says(metrics, "apelora_cluster_exists 0")
    equal("apelora_cluster_needs_person 1" in metrics, False)
    says(holds(ANNA, "remove --ref CHG-1"), f"still held by {BEN}")
    holds(BEN, "remove --ref NET-7")
    equal(is_held("n1"), False)


def rack_window():
    says(holds(ANNA, "add --type scheduled_window --ref CHG-12 --from 3d --until 4h", *RACK), "3 planned", "power_lock")
    told(f"Planned by {ANNA}", "CHG-12")
    says(holds(BEN, "move --ref CHG-12 --from", "in 4d", code=1), "Only its author")
    says(holds(ANNA, "move --ref CHG-12 --from", "in 10d"), "3 moved")
    equal([is_held(node) for node in RACK], [False] * 3)
    holds(ANNA, "move --ref CHG-12 --from now --until 40s")
    eventually(lambda: is_held(RACK[0]), 60, "the window to start")
    told("soon", "CHG-12", ANNA, "Ironic then powers on")
    eventually(lambda: not any(map(is_held, RACK)), 120, "the windows to end")


def legal_hold():
    LAB.database.write("UPDATE nodes SET provision_state = 'active' WHERE name = 'n2'")
    holds(ANNA, "add n2 --type legal_hold --ref CASE-7 --reason subpoena")
    for _ in range(3):
        says(api(BEN).must(403, "PUT", "/v1/nodes/n2/states/provision", {"target": "deleted"}).fault, "CASE-7")
    [row] = json.loads(apelora(ANNA, *f"audit list --outcome refused --node n2 --actor {BEN} -f json".split()))
    says(row["summary"], "provision (deleted)", BEN, "n2", f"legal_hold CASE-7 of {ANNA}")
    equal("subpoena" in holds(TENANT, "list n2"), False)
    holds(ANNA, "remove n2 --ref CASE-7 --note acquitted")
    told("Released by", "legal_hold")
    equal([text for text in SITE.messages if "subpoena" in text or "acquitted" in text], [])


def typo_and_forgotten_hold():
    holds(BEN, "add n3 --type hardware_failure --ref RMA-3 --reason dsik")
    says(holds(BEN, "add n3 --type hardware_failure --ref RMA-3 --reason disk"), "amended")
    long_ago = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=100)
    LAB.database.write(f"UPDATE node_maintenance SET asserted_at = '{long_ago:%F %T}'")
    for author in (BEN, identity.persona(BEN)["user_id"]):
        says(holds(ANNA, f"list --older-than 90d --author {author}"), "n3", BEN, "disk")
    holds(ANNA, "remove --ref RMA-3")


def old_reason_becomes_typed():
    api(BEN).must(202, "PUT", "/v1/nodes/n1/maintenance", {"reason": "HW_ERR: fan"})
    says(holds(ANNA, "list --type legacy --text HW_ERR"), "n1", BEN)
    holds(ANNA, "add n1 --type hardware_failure --reason fan")
    says(holds(ANNA, "remove n1 --reason", "HW_ERR: fan"), f"still held by {ANNA}")
    equal(is_held("n1"), True)


def program():
    robot = api(ROBOT)
    entry = robot.must(201, "POST", "/v1/nodes/n1/maintenance", {"type": "operator_hold"}).json["uuid"]
    robot.must(403, "DELETE", "/v1/nodes/n1/maintenance")
    robot.must(204, "DELETE", f"/v1/nodes/n1/maintenance/{entry}")
    equal(is_held("n1"), True)


def stop():
    equal([text for text in SITE.messages if "Action required" in text], [])
    equal(SITE.server.stop(), 0, "exit code after SIGTERM")
    equal(SITE.server.is_healthy(), False)
    counts = LAB.database.rows(
        "SELECT evidence FROM apelora_audit WHERE outcome = 'refused' AND node_name = 'n2' ORDER BY seq"
    )
    equal([json.loads(evidence)["requests"] for (evidence,) in counts], [1, 2], "repeats of the refused request")


WEEK = [
    ("the image adopts Ironic's database by Ironic's URL, and gets healthy", install),
    # These two come first, because the pauses between messages about holds grow.
    ("a legal hold refuses with a trace, and its text reaches no message", legal_hold),
    ("a rack's window is planned, moved, and announced before it ends", rack_window),
    ("two people hold a node and see each other's names, and a tenant sees neither", two_teams),
    ("nothing is red", nothing_is_red),
    ("a typo is amended, and a forgotten hold is found by its author's name", typo_and_forgotten_hold),
    ("an old reason becomes a typed hold without a gap", old_reason_becomes_typed),
    ("a program releases its own hold and no other", program),
    ("the container stops cleanly, and has counted the repeats", stop),
]


@pytest.fixture(scope="module")
def site(root, keystone, lab):
    with contextlib.ExitStack() as stack, pytest.MonkeyPatch.context() as patch:
        patch.setenv("IRONIC_KEYSTONE", identity.PERSONAS["url"])
        vars(SITE).update(port=free_port(), messages=[], people={}, is_plugin=lab == "plugin", stack=stack)
        yield


@steps(story("plugin", WEEK), story("gateway", WEEK))
def test_site(site, step):
    step()
