"""Chooses the questions that are recorded for a new release."""

import json
import re
from collections.abc import Callable
from typing import Any

from rig import OUTAGE_DUMP, Question, Rig, request

# These change while an incident lasts.
GROWING = ["away_secs", "longest_downtime_secs", "downtime_secs", "not_watched_since", "notes"]


def questions(rig: Rig) -> list[Question]:
    """The questions for a new fixture. Those that need a current leader report come first, writes last."""

    def get(path: str) -> Any:
        return json.loads(request(rig.port, "GET", path)[1])

    paths = get("/openapi.json")["paths"]
    members = [m["name"] for m in get("/apelora/v1/members")["members"]]
    nodes = get("/v1/nodes")["nodes"]
    reads = ["/apelora/v1/members", "/apelora/v1/settings"]
    reads += [f"/apelora/v1/members/{m}{tail}" for m in members for tail in ("", "/explain")]
    reads += [p for p in ("/apelora/v1/member-states", "/apelora/v1") if p in paths]
    commands = ["member list", "settings show"] + [
        f"{verb} {m}" for m in members[-2:] for verb in ("member show", "fence explain")
    ]
    asked: list[Question] = [{"request": f"GET {path}"} for path in reads]
    asked += [{"command": (c + " --format json").split()} for c in commands]

    reads = [
        "/",
        "/v1",
        "/v1/drivers",
        "/v1/nodes/detail",
        "/v1/nodes 1.1",
        "/v1/nodes/rich 1.50",
        "/v1/nodes/rich/states",
        "/v1/nodes?limit=3&sort_key=name&sort_dir=desc",
        "/v1/nodes?maintenance=true&fields=name,maintenance_reason,fault",
        "/v1/nodes?owner=finance",
        "/v1/nodes/nope",
        "/v1/nodes/rich/maintenance 1.115",
        "/v1/nodes?limit=x",
        "/apelora/v1/members/nope",
        "/apelora/v1/maintenance",
        "/apelora/v1/maintenance?stale=true",
        "/apelora/v1/maintenance?limit=2",
        "/apelora/v1/fence/records",
        "/apelora/v1/audit",
        "/apelora/v1/audit?format=csv&limit=12",
        "/apelora/v1/audit?format=jsonl&node=deleted",
        "/apelora/v1/audit?action=cluster.member.fenced&outcome=success",
        "/apelora/v1/audit?sort_dir=desc&limit=2",
    ]
    reads += [f"/v1/nodes/{n['uuid']}/{tail}" for n in nodes for tail in ("maintenance", "history?detail=true")]
    reads += [f"/apelora/v1/fence/records/{r['id']}" for r in get("/apelora/v1/fence/records")["records"]]
    entry = get("/v1/nodes/rich/maintenance")["maintenance"][0]["uuid"]
    reads += [
        f"/v1/nodes/rich/maintenance/{entry}",
        f"/v1/nodes/rich/history/{get('/v1/nodes/rich/history')['history'][0]['uuid']}",
    ]
    reads += ["/apelora/v1/nodes/rich/release-check"] if "/apelora/v1/nodes/{node_ident}/release-check" in paths else []
    commands = [
        "version",
        "node list",
        "node show rich",
        "node show nope",
        "node maintenance list rich",
        "history list rich",
        "node maintenance list --all-nodes",
        "audit list --node deleted",
        "node maintenance add rich --type legacy",
        "node show",
        f"member confirm-off {members[0]} --reason x",
        "policy check",
        "policy check baremetal:node:maintenance:add --role member --project p --owner p",
        "policy check baremetal:node:maintenance:add --role reader --project p --owner p",
    ]
    asked += [{"request": f"GET {path}"} for path in reads]
    asked += [{"command": (c + " --format json").split()} for c in commands]
    worlds = [rig.run("fence", "explain", members[-1], "--world").stdout]
    worlds += [
        json.dumps(r["evidence"]["world"]) for r in get("/apelora/v1/audit")["audit"] if "world" in r["evidence"]
    ]
    asked += [{"command": ["fence", "replay"], "input": world} for world in dict.fromkeys(worlds)]

    writes: list[Question] = [
        {"request": "POST /v1/nodes", "body": {"driver": "fake-hardware", "name": "later"}},
        {
            "request": "POST /v1/nodes/later/maintenance",
            "body": {"type": "operator_hold", "reason": "r", "extra": {"a": 1}},
        },
        {"request": "POST /v1/nodes/later/maintenance", "body": {"type": "operator_hold", "reason": "twice"}},
        {"request": "PUT /v1/nodes/later/maintenance", "body": {"reason": "flag"}},
        {"request": "PATCH /v1/nodes/later", "body": [{"op": "add", "path": "/extra/a", "value": 1}]},
        {"request": "DELETE /v1/nodes/later/maintenance 1.115"},
        {"request": f"POST /apelora/v1/members/{members[1]}/trust", "body": {"reason": "checked"}},
        {
            "request": f"POST /apelora/v1/members/{members[1]}/confirm-off",
            "body": {"member": members[1], "incarnation": 1, "reason": "it runs"},
        },
    ]
    commands = [
        "node maintenance add later --type hardware_failure --reason r",
        "node maintenance add later --type hardware_failure --reason r",
        "node maintenance add later --type hardware_failure --reason another",
        "node maintenance remove later --all",
        f"node maintenance remove rich {entry}",
        f"node maintenance remove rich {entry}",
        "node maintenance set later --reason r",
        "node maintenance unset later",
        "node set later --extra b=2",
        "node delete later",
        "node create --driver ipmi --name last",
    ]
    writes += [{"command": (c + " --format json").split()} for c in commands]
    writes += [
        {"request": "GET /apelora/v1/audit?node=later"},
        {"request": "GET /v1/nodes/rich?fields=maintenance,maintenance_reason"},
    ]
    if rig.accounts_port:
        asked += reads_about_holds_and_targets(rig, get)
        writes += writes_by_accounts()
    if (rig.release / "backup.db.gz").exists():
        asked += reads_about_incidents(get)
        # With the network lease, the command `disable` waits for agents that do not run here.
        writes = [w for w in writes if w.get("command", [""])[0] != "disable"]
        writes += moves_and_change_checks() + backups_and_restores()
    if (rig.release / OUTAGE_DUMP).exists():
        asked += reads_about_outages() + csv_exports()
        writes += ambiguous_moves()
        writes += [json_command("db restore backup.db --database-url sqlite://second.db", loose=["bytes", "kept"])]
        # `not_watched_secs` covers the last 30 days, so only the copy `recent` has a stable value.
        for question in asked + writes:
            if "incident" in str(question) and question.get("database") != "recent":
                question["loose"] = [*question.get("loose", []), "not_watched_secs"]
    return asked + [{**w, "after_write": True} for w in writes]


