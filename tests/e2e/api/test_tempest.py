"""Runs clients/tempest-plugin as its README says, against a server and a real Keystone."""

import configparser
import csv
import pathlib
import re
import subprocess
import sys

import identity
import pytest
from harness import ROOT, clean_environment

BIN = ROOT / ".work/venv-tempest/bin"
TEMPEST = BIN / "tempest"
SOURCES = sorted((ROOT / "clients/tempest-plugin/src/apelora_tempest/tests").glob("test_*.py"))
NAMES = [name for file in SOURCES for name in re.findall(r"def (test_\w+)", file.read_text())]


def run_tempest(work: pathlib.Path) -> subprocess.CompletedProcess[bytes]:
    """Makes a workspace and runs the plugin's tests. The output is a subunit stream."""
    # Tempest keeps its list of workspaces in the home folder.
    environment = clean_environment(HOME=str(work), PYTHON=str(BIN / "python"))
    cloud = work / "cloud"
    subprocess.run([TEMPEST, "init", cloud], env=environment, cwd=work, check=True, stdout=sys.stderr, timeout=300)
    assert "[apelora]" in (cloud / "etc/tempest.conf.sample").read_text(), "the sample lacks the plugin's options"
    settings = configparser.ConfigParser()
    settings.read(cloud / "etc/tempest.conf")
    admin = {"username": "admin", "password": "adminpw", "project_name": "admin", "domain_name": "Default"}
    settings["auth"] = {f"admin_{name}": value for name, value in admin.items()}
    settings["identity"] = {"uri_v3": identity.PERSONAS["url"]}
    settings["service_available"] = {"neutron": "false"}
    with open(cloud / "etc/tempest.conf", "w") as file:
        settings.write(file)
    command = [str(TEMPEST), "run", "--regex", "^apelora_tempest", "--serial", "--subunit"]
    return subprocess.run(command, env=environment, cwd=cloud, check=False, stdout=subprocess.PIPE, timeout=900)


@pytest.fixture(scope="module")
def statuses(keystone, tmp_path_factory):
    """The status of each of the plugin's tests, from one run of Tempest."""
    work = tmp_path_factory.mktemp("tempest")
    with identity.server(work) as server:
        identity.in_catalogue(server.url)
        done = run_tempest(work)
    # Prints the causes of failures.
    subprocess.run([BIN / "subunit2pyunit"], input=done.stdout, check=False)
    assert done.returncode == 0
    table = subprocess.run([BIN / "subunit2csv", "--no-passthrough"], input=done.stdout, stdout=subprocess.PIPE).stdout
    rows = csv.DictReader(table.decode().splitlines())
    found = {row["test"].partition("[")[0].rpartition(".")[2]: row["status"] for row in rows}
    assert sorted(found) == sorted(NAMES)
    return found


@pytest.mark.parametrize("name", NAMES)
def test_plugin(statuses, name):
    assert statuses[name] == "success"
