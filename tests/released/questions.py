"""What make_release.py asks a new release, and which part of each answer it records.

released.py does not need this file.
"""

import json
import re

from released import UUID, request
from released_hosts import ROOT

JSON = " --format json"
# Text that the program words. It is never compared, and only a stored one must still be there.
PROSE = set(
    [
        "sentence",
        "remedy",
        "headline",
        "brief",
        "clause",
        "values",
        "warning",
        "warnings",
        "title",
        "details",
        "detail",
        "summary",
        "event",
        "changes",
        "notes",
        "cause",
        "caveats",
        "unprotected_because",
        "why_unprotected",
        "unknown_because",
        "advice",
        "command",
        "shown_state",
        "error_message",
        "message",
        "text",
        "objections",
    ]
)
# Values that depend on the moment or on the build, and objects whose content no document shows.
UNSTABLE = re.compile(
    r".*_secs|.*_since|seq|next|version|m[ai][xn]_version|world|evidence|waiting|delivered_at|error|failing|responder|second"
)

NODE = """uuid name created_at updated_at description driver driver_info driver_internal_info extra properties
    instance_info instance_uuid owner lessee resource_class conductor_group shard maintenance maintenance_reason fault
    power_state provision_state provision_updated_at protected protected_reason retired retired_reason disable_power_off
    last_error"""
ENTRY = "uuid type reason reference scope asserted_by asserted_by_name asserted_by_project asserted_at extra"
HISTORY = (
    "uuid created_at severity event_type event conductor user project state target_provision_state duration_seconds"
)
AUDIT = """seq uuid at user user_name project scope epoch action outcome reason_code node_uuid node_name member
    hardware_uuid summary evidence"""
RECORD = """seq id member incarnation hardware_uuid status reason.code sent provider target mapping_sha256
    offline_for_secs members_total members_offline responder second last_online_at last_power_off_at epoch holder
    intent_at permit_at first_off_at final_at off_readings other_readings evidence.at evidence.kind evidence.outcome
    evidence.reason evidence.detail"""
PROOF = "id kind incarnation at record evidence recovery_started voided"
MEMBER = "name incarnation online distrusted held proof.kind proof.incarnation proof.stands"
USERS, HOSTS, PARTS = (
    "users.name users.role",
    "hosts.name hosts.address hosts.role hosts.state",
    "parts.key parts.value",
)


def below(key, paths):
    return " ".join(f"{key}.{path}" for path in paths.split())


def only(value, paths):
    """The parts of `value` that the dotted `paths` name. Lists are transparent."""
    if isinstance(value, list):
        return [only(it, paths) for it in value]
    if not isinstance(value, dict) or "" in paths:
        return value

    def rest(key):
        return [path.partition(".")[2] for path in paths if path.partition(".")[0] == key]

    return {key: only(it, rest(key)) for key, it in value.items() if rest(key)}


def without_prose(value, is_stored, is_prose=False):
    """In stored data, PROSE and the ids that it names stand for a sentence.

    Users' `extra` and a CSV header stay as they are.
    """
    if isinstance(value, list):
        return [without_prose(it, is_stored, is_prose) for it in value]
    if not isinstance(value, dict):
        return (
            " ".join(["PROSE", *re.findall(UUID, value)])
            if is_prose and isinstance(value, str) and " " in value
            else value
        )

    def is_left_out(key):
        return not is_stored and (
            (key in PROSE and not (key == "summary" and isinstance(value[key], dict))) or UNSTABLE.fullmatch(key)
        )

    return {
        key: it if key in ("extra", "columns") else without_prose(it, is_stored, key in PROSE)
        for key, it in value.items()
        if not is_left_out(key)
    }


def recorded(question, answer, is_stored):
    """The line for a question.

    `keep` names the fields of its answer that count; by default all do. `any_status` leaves the status out.
    """
    question = dict(question)
    keep, value = question.pop("keep", None), answer["json"]
    kept = {} if question.pop("any_status", False) else {"status": answer["status"]}
    if keep != "" and value is not None and answer["status"] < 400:
        kept["json"] = without_prose(value if keep is None else only(value, keep.split()), is_stored)
    assert kept and (kept.get("json") or not (is_stored and keep)), (question, answer)
    # These are the demo's addresses after a restore.
    if question.get("host") == "new" and "config show" in question["ask"]:
        kept["json"]["parts"] = [it for it in kept["json"]["parts"] if it["key"] != "setting/incus_url"]
    return {**question, "answer": kept}


def ask(text, keep=None, **more):
    return {"ask": text, **({} if keep is None else {"keep": keep}), **more}


