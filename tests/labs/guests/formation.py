"""Turns three freshly booted guests into an Incus cluster with shared storage and one instance."""

import base64
import functools
import json
import pathlib
import ssl

from . import incus, instance, storage
from .guest import Guest
from .host import in_parallel, run, say, wait_until
from .network import MEMBERS
from .setups import Setup

FIRST = MEMBERS[0]


def form(setup: Setup, guests: list[Guest], image: pathlib.Path, folder: pathlib.Path) -> None:
    """Leaves `cluster.crt`, and the trusted `client.crt` with `client.key`, in the folder."""
    create_client_certificate(folder)
    for guest in guests:
        wait_until(functools.partial(incus.is_ready, guest.name), f"Incus starts on {guest.name}", 900)
        guest.set_clock()
    say("the guests have booted")
    # sanlock mostly waits, so the two overlap well.
    in_parallel(lambda step: step(), [lambda: storage.create(setup, guests), lambda: create_cluster(folder)])
    say("the cluster and its storage exist")
    wait_until(incus.all_online, "all members are Online")
    storage.create_pool(setup)
    instance.launch(setup, image)
    say("the instance runs")


def create_client_certificate(folder: pathlib.Path) -> None:
    key = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:secp384r1", "-noenc", "-keyout", folder / "client.key")
    run("openssl", "req", "-x509", "-subj", "/CN=apelora", "-days", 3650, *key, "-out", folder / "client.crt")


def create_cluster(folder: pathlib.Path) -> None:
    incus.request(FIRST, "PATCH", "/1.0", {"config": {"core.https_address": incus.https_address(FIRST)}})
    incus.request(FIRST, "PUT", "/1.0/cluster", {"enabled": True, "server_name": FIRST})
    wait_until(lambda: incus.statuses(FIRST) == {FIRST: "Online"}, f"{FIRST} is Online")
    certificate = incus.request(FIRST, "GET", "/1.0")["environment"]["certificate"]
    (folder / "cluster.crt").write_text(certificate)
    for member in MEMBERS[1:]:
        join(member, certificate)
    client = base64.b64encode(ssl.PEM_cert_to_DER_cert((folder / "client.crt").read_text())).decode()
    incus.request(FIRST, "POST", "/1.0/certificates", {"type": "client", "name": "apelora", "certificate": client})


def join(member: str, cluster_certificate: str) -> None:
    token = incus.request(FIRST, "POST", "/1.0/cluster/members", {"server_name": member})["metadata"]
    token |= {"server_name": member, "expires_at": token["expiresAt"]}
    settings = {
        "enabled": True,
        "server_name": member,
        "server_address": incus.https_address(member),
        "cluster_address": incus.https_address(FIRST),
        "cluster_certificate": cluster_certificate,
        "cluster_token": base64.b64encode(json.dumps(token).encode()).decode(),
    }
    incus.request(member, "PUT", "/1.0/cluster", settings)
