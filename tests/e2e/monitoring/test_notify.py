"""Messages from the built program to real receivers on loopback."""

import base64
import contextlib
import datetime
import itertools
import json
import pathlib
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from typing import Any

import pytest
import standardwebhooks
from databases import Sqlite
from demo import Demo
from harness import APELORA, ROOT, Server, apelora, clean_environment, equal, eventually
from receivers import AUTHORITY, PATIENCE, MailServer, Ntfy, Proxy, Request, Webhook

KEY = "whsec_" + base64.b64encode(b"SECRET key of thirty-two bytes..").decode()
# What a careless or unkind person might give as the reason of a hold.
REASON = "@channel <!here> [pay](https://pay.example/) `rm -r`\r\nBcc: x@pay.example\r\n.\r\nGröße \u202e"

Stack = contextlib.ExitStack


def notify(service: Any, *arguments: str, stdin: str = "", code: int = 0) -> str:
    """Runs `apelora notify`, and checks that it prints no secret."""
    line = [APELORA, "notify", *arguments, "--endpoint", service.url]
    done = subprocess.run(line, env=clean_environment(), input=stdin, text=True, capture_output=True, timeout=PATIENCE)
    output = done.stdout + done.stderr
    equal(done.returncode, code, f"exit code of notify {arguments}: {output}")
    assert "SECRET" not in output, output
    return output


def add_signed(service: Any, name: str, webhook: Webhook, *options: str) -> None:
    stdin = f"{webhook.url}/SECRET\n{KEY}\n"
    notify(service, "add", "json", "--name", name, "--secret-file", "-", *options, stdin=stdin)


def verified(request: Request) -> Any:
    return standardwebhooks.Webhook(KEY).verify(request.body, request.headers)


def types(webhook: Webhook) -> list[str]:
    return [verified(request)["type"] for request in webhook.accepted]


def messages(webhook: Webhook) -> list[Any]:
    """Returns the accepted messages in order. One that was sent again counts once."""
    return list({request.headers["webhook-id"]: verified(request) for request in list(webhook.accepted)}.values())


def targets(service: Any) -> dict[str, Any]:
    return {target["name"]: target for target in service.api().must(200, "GET", "/apelora/v1/targets").json["targets"]}


def verdict(service: Any) -> Any:
    return service.api().must(200, "GET", "/apelora/v1/status").json


def wait(check: Callable[[], Any], what: str) -> Any:
    def slowly() -> Any:
        return check() or time.sleep(0.1)

    return eventually(slowly, PATIENCE, what)


def hold(service: Any, node: str, reason: str = "fan") -> None:
    api = service.api()
    api.must(201, "POST", "/v1/nodes", {"driver": "fake-hardware", "name": node})
    api.must(201, "POST", f"/v1/nodes/{node}/maintenance", {"type": "operator_hold", "reason": reason})


def start_server(stack: Stack, work: pathlib.Path, url: str = "", name: str = "server") -> Server:
    """Starts a server that trusts the receivers' certificates and logs all it can."""
    AUTHORITY.cert_pem.write_to_path(work / "ca.pem")
    environment = {"SSL_CERT_FILE": str(work / "ca.pem"), "APELORA_LOG": "debug"}
    return stack.enter_context(Server(work, url or Sqlite(work).url, name=name, **environment))


def start_demo(stack: Stack) -> Demo:
    demo = stack.enter_context(Demo())
    wait(lambda: verdict(demo)["level"] == "protected", "the demo is protected")
    return demo


def assert_no_secret(server: Server) -> None:
    audit = server.api().must(200, "GET", "/apelora/v1/audit").text
    assert "notify.target.added" in audit, audit
    for text in (server.log(), audit, notify(server, "list", "--format", "json"), json.dumps(verdict(server))):
        assert "SECRET" not in text and KEY[6:] not in text, text


def assert_inert(text: str) -> None:
    assert "Größe" in text, text
    for active in ("@channel", "](", "://", "pay.example", "`", "\nBcc", "\u202e"):
        assert active not in text, f"{active!r} in {text!r}"