def json_command(text: str, **more: Any) -> Question:
    return {"command": (text + " --format json").split(), "loose": ["details"], **more}


def typed(text: str, **more: Any) -> Question:
    return {"request": text + " typed-1.1", **more}


def reads_about_holds_and_targets(rig: Rig, get: Callable[[str], Any]) -> list[Question]:
    """The reads for a release that has accounts: references, windows, the verdict, targets and the BMC map."""
    record = get("/apelora/v1/fence/records")["records"][0]["id"]
    # The server refuses an action that it does not know, and lists the others.
    actions = re.findall(r"[a-z]+(?:\.[a-z_]+)+", get("/apelora/v1/audit?action=zzzz")["error_message"])
    plain = ["status", "instances", "targets", f"fence/records/{record}/world"]
    plain += [f"audit?action={action}&from=2099-01-01" for action in actions]
    holds = [f"maintenance?{query}" for query in ("planned=true", "reference=CHG-1", "overdue=true")]
    holds += ["maintenance?author=otto&text=FAN", "audit?reference=CHG-5", "audit?type=legal_hold&format=csv"]
    holds += ["nodes/rich/gate-check?action=power", "nodes/booked/gate-check"]
    lists = ["instance list", "notify list", "node maintenance list --planned", "node maintenance list --overdue"]
    return [
        *({"request": f"GET /apelora/v1/{path}"} for path in plain),
        *(typed(f"GET /apelora/v1/{path}") for path in holds),
        typed("GET /v1/nodes/rich/maintenance"),
        typed("GET /v1/nodes/booked/maintenance?planned=true"),
        *map(json_command, ["status", *lists, "user list --http-basic-user-file users"]),
        json_command("db status", loose=["found", "wanted"]),
        json_command("bmc check --bmc-map bmc.json --incus-url unix:///dev/null/no.socket", loose=["took_ms"]),
        json_command(
            "node maintenance add --nodes-from - --type operator_hold --ref CHG-7 --dry-run",
            input="Rack;Node\r\n4;rich\r\n4;booked\r\n",
        ),
        {"command": ["fence", "replay"], "input": rig.run("fence", "world", record).stdout},
    ]


