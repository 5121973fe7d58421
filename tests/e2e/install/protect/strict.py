"""The scenario `strict` of scenarios.py: BMC passwords in the worker's environment only, by docs/security.md."""

import base64
import json
import re
import ssl

from harness import ROOT, equal

from install.protect.failure import the_leader_is_cut_off_and_recovered
from install.protect.lab import OUTSIDE, Host, Lab
from install.protect.leaks import files_with, has_no_password
from install.protect.operator import all_are_protected
from install.protect.setup import ADMIN, Cases, findings, install_with_outside_database, wait
from install.protect.year import titled

SETTINGS = "/etc/apelora/apelora.toml"
MAP = "/etc/apelora/bmc.json"


def code_block(document: str, text: str) -> str:
    """Returns the document's only code block that contains the text."""
    blocks = re.findall(r"^ *```\w*\n(.*?)^ *```", (ROOT / "docs" / document).read_text(), re.M | re.S)
    (block,) = (block for block in blocks if text in block)
    return block


def connect_to_the_cluster(host: Host) -> None:
    # The hosts have no `incus` command, so the API trusts the certificate instead.
    commands = re.sub(r"(?m)^incus config trust .*\n", "", code_block("install.md", "openssl req"))
    host.run(f"set -e\n{commands}")
    certificate = base64.b64encode(ssl.PEM_cert_to_DER_cert(host.run("cat /etc/apelora/incus-client.crt"))).decode()
    trust = {"name": "apelora-worker", "type": "client", "certificate": certificate}
    host.lab.cluster.ask("POST", "/1.0/certificates", trust)
    urls = ",".join(f"https://{member.cluster_address}:8443" for member in host.lab.members)
    host.run(f"cat >>{SETTINGS}", re.sub(r'"https://.*"', f'"{urls}"', code_block("install.md", "incus_url =")))


def hosts_are_set_up_manually(lab: Lab) -> None:
    install_with_outside_database(lab, "secret")
    url = f"APELORA_DATABASE_URL=mysql://apelora:secret@{lab.hosts[OUTSIDE].address}/apelora\n"
    settings = 'auth_strategy = "http_basic"\nhttp_basic_user_file = "/etc/apelora/users"\n'
    for host in lab.members:
        host.run("tee -a /etc/apelora/server.env /etc/apelora/worker.env", url)
        host.run(f"cat >>{SETTINGS}", settings)
        host.run(f"apelora user add {ADMIN} --role administrator <password")
        connect_to_the_cluster(host)
    lab.members[0].run("apelora db upgrade")
    for host in lab.members:
        host.run("systemctl enable --now apelora-server")
        host.run(f"apelora login http://127.0.0.1:6385 --user {ADMIN} <password")
    lab.members[0].run("apelora disable")
    for host in lab.members:
        host.run("systemctl enable --now apelora-worker")


def each_worker_gets_a_map_and_the_passwords(lab: Lab) -> None:
    for host in lab.members:
        host.run(code_block("security.md", "apelora bmc map"))
        bmc_map = json.loads(host.run(f"cat {MAP}"))
        for member, entry in bmc_map["members"].items():
            entry["user"], password = lab.bmc_account(member)
            entry["address"] = lab.bmc_addresses[member].removeprefix("ipmi://")
            if member in lab.redfish:
                entry["certificate_sha256"] = lab.bmc_fingerprint(member)
            else:
                entry["provider"] = "ipmi"
            host.run("cat >>/etc/apelora/worker.env", f"{entry['secret']}='{password}'\n")
        host.run(f"cat >{MAP} && chmod 0640 {MAP} && chgrp apelora-worker {MAP}", json.dumps(bmc_map))
        host.run(f"cat >>{SETTINGS}", f'bmc_map = "{MAP}"\n')
        host.run("systemctl restart apelora-worker")
        host.run("apelora bmc check")


def one_command_enables_ha(lab: Lab) -> None:
    first = lab.members[0]
    wait(lambda: "dry_run" in findings(first), "the workers are in a dry run")
    first.attempt("apelora enable")
    all_are_protected(lab)


def only_the_environment_file_has_the_passwords(lab: Lab) -> None:
    for host in lab.members:
        found = files_with(host, lab.bmc_passwords())
        equal(found, [f"{host.root}/etc/apelora/worker.env"], f"the files with BMC passwords on {host.name}")
    database = lab.hosts[OUTSIDE].run("mariadb-dump apelora")
    assert "apelora_member" in database
    has_no_password(lab, database, "the database")


def strict(lab: Lab) -> Cases:
    steps = [
        hosts_are_set_up_manually,
        each_worker_gets_a_map_and_the_passwords,
        one_command_enables_ha,
        the_leader_is_cut_off_and_recovered,
        only_the_environment_file_has_the_passwords,
    ]
    return titled(lab, steps)