def test_a_failure_in_the_demo(stack: Stack) -> None:
    """A failure in the demo is one alarm, one summary and the all-clear."""
    demo, everything, pager, heartbeat = start_demo(stack), Webhook(stack), Webhook(stack), Webhook(stack)
    add_signed(demo, "everything", everything)
    add_signed(demo, "pager", pager, "--only-needs-person")
    notify(demo, "add", "heartbeat", f"{heartbeat.url}/SECRET", "--secret-file", "-", stdin="token\n")
    pager.wait_for("target.added")
    beat = heartbeat.wait_for("")
    equal((beat.path, beat.body, beat.headers["authorization"]), ("/SECRET", b"", "Bearer token"))

    demo.play("break", "s3")
    wait(lambda: verdict(demo)["level"] != "protected", "the verdict changes")
    changed_at = time.monotonic()
    first = everything.wait_for("verdict.changed")
    print(f"# the first message arrived {first.at - changed_at:.1f} s after the verdict had changed")
    summary = verified(pager.wait_for("recovery.finished"))["data"]
    equal((summary["severity"], summary["needs_person"], summary["members"]), ("critical", True, ["s3"]))
    title = r"s3 is fenced \(BMC power-off\)\. 2 instances are down\. Action required\."
    outcome = title + r"\s+.* run again\. batch is left stopped\. cache and licence are down"
    assert re.search(outcome, summary["text"]), summary

    def since_summary(webhook: Webhook) -> list[str]:
        kinds = (message["type"] for message in messages(webhook))
        return list(itertools.dropwhile(lambda kind: kind != "recovery.finished", kinds))

    def alarms_before_summary(webhook: Webhook) -> list[str]:
        """A busy machine may add true messages, such as a change of the leader. They are no alarms about s3."""
        before = itertools.takewhile(lambda message: message["type"] != "recovery.finished", messages(webhook))
        contents = [message["data"] for message in before]
        return [data["title"] for data in contents if data["members"] == ["s3"] and data["severity"] != "info"]

    everything.wait_for("recovery.finished")
    equal((alarms_before_summary(everything), alarms_before_summary(pager)), (["Failure detected: s3"], []))

    demo.play("heal", "s3")
    demo.move_back("s3")
    wait(lambda: all("verdict.all_clear" in since_summary(hook) for hook in (everything, pager)), "the all-clear")
    for webhook in (everything, pager):
        equal(types(webhook)[0], "target.added")
        equal([kind for kind in since_summary(webhook) if kind.startswith("recovery.")], ["recovery.finished"])
    wait(lambda: len(heartbeat.accepted) > 1, "the second heartbeat")
    assert heartbeat.accepted[1].at - beat.at > 49, "heartbeats come every 50 s"
    for request in everything.accepted:
        print(f"# {request.json['data']['title']} | {request.json['data']['text']!r}")


def test_no_worker_leads(stack: Stack, work: pathlib.Path) -> None:
    """Overdue work, and a server that reports that no worker leads."""
    demo, pager = start_demo(stack), Webhook(stack)
    add_signed(demo, "pager", pager, "--only-needs-person")
    pager.wait_for("target.added")
    lock = {"type": "power_lock", "reason": "BIOS", "extra": {"until": "2020-01-01T00:00:00+00:00"}}
    demo.api().must(201, "POST", "/v1/nodes/s2/maintenance", lock)
    pager.wait_for("The planned maintenance on s2 should be over")

    settings = demo.api().must(200, "GET", "/apelora/v1/settings").text
    database = pathlib.Path(re.findall(r'sqlite://([^"]*/apelora-demo-[^"]*)', settings)[0])
    server = start_server(stack, work, f"sqlite://{database}")
    stack.callback(shutil.rmtree, database.parent)
    demo.process.kill()
    equal(verified(pager.wait_for("No worker is monitoring"))["data"]["severity"], "critical")

    heartbeat = Webhook(stack)
    notify(server, "add", "heartbeat", heartbeat.url)
    later = Webhook(stack)
    add_signed(server, "later", later)
    hold(server, "n-later")
    later.wait_for("n-later")
    equal(heartbeat.attempts, [], "heartbeats without a leader")