def writes_by_accounts() -> list[Question]:
    """Changes by each role, and the messages that follow."""

    def add(user: str, **fields: str) -> Question:
        body = {"type": "operator_hold", "reason": "r", **fields}
        return typed("POST /v1/nodes/last/maintenance", body=body, user=user)

    period = {"from": "2099-03-01T00:00:00Z", "until": "2099-03-02T00:00:00Z"}
    switches = [("otto", "enable"), ("robot", "enable"), ("ada", "disable"), ("ada", "enable")]
    changes = [
        ("robot", "remove --ref CHG-7"),
        ("ada", "remove --ref CHG-7"),
        ("otto", "remove --ref CHG-4"),
        ("ada", "remove --ref CASE-9"),
        ("ada", "remove --ref CASE-9 --note lifted"),
        ("otto", "add rich --type power_lock --reason longer"),
        ("otto", "add last booked --type scheduled_window --ref CHG-9 --from 2099-04-01T22:00Z --until 4h"),
    ]
    return [
        add("rita"),
        add("otto", reference="CHG-7"),
        add("otto", reference="CHG-7", reason="amended"),
        add("ada", reference="CHG-7"),
        add("otto", type="scheduled_window", reference="CHG-8", **period),
        add("otto", type="legal_hold"),
        add("nobody"),
        typed("DELETE /v1/nodes/last/maintenance", user="ada"),
        typed("DELETE /v1/nodes/last", user="ada"),
        typed("GET /v1/nodes/last/maintenance", user="rita"),
        typed("GET /apelora/v1/targets", user="rita"),
        typed("POST /v1/nodes", body={"driver": "fake-hardware"}, user="otto"),
        *(typed(f"POST /apelora/v1/{verb}", body={}, user=user) for user, verb in switches),
        *(json_command(f"node maintenance {text}", user=user) for user, text in changes),
        json_command("disable --reason again", user="ada"),
        json_command("notify test json", user="ada"),
        {"received": "its message waits"},
        json_command("notify test ntfy", user="ada"),
        {"received": '"topic"', "loose": ["title", "message"]},
        json_command("notify remove heartbeat", user="ada"),
    ]


def reads_about_incidents(get: Callable[[str], Any]) -> list[Question]:
    """The reads for a release that has a backup: incidents, availability, capacity and the names of users."""
    incidents = get("/apelora/v1/incidents")["incidents"]
    loose = {f"/{it['id']}": ["notes"] if it["state"] == "ended" else GROWING for it in incidents}
    tails = ["", "?open=true", "?limit=1", f"?marker={incidents[0]['id']}", "?marker=x", "/20270101-000000-s9"]
    loose |= dict.fromkeys(tails, GROWING)
    searches = ["maintenance?author=zo%C3%AB.m%C3%BCller", "audit?node=named&format=csv", "audit?member=nope"]
    searches += ["audit?from=2099-01-01&until=2099-01-01"]
    commands = [f"incident {verb} {member}" for verb in ("list --member", "show") for member in ("s3", "s1")]
    recent = {"database": "recent", "slack": 10, "loose": ["known_since"]}
    return [
        *({"request": f"GET /apelora/v1/incidents{tail}", "loose": keys} for tail, keys in loose.items()),
        {"request": "GET /apelora/v1/capacity", "loose": ["title"]},
        typed("GET /v1/nodes/named/maintenance"),
        *(typed(f"GET /apelora/v1/{path}") for path in searches),
        *(json_command(text, loose=["not_watched_since", "notes"]) for text in [*commands, "availability --days 7"]),
        {"request": "GET /apelora/v1/availability", **recent},
        json_command("availability --days 90", **recent),
    ]


