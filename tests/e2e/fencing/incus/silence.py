"""The scenarios of incus.py in which an instance could be down without anybody hearing of it."""

import contextlib
import json
import os
import pathlib
import signal
import subprocess
import time

from harness import APELORA, apelora, clean_environment, equal, eventually
from incus_cluster import instance_title
from incus_lab import worker_environment
from incus_scenarios import LONG
from receivers import Webhook


def verdict(site):
    return site.get("/apelora/v1/status")


def begin(site, stack):
    """Starts a worker, and adds a target that takes only what needs a person. Returns a reader of its calls."""
    site.worker()
    site.knows()
    eventually(lambda: verdict(site)["level"] == "protected", LONG, "the cluster is protected")
    hook = Webhook(stack)
    apelora("notify", "add", "slack", hook.url, "--only-needs-person", APELORA_ENDPOINT=site.server.url)
    hook.wait_for("Notifications are set up")
    return lambda: [json.dumps(request.json) for request in hook.accepted[1:]]


def configure(instance, **changes):
    instance.cluster.ask("PATCH", f"/1.0/instances/{instance.name}", changes)


def last_state(instance):
    return instance.cluster.ask("GET", f"/1.0/instances/{instance.name}")["config"]["volatile.last_state.power"]


def failed_start(site):
    """An instance fails to start after its server's clean reboot: the status names it, and one message arrives."""
    cluster = site.cluster
    broken, sound, parked = (site.make(f"boot-{name}", "m3") for name in ("broken", "sound", "parked"))
    with contextlib.ExitStack() as stack:
        calls = begin(site, stack)
        parked.stop()
        configure(broken, config={"raw.lxc": f"{cluster.settings['WITNESS']}\nlxc.hook.start-host = /bin/false"})
        site.broken()
        apelora("member", "shutdown-lock", "m3", APELORA_ENDPOINT=site.server.url)
        cluster.raw("PUT", "/internal/shutdown?force=true", None, "m3", 120)
        cluster.script("poweroff", "m3")
        eventually(lambda: (cluster.statuses("m1") or {}).get("m3") == "Offline", 60, "m3 is Offline")
        cluster.script("heal", "m3")
        sound.counts(starts=2, seconds=LONG)
        eventually(calls, LONG, "a message")
        site.say(f"the call came {time.time() - site.began:.0f} s after the shutdown")
        equal(last_state(broken), "STOPPED", "the last power state after a failed start")
        status = apelora("status", code=2, APELORA_ENDPOINT=site.server.url)
        site.say(status.partition("\n")[0])
        assert "boot-broken is down" in status, status
        assert "boot-parked" not in status, status
        time.sleep(45)
        equal(len(calls()), 1, f"the number of messages among {calls()}")
        assert "boot-broken" in calls()[0], calls()
        configure(broken, config={"raw.lxc": cluster.settings["WITNESS"]})
        broken.start("m3")
        eventually(lambda: "All clear" in calls()[-1], LONG, "the all-clear")
    site.power_offs()


def monitor_of(instance, member):
    """The pid of the process that LXC keeps for a container of the lab."""
    folder, title = instance.cluster.folder, instance_title(instance.project, instance.name)
    wanted = f"[lxc monitor] {folder}/{member}/containers {title}".encode()
    for cmdline in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if cmdline.read_bytes().rstrip(b"\0 ") == wanted:
                return int(cmdline.parent.name)
    raise AssertionError(f"{instance} has no monitor on {member}")


def instance_in_error(site):
    """Incus lists a container as Error, because its monitor hangs: it counts as down, and a person is called."""
    stuck = site.make("error-stuck", "m2")
    with contextlib.ExitStack() as stack:
        calls = begin(site, stack)
        monitor = monitor_of(stuck, "m2")
        site.broken()
        os.kill(monitor, signal.SIGSTOP)
        try:
            eventually(lambda: stuck.listed() == ("m2", "Error"), 60, "Incus lists it as Error")
            eventually(calls, 2 * LONG, "a message")
            site.say(f"the call came {time.time() - site.began:.0f} s after the fault")
            assert "Incus lists it as Error" in calls()[0], calls()
            equal(verdict(site)["down"], ["error-stuck"])
        finally:
            os.kill(monitor, signal.SIGCONT)
        eventually(lambda: "All clear" in calls()[-1], 2 * LONG, "the all-clear")
    site.power_offs()


def crash_in_move_back(site):
    """The repaired server fails again while `move-back` starts an instance there: the recovery starts it elsewhere."""
    cluster = site.cluster
    web = site.make("back-web", "m3")
    site.worker()
    site.knows()
    site.broken()
    cluster.script("cut", "m3", "all")
    site.wait_for("recovered", "m3", LONG)
    site.runs_elsewhere(web, "m3")
    site.bmcs.switch_on("m3")
    cluster.heal_all()
    eventually(lambda: verdict(site)["level"] == "protected", LONG, "the cluster is protected again")
    configure(web, config={"raw.lxc": f"{cluster.settings['WITNESS']}\nlxc.hook.pre-start = /bin/sleep 10"})
    settings = {**worker_environment(cluster, site.database.url, site.bmcs), "APELORA_ENDPOINT": site.server.url}
    arguments = [APELORA, "member", "move-back", "m3", "--yes"]
    with subprocess.Popen(arguments, env=clean_environment(**settings), stdout=subprocess.PIPE, text=True) as command:
        try:
            eventually(lambda: (web.listed() or [None])[0] == "m3", LONG, "the instance is moved to m3")
            site.broken()
            site.bmcs.tell("lose m3")
            web.counts(starts=3, seconds=2 * LONG)
            assert web.where() in (["m1"], ["m2"]), web.where()
            said = command.communicate(timeout=2 * LONG)[0]
        finally:
            command.kill()
    equal(command.returncode, 1, f"the exit code of move-back, which said: {said}")


def flapping(site):
    """A member loses its link three times, each time for less than the grace period: a person is called."""
    cluster = site.cluster
    web = site.make("flapping-web", "m3")
    with contextlib.ExitStack() as stack:
        calls = begin(site, stack)
        for _ in range(3):
            # Right after Incus has chosen a leader, Offline members count for nothing.
            time.sleep(15)
            equal(calls(), [], "the calls before the third failure")
            cluster.script("cut", "m3", "all")
            eventually(lambda: "m3 is offline" in verdict(site)["headline"], LONG, "m3 is silent")
            cluster.script("heal", "m3")
            eventually(lambda: verdict(site)["servers"][2]["state"] == "healthy", LONG, "m3 is back")
        eventually(calls, 30, "a message")
        assert "m3 keeps failing" in calls()[0], calls()
    equal(web.where(), ["m3"])
    site.power_offs()


def flaky_list(site):
    """A member is dead, and a second one stalls again and again: a person is called, although no grace period ends."""
    cluster = site.cluster
    site.make("flaky-web", "m3")
    with contextlib.ExitStack() as stack:
        calls = begin(site, stack)
        site.broken()
        cluster.script("cut", "m3", "all")
        while not calls() and time.time() < site.began + 240:
            time.sleep(10)
            cluster.script("freeze", "m2")
            time.sleep(8)
            cluster.script("thaw", "m2")
        assert calls(), verdict(site)
        site.say(f"after {time.time() - site.began:.0f} s: {calls()[0]}")
        assert "certificate" not in calls()[0], calls()