def test_bad_targets(stack: Stack) -> None:
    """Targets that are down, silent, endless, busy or refusing delay nobody and lose nothing."""
    demo, good = start_demo(stack), Webhook(stack)
    bad = {behaviour: Webhook(stack, behaviour) for behaviour in ("down", "silent", "429", "403")}
    endless = Webhook(stack, "endless")
    for name, webhook in {**bad, "endless": endless, "good": good}.items():
        add_signed(demo, name, webhook)
    hold(demo, "n-first")
    for webhook in (good, endless):
        webhook.wait_for("n-first")
    # The one that refuses counts as failing at once, and the others hear of it.
    good.wait_for("403 at 127.0.0.1: HTTP 403")
    equal(verdict(demo)["level"], "at_risk")
    assert "FAILING: HTTP 403" in notify(demo, "list")
    assert "403: FAILED: HTTP 403" in notify(demo, "test", "403", code=1)
    wait(lambda: len(bad["429"].attempts) > 1, "a retry after 429")
    assert bad["429"].attempts[1].at - bad["429"].attempts[0].at > 7.5, "Retry-After is obeyed"
    wait(lambda: targets(demo)["silent"]["error"] == "no answer within 15 s", "the attempt is given up")

    for webhook in bad.values():
        webhook.behaviour = "ok"
    notify(demo, "test")
    good.wait_for("verdict.all_clear")
    wait(lambda: all(target["waiting"] == 0 for target in targets(demo).values()), "the outbox is empty")

    def ids(webhook: Webhook) -> list[str]:
        own = ("target.added", "target.test")
        return [request.headers["webhook-id"] for request in webhook.accepted if verified(request)["type"] not in own]

    # A call goes first at a target that has just failed, unless the target's test has passed before.
    calls = {request.headers["webhook-id"] for request in good.accepted if request.json["data"]["needs_person"]}
    calls_first = sorted(ids(good), key=lambda each: each not in calls)
    for name, webhook in {**bad, "endless": endless}.items():
        # `good` was added last, so the others may have got more messages before.
        got = [each for each in ids(webhook) if each in ids(good)]
        assert got == ids(good) or (name in bad and got == calls_first), f"{name} got {got}, good got {ids(good)}"
        equal(types(webhook).count("target.added"), 1, f"greetings of {name}")


def test_chats_and_a_proxy(stack: Stack, work: pathlib.Path) -> None:
    """Slack, Discord and Teams over HTTPS, one through a proxy."""
    server = start_server(stack, work)
    slack, discord, teams = (Webhook(stack, tls=True) for _ in range(3))
    proxy = Proxy(stack, teams.port, "Basic " + base64.b64encode(b"ops:SECRET/1").decode())
    (work / "proxy").write_text(f"http://ops:SECRET%2F1@127.0.0.1:{proxy.port}\n")
    notify(server, "add", "slack", stdin=f"{slack.url}/SECRET\n")
    notify(server, "add", "discord", f"{discord.url}/SECRET")
    notify(server, "add", "teams", f"{teams.url}/run?sig=SECRET%2b", "--proxy-file", str(work / "proxy"))
    hold(server, "n1", REASON)

    body = slack.wait_for("Hold placed on n1").json
    equal(list(body), ["text"])
    assert_inert(body["text"])
    assert "&lt;!here&gt;" in body["text"], body
    request = discord.wait_for("Hold placed on n1")
    equal((request.path, request.json["allowed_mentions"]), ("/SECRET?wait=true", {"parse": []}))
    assert_inert(request.json["content"])
    request = teams.wait_for("Hold placed on n1")
    equal((request.path, set(proxy.tunnels)), ("/run?sig=SECRET%2b", {f"127.0.0.1:{teams.port}"}))
    assert len(teams.attempts) <= len(proxy.tunnels), "every attempt goes through the proxy"
    assert_inert(request.json["attachments"][0]["content"]["body"][1]["text"])

    notify(server, "add", "teams", teams.url, "--name", "refused", "--proxy", f"http://127.0.0.1:{proxy.port}")
    assert "the proxy answered HTTP 407" in notify(server, "test", "refused", code=1)
    assert "is removed" in notify(server, "remove", "refused")
    assert "No target has this name" in notify(server, "remove", "refused", code=1)
    assert "not its address" in notify(server, "remove", f"{slack.url}/SECRET", code=2)
    assert "exists already" in notify(server, "add", "slack", f"{slack.url}/SECRET", code=1)
    assert "address: it is not a URL" in notify(server, "add", "slack", "SECRET", "--name", "x", code=1)
    assert "no line with the address" in notify(server, "add", "slack", "--name", "x", code=2)
    equal(server.api()("PUT", "/apelora/v1/targets").headers["allow"], "GET, POST")
    assert_no_secret(server)