def moves_and_change_checks() -> list[Question]:
    """Follows `writes_by_accounts`, which plans CHG-9 and removes CHG-4."""
    changes = [
        ("otto", "node maintenance move --ref CHG-9 --from 2099-05-01T22:00Z"),
        ("ada", "node maintenance move --ref CHG-9 --from 2099-06-01T22:00Z"),
        ("otto", "node maintenance remove --ref CHG-4"),
        ("otto", "node maintenance remove --ref NEVER-1"),
        ("otto", "member dismiss s1 --reason looked"),
        ("ada", "member dismiss s1 --reason looked"),
    ]
    checks = ["update_node/named", "boot_into_iso/named", "boot_into_iso/rack3-n4", "nope/named"]
    patch = [{"op": "remove", "path": "/instance_uuid"}]
    return [
        *(json_command(text, user=user) for user, text in changes),
        *(typed(f"POST /apelora/v1/change-checks/{tail}", body=patch) for tail in checks),
    ]


def backups_and_restores() -> list[Question]:
    """Restores the release's backup and a new one, and reads what the first has."""
    commands = [
        "restore backup.db --database-url sqlite://restored.db",
        "backup new.db",
        "backup new.db",
        "restore new.db",
        "restore new.db --database-url sqlite://second.db",
        "restore users --database-url sqlite://second.db",
    ]
    reads = [
        "/v1/nodes?fields=name,maintenance_reason",
        "/v1/nodes/rich/maintenance",
        "/v1/nodes/named/maintenance",
        "/apelora/v1/maintenance?planned=true",
        "/apelora/v1/incidents",
        "/apelora/v1/audit?action=database.restored",
    ]
    return [
        *(json_command(f"db {text}", loose=["bytes", "kept"]) for text in commands),
        *(typed(f"GET {path}", database="restored", loose=[*GROWING, "seq"]) for path in reads),
    ]


def reads_about_outages() -> list[Question]:
    """The reads about an outage of the whole cluster, both after it and during it."""
    during = {"database": "outage", "loose": [*GROWING, "title", "details"]}
    paths = ["status", "members", "incidents?open=true", "capacity"]
    latest = {"database": "recent", "slack": 10, "loose": [*GROWING, "incidents", "next"]}
    return [
        json_command("incident show @cluster", loose=["notes"]),
        {"command": ["incident", "show", "@cluster", "--format", "markdown"]},
        *(json_command(f"incident list --member {member}", loose=GROWING) for member in ("@cluster", "S3")),
        {"request": "GET /apelora/v1/incidents?limit=1", **latest},
        {"request": "GET /ui/docs/search?text=restore"},
        *({"request": f"GET /apelora/v1/{path}", **during} for path in paths),
        *(json_command(text, **during) for text in ("status", "incident show @cluster", "fence explain s1")),
    ]


def csv_exports() -> list[Question]:
    """The rows of the CSV exports, and the order of their columns."""
    availability, audit = "GET /apelora/v1/availability?format=", "GET /apelora/v1/audit?"
    recent = {"database": "recent", "slack": 10}
    return [
        *({"request": f"{audit}action=cluster.outage.{event}&format=csv"} for event in ("began", "ended")),
        {"request": f"{audit}format=csv&limit=1", "columns": 15},
        *({"request": availability + tail, **recent} for tail in ("csv", "csv&days=90", "csv&days=7", "xlsx")),
        {"request": f"{availability}csv", "columns": 11, "user": "rita"},
        {"request": f"{availability}csv&days=30", "user": "nobody"},
        {"command": ["availability", "--days", "365", "--format", "csv"], **recent},
        {"command": ["availability", "--format", "csv"], "columns": 11},
    ]


def ambiguous_moves() -> list[Question]:
    """Moves of a window that must be refused, because the new time is ambiguous."""
    move = ["node", "maintenance", "move", "--ref"]
    return [
        {"command": [*move, "CHG-3", "--until", "+2h"], "user": "otto"},
        {"command": [*move, "CHG-9", "--from", "Sun 22:00"], "user": "otto"},
    ]