def settled(lab, host, *names):
    until = {"json": {"hosts": [{"name": it, "state": "current"} for it in names]}}
    return ask("apelora host list" + JSON, HOSTS, lab=lab, host=host, until=until)


def stored(rig):
    """Reads every stored fact. A question `in_backup` is asked again of the restored backup."""

    def get(path):
        return json.loads(request(rig.server(), "GET", path)[1])

    yield ask("GET /v1/nodes/detail", below("nodes", NODE), in_backup=True)
    for node in get("/v1/nodes")["nodes"]:
        yield ask(f"GET /v1/nodes/{node['uuid']}/history?detail=true", below("history", HISTORY), in_backup=True)
    for query in "", "?planned=true":
        yield ask(
            f"GET /apelora/v1/maintenance{query} typed-1.1",
            below("maintenance", "node.uuid " + below("entry", ENTRY)),
            in_backup=True,
        )
    yield ask("GET /apelora/v1/audit", below("audit", AUDIT), in_backup=True)
    for member in get("/apelora/v1/members")["members"]:
        yield ask(
            f"GET /apelora/v1/members/{member['name']}",
            f"node_uuid hardware_uuid {below('member', MEMBER)} {below('proofs', PROOF)}",
        )
    yield ask("GET /apelora/v1/member-states", "states.member states.state")
    for record in get("/apelora/v1/fence/records")["records"]:
        yield ask(f"GET /apelora/v1/fence/records/{record['id']}", RECORD, in_backup=True)
        yield ask(f"apelora fence world {record['id']} | apelora fence replay", "members.member")
    for incident in get("/apelora/v1/incidents")["incidents"]:
        ended = " incident.returned_at instances.project instances.name instances.moved_to" * (
            incident["state"] == "ended"
        )
        yield ask(
            f"GET /apelora/v1/incidents/{incident['id']}",
            "incident.id incident.member incident.began_at records.id" + ended,
        )
    yield ask("GET /apelora/v1/incidents?open=true", "incidents.id incidents.began_at", database="outage")
    yield ask("apelora user list --http-basic-user-file users" + JSON, USERS)
    for user in "ada", "otto", "rita", "robot", "nobody":
        yield ask("GET /v1/nodes?limit=1", "", user=user)
    # A BMC is called unreachable only once its password was found.
    yield ask(
        "apelora bmc check --bmc-map bmc.json --incus-url unix:///dev/null/no.socket" + JSON,
        "member provider target failure.reason",
    )
    yield ask("GET /apelora/v1/targets", below("targets", "name kind host only_needs_person"))
    for name, text, keep in (
        ("json", "its message waits", "path id signed body.type body.timestamp"),
        ("heartbeat", "/ping", "path"),
        ("ntfy", '"topic"', "authorization body.topic"),
        ("pagerduty", "/pager", "dedup_prefix body.routing_key"),
    ):
        yield from (ask(f"apelora notify test {name}", ""), ask(f"notification with {text}", keep))
    yield ask("start without the database")
    yield ask("notification with /copy-json", "id signed body.type body.timestamp")
    yield ask("notification with /copy-pagerduty", "dedup_prefix body.routing_key body.event_action")
    yield ask("POST /apelora/v1/disable", "changed", body={})
    yield ask("apelora db restore backup.db --database-url sqlite://restored.db" + JSON, "enabled")

    def on(host, text, keep="", **more):
        return ask(text, keep, **{"lab": "hosts", "host": host, **more})

    for name in "s1", "s2", "s3":
        yield from (on(f"lease-{name}", "apelora-lease released"), on(f"lease-{name}", "apelora-lease show", "is_read"))
    yield on(
        "lease-s1",
        "apelora network-lease show" + JSON,
        "phase generation port open_ports members.name members.addresses",
        any_status=True,
    )
    yield on("s1", "apelora db upgrade")
    for host in "s1", "s2":
        yield from (
            on(host, "apelora config show" + JSON, PARTS),
            on(host, "apelora user list" + JSON, USERS),
            on(host, "start agent"),
        )
    yield from (
        on("s1", f"start {service} --config {ROOT}/etc/apelora/apelora.toml") for service in ("server", "worker")
    )
    yield settled("hosts", "s2", "s1", "s2")
    # These need root's account, the certificate of the pages, and the way from a member to another host's server.
    yield on("s1", "apelora audit list --action configuration.changed" + JSON, AUDIT, until={"status": 0})
    # Nobody has enabled HA here, so `dry_run = true`, or whatever replaces it, must keep the worker from acting.
    yield on(
        "s2",
        "apelora settings show" + JSON,
        "leader.dry_run " + below("map_entries", "member provider target uuid secrets"),
        until={"json": {"leader": {"current": True}}},
    )
    # Version 8 has the first BMC password. Version 2 has no account otto, and none of the later settings.
    for version in 8, 2:
        yield from (
            on("s1", f"apelora config undo --yes --to {version}"),
            settled("hosts", "s1", "s1", "s2"),
            on("s1", "apelora config show" + JSON, PARTS),
            on("s1", "file bmc-passwords.json", None),
            on("s2", "apelora user list" + JSON, USERS),
        )

    def new(text, keep="", **more):
        return on("new", text, keep, lab="restore", **more)

    yield from (
        new(RESTORE + " --lost s1"),
        settled("restore", "new", "s3"),
        new("apelora config show" + JSON, PARTS),
        new("apelora user list" + JSON, USERS),
        new("file bmc-passwords.json", None),
        new(f"start server --config {ROOT}/etc/apelora/apelora.toml"),
    )
    yield new("apelora audit list --action database.restored" + JSON, "action user", until={"status": 0})