def test_an_unknown_certificate(stack: Stack, work: pathlib.Path) -> None:
    """Nothing is sent to an unknown certificate."""
    server = stack.enter_context(Server(work, Sqlite(work).url))
    webhook, mail = Webhook(stack, tls=True), MailServer(stack, "starttls", "SECRET")
    notify(server, "add", "slack", webhook.url)
    notify(server, "add", "mail", f"smtp://ops:SECRET@localhost:{mail.port}", "--to", "a@example.org")
    for name in ("slack", "mail"):
        assert "certificate" in notify(server, "test", name, code=1)
    equal((webhook.attempts, mail.mails), ([], []))


def test_mail(stack: Stack, work: pathlib.Path) -> None:
    """Mail with STARTTLS, with TLS and through a relay."""
    server = start_server(stack, work)
    starttls, tls, relay = (MailServer(stack, security, "SECRET :@") for security in ("starttls", "tls", "none"))
    relay.replies.append("451 SECRET try later")
    to = ["--to", "a@example.org", "--to", "b@example.org", "--from", "apelora@example.org"]
    for name, address in (
        ("starttls", f"smtp://ops@localhost:{starttls.port}"),
        ("tls", f"smtps://ops@localhost:{tls.port}"),
    ):
        notify(server, "add", "mail", address, "--name", name, "--secret-file", "-", *to, stdin="SECRET :@\n")
    notify(server, "add", "mail", f"smtp+plain://127.0.0.1:{relay.port}", *to)
    hold(server, "n.a", REASON)
    for receiver in (starttls, tls, relay):
        recipients, message = receiver.wait_for("Hold placed")
        equal((recipients, message["Bcc"], message.defects), (["a@example.org", "b@example.org"], None, []))
        equal(message["Subject"].replace("\u200b", ""), "Apelora: Hold placed on n.a")
        equal((message["From"], message["Auto-Submitted"]), ("Apelora <apelora@example.org>", "auto-generated"))
        assert message["Date"].datetime and message["Message-ID"].endswith("@example.org>"), message
        assert_inert(message.get_content())
        equal(receiver.mails[0][1]["Subject"][:33], "Apelora: Notifications are set up")

    notify(server, "add", "mail", f"smtp://ops:SECRET@localhost:{starttls.port}", "--name", "wrong", *to)
    assert "SMTP 535 5.7.8; check the user and the password" in notify(server, "test", "wrong", code=1)
    notify(server, "add", "mail", f"smtp://ops:SECRET@localhost:{relay.port}", "--name", "downgrade", *to)
    assert "STARTTLS" in notify(server, "test", "downgrade", code=1)
    assert_no_secret(server)


def test_a_rejected_and_a_slow_mail(stack: Stack, work: pathlib.Path) -> None:
    """A rejected mail blocks no other, and a slow one arrives once."""
    server, relay = start_server(stack, work), MailServer(stack, "none")
    relay.spam, relay.slow = "lottery", "n-slow"
    notify(server, "add", "mail", f"smtp+plain://127.0.0.1:{relay.port}", "--to", "a@example.org")
    relay.wait_for("Notifications are set up")
    hold(server, "n-spam", "lottery")
    wait(lambda: "SMTP 554 5.7.1;" in server.log(), "the refusal is logged with its enhanced code")
    hold(server, "n-slow")
    relay.wait_for("n-slow")
    wait(lambda: "a message was given up" in server.log(), "the rejected mail is given up")
    wait(lambda: targets(server)["mail"]["waiting"] == 0, "the outbox is empty")
    equal([mail["Subject"] for _, mail in relay.mails].count("Apelora: Hold placed on n-slow"), 1)
    equal(targets(server)["mail"]["failing"], False)


def test_a_call_passes_a_pile(stack: Stack, work: pathlib.Path) -> None:
    """A call for a person passes a pile, and no older all-clear follows it."""
    database, webhook = Sqlite(work), Webhook(stack)
    server = start_server(stack, work, database.url)
    add_signed(server, "all", webhook)
    webhook.wait_for("target.added")
    wait(lambda: targets(server)["all"]["waiting"] == 0, "the delivery is recorded")

    def row(number: int, topic: str, needs_person: bool = False) -> str:
        content = {"topic": topic, "severity": "info", "needs_person": needs_person, "title": f"No. {number}"}
        content |= {"members": [], "lines": [], "commands": []}
        message = json.dumps({"id": f"msg_{number}", "at": 0, "link": None, "content": content})
        return f"((SELECT id FROM apelora_target), {number - 1000}, {time.time() * 1e6:.0f}, 0, '{message}')"

    rows = [row(0, "verdict.all_clear"), *(row(number, "holds.changed") for number in range(1, 400))]
    rows.append(row(400, "verdict.changed", needs_person=True))
    database.write(f"INSERT INTO apelora_outbox (target_id, number, at, failures, message) VALUES {', '.join(rows)}")
    webhook.wait_for('"No. 2"')
    equal([message["data"]["title"] for message in messages(webhook)[1:4]], ["No. 400", "No. 1", "No. 2"])


