"""The scenario of incus.py about a cluster's own settings."""

import shlex
import subprocess

from harness import equal, eventually
from incus_cluster import MEMBERS, PROJECT
from incus_lab import Site
from incus_scenarios import LONG

PROFILE = "/1.0/profiles/default"
# The worker lists the instances once a minute, and asks for a missing bridge with the first list after a minute.
NOTICED = 150


def unmanaged_nic(site: Site) -> None:
    """The default profile has a NIC on a host's bridge, as after `incus admin init`: the verdict is green only after
    its advice was followed, and the containers then restart."""
    cluster = site.cluster

    def link(member, *words):
        namespace = f"{cluster.environment['INCUS_LAB_TAG']}-{member}"
        return subprocess.run(["ip", "-n", namespace, "link", *words], check=False).returncode

    def advised(words):
        def verdict():
            status = site.get("/apelora/v1/status")
            risks = [it for it in status["findings"] if it["level"] != "protected"]
            is_said = [it["code"] for it in risks] == ["unmanaged_nic"] and words in risks[0]["sentence"]
            return is_said and (status["headline"], risks[0])

        headline, finding = eventually(verdict, NOTICED, f"the verdict says {words!r}")
        site.say(f"{headline} {finding['sentence']}")
        return headline, finding["command"]

    def incus(command):
        cluster.script("client", "m1", *shlex.split(command)[1:])

    profile = cluster.ask("GET", PROFILE)
    try:
        for member in ("m1", "m3"):
            equal(link(member, "add", "br0", "up", "type", "bridge"), 0)
        incus("incus profile device add default eth0 nic nictype=bridged parent=br0")
        # That project uses the default project's profiles.
        instances = [site.make("nic-web", "m3"), site.make("nic-shop", "m3", project=PROJECT)]
        site.make("nic-dongle", "m1", run=False)
        incus("incus config device add nic-dongle key usb vendorid=1234")
        site.worker()
        headline, command = advised("eth0 on br0. First add br0 on m2,")
        outlook = "0 of 2 running instances would restart after a failure."
        equal(headline, f"2 of 3 servers are protected. {outlook} Action required, but not urgent.")
        equal(command, None)
        advised("other local devices: nic-dongle")

        equal(link("m2", "add", "br0", "up", "type", "bridge"), 0)
        incus("incus config set nic-dongle cluster.evacuate=stop")
        _, command = advised("Every server has br0. Allow the move with")
        equal(command, "incus profile set default cluster.evacuate=migrate")
        incus(command)
        green = "3 of 3 servers are protected. No action required."
        eventually(lambda: site.get("/apelora/v1/status")["headline"] == green, NOTICED, "the verdict is green")

        site.broken()
        site.bmcs.tell("lose m3")
        site.wait_for("recovered", "m3", LONG)
        for instance in instances:
            site.runs_elsewhere(instance, "m3")
    finally:
        cluster.heal_all()
        cluster.ask("PUT", PROFILE, profile)
        for member in MEMBERS:
            link(member, "delete", "br0")