RESTORE = f"apelora setup --yes --address 127.0.0.3 --restore {ROOT}/root/copy --backup {ROOT}/root/backup.db"


def offered(rig):
    """Uses what the documents show.

    `keep` names the documented fields of a command that does not print those of the API.
    """

    def get(path):
        return json.loads(request(rig.server(), "GET", path)[1])

    def typed(text, keep=None, **more):
        return ask(text + " typed-1.1", keep, **more)

    def command(text, keep=None, **more):
        return ask(f"apelora {text}{JSON}", keep, **more)

    entry, event = (get(f"/v1/nodes/rich/{key}")[key][0]["uuid"] for key in ("maintenance", "history"))
    incident = get("/apelora/v1/incidents")["incidents"][-1]["id"]
    yield ask("GET /", "versions.id versions.status default_version.id")
    for path in (
        "/v1",
        "/v1/drivers",
        "/v1/nodes 1.1",
        "/v1/nodes/rich",
        "/v1/nodes/rich 1.50",
        "/v1/nodes/rich/states",
        "/v1/nodes/nope",
        "/v1/nodes?limit=3&sort_key=name&sort_dir=desc",
        "/v1/nodes?maintenance=true&fields=name,maintenance_reason,fault",
        "/v1/nodes?owner=finance",
        "/v1/nodes?limit=x",
        "/v1/nodes/rich/maintenance",
        "/v1/nodes/rich/maintenance 1.115",
        f"/v1/nodes/rich/maintenance/{entry}",
        f"/v1/nodes/rich/history/{event}",
        "/v1/nodes/booked/maintenance?planned=true typed-1.1",
    ):
        yield ask(f"GET {path}")
    for path in (
        "",
        "/members/nope",
        "/maintenance?stale=true",
        "/maintenance?limit=2",
        "/maintenance?reference=CHG-1",
        "/maintenance?overdue=true",
        "/maintenance?author=otto&text=FAN",
        "/maintenance?author=zo%C3%AB.m%C3%BCller",
        "/fence/records",
        "/audit?limit=2",
        "/audit?format=jsonl&node=deleted",
        "/audit?format=csv",
        "/audit?action=cluster.member.fenced&outcome=success",
        "/audit?node=rich&sort_dir=desc&limit=2",
        "/audit?reference=CHG-5",
        "/audit?type=legal_hold",
        "/audit?member=nope",
        "/audit?action=nope",
        "/nodes/rich/release-check",
        "/nodes/rich/gate-check?action=power",
        "/nodes/booked/gate-check",
        "/targets",
        "/incidents?marker=x",
        "/incidents/20270101-000000-s9",
        "/availability?format=csv&days=90",
        "/availability?format=csv&days=7",
    ):
        yield typed(f"GET /apelora/v1{path}")
    yield from (
        ask(f"GET /apelora/v1/incidents{query}", "incidents.member")
        for query in ("?open=true", "?limit=1", "?member=s3")
    )
    yield ask(f"GET /apelora/v1/incidents/{incident}", "incident.member incident.members incident.state")
    # The server refuses an action that it does not know, and lists the others.
    for action in re.findall(r"[a-z]+(?:\.[a-z_]+)+", get("/apelora/v1/audit?action=zzzz")["error_message"]):
        yield ask(f"GET /apelora/v1/audit?action={action}&from=2099-01-01", "", documented=action)
    for text in (
        "node list",
        "node show rich",
        "node show nope",
        "node show",
        "history list rich",
        "node maintenance list rich",
        "hold list",
        "hold ls --planned",
        "hold list --overdue",
        "hold list --ref HOLD-1",
        "hold show named",
        "audit list --node deleted",
        "notify list",
        "node maintenance list --type legacy --text script",
        "availability --days 7",
        "member confirm-off s1 --reason x",
    ):
        yield command(text)
    yield from (
        command("incident list --member s3", "incidents.member incidents.state"),
        command("incident show @cluster", "incident.members"),
        command("db status", "former_nodes altered_migration write_problem"),
        command("version", ""),
        ask("apelora availability --format csv"),
        ask("apelora incident show s3 --format markdown"),
        ask("apelora completion bash"),
    )
    yield from (
        command(f"policy check baremetal:node:maintenance:add --role {role} --project p --owner p", "")
        for role in ("member", "reader")
    )

    def hold(**fields):
        return {"type": "operator_hold", "reason": "r", **fields}

    window = hold(
        type="scheduled_window", reference="CHG-8", until="2099-03-02T00:00:00Z", **{"from": "2099-03-01T00:00:00Z"}
    )
    yield from (
        ask("POST /v1/nodes", body={"driver": "fake-hardware", "name": "later"}),
        ask("POST /v1/nodes/later/maintenance", body=hold(extra={"a": 1})),
        ask("POST /v1/nodes/later/maintenance", body=hold(reason="twice")),
        ask("PUT /v1/nodes/later/maintenance", body={"reason": "flag"}),
        ask("PATCH /v1/nodes/later", body=[{"op": "add", "path": "/extra/a", "value": 1}]),
        ask("DELETE /v1/nodes/later/maintenance 1.115"),
    )
    result = """result released_entries.type released_entries.reference still_held_by.type still_held_by.reference
        still_planned.reference"""
    for text in (
        "add later --type hardware_failure --reason r",
        "add later --type hardware_failure --reason r",
        "add later --type legacy",
        "add later --type hardware_failure --reason another",
        "remove later --all",
        f"remove rich {entry}",
        f"remove rich {entry}",
        "set later --reason r",
        "unset later",
    ):
        yield command(f"node maintenance {text}", result)
    yield from (
        command("node set later --extra b=2"),
        command("node delete later", ""),
        command("node create --driver ipmi --name last"),
        ask("GET /apelora/v1/audit?node=later"),
        ask("GET /v1/nodes/rich?fields=maintenance,maintenance_reason"),
        command("hold add --nodes-from - --ref CHG-7 --dry-run", result, input="Rack;Node\r\n4;rich\r\n4;booked\r\n"),
    )
    for user, body in (
        ("rita", hold()),
        ("otto", hold(reference="CHG-7")),
        ("otto", hold(reference="CHG-7", reason="amended")),
        ("ada", hold(reference="CHG-7")),
        ("otto", window),
        ("otto", hold(type="legal_hold")),
        ("nobody", hold()),
    ):
        yield typed("POST /v1/nodes/last/maintenance", body=body, user=user)
    yield from (
        typed("DELETE /v1/nodes/last/maintenance", user="ada"),
        typed("DELETE /v1/nodes/last", user="ada"),
        typed("GET /v1/nodes/last/maintenance", user="rita"),
        typed("GET /apelora/v1/targets", user="rita"),
        typed("POST /v1/nodes", body={"driver": "fake-hardware"}, user="otto"),
    )
    yield from (typed("POST /apelora/v1/enable", "enabled", body={}, user=user) for user in ("otto", "robot", "ada"))
    for user, text in (
        ("robot", "hold release --ref CHG-7"),
        ("ada", "hold release --ref CHG-7"),
        ("otto", "hold release --ref CHG-4"),
        ("otto", "hold release --ref CHG-4"),
        ("otto", "hold release --ref NEVER-1"),
        ("ada", "hold release --ref CASE-9"),
        ("ada", "hold release --ref CASE-9 --note lifted"),
        ("otto", "hold add last --reason plain"),
        ("otto", "hold release last"),
        ("otto", "hold add rich --type power_lock --reason longer"),
        ("otto", "hold add last booked --type scheduled_window --ref CHG-9 --from 2099-04-01T22:00Z --until 4h"),
        ("otto", "node maintenance move --ref CHG-9 --from 2099-05-01T22:00Z"),
        ("ada", "node maintenance move --ref CHG-9 --from 2099-06-01T22:00Z"),
        ("otto", "node maintenance move --ref CHG-3 --until +2h"),
    ):
        yield command(text, result, user=user)
    for tail in "update_node/named", "boot_into_iso/rack3-n4", "nope/named":
        yield typed(f"POST /apelora/v1/change-checks/{tail}", body=[{"op": "remove", "path": "/instance_uuid"}])
    yield from (
        command("notify test json", "results.name results.delivered"),
        ask("notification with its message waits", "signed body"),
        command("notify test pagerduty", "results.name results.delivered"),
        command("notify remove heartbeat", "name"),
    )
    for text in (
        "backup new.db",
        "backup new.db",
        "restore new.db",
        *(f"restore {it} --database-url sqlite://second.db" for it in ("new.db", "users")),
    ):
        yield command(f"db {text}", "")

    # What depends on the leader's report is asked of the demo, because another version's report need not be understood.
    def demo(text, keep=None, **more):
        return ask(text + JSON * text.startswith("apelora "), keep, lab="demo", host="demo", **more)

    member = """member.name member.status member.online member.incarnation member.fenced member.provider
        member.condition.state member.condition.needs_person"""
    servers = [
        # A lease protects only from the leader's pass after its valve has opened.
        {"name": name, "network_lease": {"valve": valve}}
        | ({"protected_by": ["power-off", "cut-off"]} if valve == "open" else {})
        for name, valve in zip(("s1", "s2", "s3", "s4"), ("open", "open", "open", "released"), strict=True)
    ]
    status = (
        "level needs_person protected instances down summary "
        + below("servers", "name state protected protected_by")
        + " findings.code findings.level findings.members"
    )
    yield demo("apelora status", status, until={"status": 0, "json": {"protected": 4, "servers": servers}})
    yield from (
        demo("GET /apelora/v1/status", status),
        demo("apelora member list", member.replace("member.", "members.")),
        demo("apelora member show s1", member + " work_safety.is_safe"),
        demo("apelora fence explain s1 --all", "member condition.state guards.guard"),
        ask(
            "apelora fence explain s1 --world | apelora fence replay",
            "members.member members.guards.guard",
            lab="demo",
            host="demo",
        ),
        demo("apelora instance list", below("instances", "project name member activity protected")),
        demo("GET /apelora/v1/capacity", "current handles_failure servers.name"),
        demo("apelora bmc check", "unverified"),
        demo("apelora network-lease show", ""),
        demo("apelora member move-back s1 --dry-run", "member dry_run returned instances"),
        demo("POST /apelora/v1/members/s2/trust", body={"reason": "checked"}),
        demo("POST /apelora/v1/members/s2/confirm-off", body={"member": "s2", "incarnation": 1, "reason": "it runs"}),
    )
    for text in (
        "start s4 --if-safe",
        "start s4 --if-safe",
        "start s1 --if-safe",
        "stop s4",
        "stop s4",
        "start s9",
        "start s4 --evacuate --yes",
    ):
        yield demo(f"apelora member work {text}" + " --reason r" * text.startswith("start"), "is_safe")
    yield from (
        demo(
            "apelora member show s4",
            "member.condition.state",
            until={"json": {"member": {"condition": {"state": "evacuated"}}}},
        ),
        demo("POST /apelora/v1/members/s1/lock-if-safe", body={"reason": "r"}),
        demo("apelora member work stop s4", ""),
        demo("apelora disable --reason r", "enabled"),
        demo("apelora enable", "enabled"),
    )

    def on(host, text):
        return ask(text, "", lab="hosts", host=host)

    yield from (
        on("s1", "apelora db upgrade"),
        on("s1", "start agent"),
        on("s2", "start agent"),
        {**settled("hosts", "s1", "s1", "s2"), "keep": ""},
    )
    for host, text in (
        ("s2", "config set starts_per_server 16"),
        ("s1", "config set starts_per_server 65"),
        ("s1", "config unset bmc_boot_secs"),
        ("s1", "config undo --yes"),
        ("s1", "config undo --yes --to 99"),
        ("s1", "config apply --yes"),
        ("s1", "host add s4" + JSON),
        ("s1", "host add s2"),
        ("s1", "host rename s2 db2 --yes"),
        ("s1", "host remove db2 --yes"),
        ("s1", "host leave"),
        ("s1", "host leave --yes"),
        ("s1", "config show"),
    ):
        yield on(host, f"apelora {text}")
    yield from (
        ask(RESTORE + options, "", lab="hosts", host="new")
        for options in ("", " --ended s1=12345678", " --lost s1 --dry-run")
    )