def test_ntfy(stack: Stack, work: pathlib.Path) -> None:
    """A real ntfy server."""
    if not (program := ROOT / ".work/ntfy/bin/ntfy").exists():
        pytest.skip("ntfy needs micromamba and conda-forge")
    server, receiver = start_server(stack, work), Ntfy(stack, str(program), work)
    # A site that has had a worker calls for a person, with the highest priority.
    Sqlite(work).write("INSERT INTO apelora_worker VALUES ('00000000-0000-4000-8000-000000000001', 0, '{}')")
    notify(server, "add", "ntfy", f"{receiver.url}/SECRET", "--secret-file", "-", stdin=receiver.token)
    hold(server, "n1", REASON + "ü" * 9_000)
    wait(lambda: targets(server)["ntfy"]["delivered_at"] and len(receiver.messages("SECRET")) == 2, "two messages")
    greeting, held = receiver.messages("SECRET")
    equal((greeting["title"], greeting["priority"]), ("Apelora: Notifications are set up. Action required", 5))
    equal((held["title"], held.get("attachment")), ("Apelora: Hold placed on n1", None))
    assert_inert(held["message"])
    notify(server, "add", "ntfy", f"{receiver.url}/SECRET", "--name", "anonymous")
    assert "HTTP 403" in notify(server, "test", "anonymous", code=1)
    assert_no_secret(server)
    assert receiver.token not in server.log()


def test_a_bulk_hold(stack: Stack, work: pathlib.Path) -> None:
    """A hold on 200 nodes."""
    server, webhook = start_server(stack, work), Webhook(stack)
    api, nodes = server.api(), [f"n{number}" for number in range(200)]
    for node in nodes:
        api.must(201, "POST", "/v1/nodes", {"driver": "fake-hardware", "name": node})
    (work / "nodes").write_text("\n".join(nodes))
    add_signed(server, "all", webhook)
    options = ["--type", "operator_hold", "--reason", "rack move", "--endpoint", server.url]
    began = time.monotonic()
    apelora("node", "maintenance", "add", "--nodes-from", work / "nodes", *options)
    duration = time.monotonic() - began

    def summaries() -> list[Any]:
        return [message for message in messages(webhook) if message["type"] == "holds.changed"]

    def counts() -> list[int]:
        titles = [message["data"]["title"] for message in summaries()]
        return [1 if title.startswith("Hold") else int(title.split()[0]) for title in titles]

    pauses = (3, 15, 60, 300)
    eventually(lambda: sum(counts()) == 200 or time.sleep(0.1), PATIENCE + pauses[-1], "all holds are counted")
    # A fast command causes one message. A slow one may cause another after each 2 s of quiet, with growing pauses.
    assert len(counts()) <= 1 + duration / 2, (counts(), duration)
    times = [datetime.datetime.strptime(message["timestamp"], "%Y-%m-%dT%H:%M:%S%z") for message in summaries()]
    for (earlier, later), pause in zip(itertools.pairwise(times), pauses, strict=False):
        assert (later - earlier).total_seconds() >= pause, times


def test_three_servers_and_kills(engine: Any, stack: Stack, work: pathlib.Path) -> None:
    """Three servers send once and in order, and kill -9 loses nothing."""
    database, webhook = engine(work), Webhook(stack)
    apelora("db", "upgrade", "--database-url", database.url)
    servers = [start_server(stack, work, database.url, f"server-{number}") for number in range(3)]

    def restart_all() -> None:
        for server in servers:
            server.kill()
        for server in servers:
            server.start()

    def wait_until_recorded() -> None:
        wait(lambda: targets(servers[0])["all"]["waiting"] == 0, "the delivery is recorded")

    add_signed(servers[0], "all", webhook)
    for number, server in enumerate(servers[:2]):
        hold(server, f"n-{number}")
        webhook.wait_for(f"n-{number}")
    wait_until_recorded()
    equal(types(webhook), ["target.added", "holds.changed", "holds.changed"])

    # Killed between the event and its message, and then in the middle of the delivery.
    webhook.behaviour = "silent"
    hold(servers[2], "n-2")
    restart_all()
    lost = wait(lambda: webhook.attempts[3:], "an attempt")[0]
    restart_all()
    webhook.behaviour = "ok"
    equal(webhook.wait_for("n-2").headers["webhook-id"], lost.headers["webhook-id"])
    wait_until_recorded()
    equal(len(webhook.accepted), 4)
    equal(database.rows("SELECT count(*) FROM apelora_hold_event"), [(0,)])
    for server in servers:
        server.kill()
    database.drop()


ROUTING_KEY = "SECRET" + "0" * 26


def add_pagerduty(service: Any, pagerduty: Webhook) -> None:
    notify(service, "add", "pagerduty", f"{pagerduty.url}/v2/enqueue", stdin=f"{ROUTING_KEY}\n")


def open_alerts(pagerduty: Webhook) -> dict[str, Any]:
    """Replays the accepted events as PagerDuty does. Returns the first trigger of each open alert, by its name."""
    alerts: dict[str, Any] = {}
    for event in (request.json for request in list(pagerduty.accepted)):
        equal(event["routing_key"], ROUTING_KEY)
        if event["event_action"] == "trigger":
            alerts.setdefault(event["dedup_key"], event)
        else:
            alerts.pop(event["dedup_key"], None)
    return {key.rpartition("/")[2]: event for key, event in alerts.items()}


def overdue_lock(service: Any, node: str) -> str:
    """Makes action required in a site without a cluster. Returns the path that releases the lock."""
    api = service.api()
    api.must(201, "POST", "/v1/nodes", {"driver": "fake-hardware", "name": node})
    lock = {"type": "power_lock", "reason": "BIOS", "extra": {"until": "2020-01-01T00:00:00+00:00"}}
    entry = api.must(201, "POST", f"/v1/nodes/{node}/maintenance", lock).json
    return f"/v1/nodes/{node}/maintenance/{entry['uuid']}"


def test_pagerduty_follows_a_failure(stack: Stack) -> None:
    """A server that is not fenced pages, and its return resolves the alert."""
    demo, pagerduty = start_demo(stack), Webhook(stack)
    add_pagerduty(demo, pagerduty)
    demo.play("break", "s1", "--lose-power", "--with-bmc")
    alert = wait(lambda: open_alerts(pagerduty).get("urgent"), "the alert")["payload"]
    assert "s1 is offline and not fenced: its BMC is unreachable" in alert["summary"], alert
    assert "\n`apelora member confirm-off s1`" in alert["custom_details"]["text"], alert
    equal(alert["severity"], "critical")
    demo.play("heal", "s1")
    wait(lambda: not open_alerts(pagerduty), "the alerts are resolved")


def test_pagerduty_gets_each_event_once_in_spite_of_throttling(stack: Stack, work: pathlib.Path) -> None:
    """A retry goes on with the event that was refused. Otherwise a throttled target would never get the last one."""
    server, pagerduty = start_server(stack, work, Sqlite(work).url, "only"), Webhook(stack)
    overdue_lock(server, "n1")
    add_pagerduty(server, pagerduty)
    wait(lambda: pagerduty.accepted, "the trigger")
    pagerduty.behaviour = "429"
    wait(lambda: len(pagerduty.attempts) > len(pagerduty.accepted), "a refused event")
    pagerduty.behaviour = "ok"
    wait(lambda: len(pagerduty.accepted) >= 2, "the other event")
    equal([request.json["event_action"] for request in pagerduty.accepted], ["trigger", "resolve"])


def test_pagerduty_after_a_change_of_server(stack: Stack, work: pathlib.Path) -> None:
    """A trigger is retried after a 429, and another server resolves it. No output has the routing key."""
    url, pagerduty = Sqlite(work).url, Webhook(stack, "429")
    with contextlib.ExitStack() as own:
        first = start_server(own, work, url, "first")
        release = overdue_lock(first, "n1")
        add_pagerduty(first, pagerduty)
        wait(lambda: pagerduty.attempts, "the first attempt")
        pagerduty.behaviour = "ok"
        wait(lambda: "at-risk" in open_alerts(pagerduty), "the alert")
        assert_no_secret(first)
    second = start_server(stack, work, url, "second")
    second.api().must(204, "DELETE", release)
    wait(lambda: not open_alerts(pagerduty), "the alert is resolved")
    assert_no_secret(second)
