"""Operators, owners and lessees with tokens of a real Keystone: usage scenarios 5 and 6."""

import json
import os

import pytest
from conftest import Cli

if "APELORA_TEST_KEYSTONE" not in os.environ:
    pytest.skip("needs tests/labs/keystone.sh", allow_module_level=True)

import identity


@pytest.fixture(scope="module")
def people():
    identity.use_keystone(os.environ["APELORA_TEST_KEYSTONE"])
    with identity.People() as people:
        yield people


@pytest.fixture
def run(people, tmp_path):
    """Run a command of `baremetal node maintenance` as one of the people."""

    def run(person, verb, *arguments):
        token = person.api.headers["X-Auth-Token"]
        # The server remembers what Keystone says. On a busy machine that takes longer than a command waits.
        identity.decided(people.server, token)
        cli = Cli(tmp_path / "home", OS_AUTH_TYPE="admin_token", OS_ENDPOINT=people.server.url, OS_TOKEN=token)
        return cli.run("node", "maintenance", verb, identity.NODE, *arguments, "-f", "json")

    return run


def rows(done):
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def test_login_with_clouds_yaml(people, tmp_path):
    operator = identity.Person(people.server, people.operator.name)
    login = {
        "auth_url": identity.PERSONAS["url"],
        "username": operator.name,
        "password": identity.persona(operator.name)["password"],
        "user_domain_id": "default",
        "system_scope": "all",
    }
    settings = tmp_path / "clouds.yaml"
    settings.write_text(json.dumps({"clouds": {"lab": {"region_name": "RegionOne", "auth": login}}}))
    operator.environment = Cli(tmp_path / "home", OS_CLOUD="lab", OS_CLIENT_CONFIG_FILE=str(settings)).environment
    assert json.loads(operator.openstack("node", "maintenance", "list", identity.NODE, "-f", "json")) == []
    # The login tells whose hold it is.
    add = ("node", "maintenance", "add", identity.NODE, "--type", "operator_hold", "-f", "value", "-c", "Result")
    assert [operator.openstack(*add), operator.openstack(*add)] == ["held\n", "unchanged\n"]
    identity.Person(people.server, "system-member").openstack_refused("it is not yours", *add)
    operator.openstack("node", "maintenance", "remove", identity.NODE, "--all")


def test_scenario_5_scoped_holds_and_denials(people, run):
    [system] = rows(run(people.operator, "add", "--type", "hardware_failure", "--reason", "Disk 3"))
    [mine] = rows(run(people.lessee_a, "add", "--type", "operator_hold"))
    # A bare token does not tell the client who it is, but the service does.
    [again] = rows(run(people.lessee_a, "add", "--type", "operator_hold"))
    assert (again["Result"], again["UUID"]) == ("unchanged", mine["UUID"])
    denied = run(people.lessee_a, "remove", "--all")
    words = f"{system['UUID']} (type hardware_failure, scope system): not permitted at lessee scope"
    assert denied.returncode == 1 and words in denied.stderr
    rows(run(people.lessee_a, "remove", mine["UUID"]))
    left = rows(run(people.lessee_a, "list"))
    assert [(entry["UUID"], entry["Scope"]) for entry in left] == [(system["UUID"], "system")]
    rows(run(people.operator, "remove", "--all"))


def test_scenario_6_holds_across_a_lease_change(people, run):
    [hold] = rows(run(people.lessee_a, "add", "--type", "operator_hold", "--reason", "theirs"))
    people.owner.openstack("node", "set", identity.NODE, "--lessee", identity.PROJECTS["lessee-b"])
    assert "could not be found" in run(people.lessee_a, "remove", hold["UUID"]).stderr
    for what in (hold["UUID"], "--all"):
        assert "not asserted by your project" in run(people.lessee_b, "remove", what).stderr
    rows(run(people.owner, "remove", hold["UUID"]))
    assert rows(run(people.operator, "list")) == []


def test_people_have_names(people):
    operator = identity.Person(people.server, people.operator.name)
    operator.openstack("node", "maintenance", "add", identity.NODE, "--type", "operator_hold")
    listing = ("node", "maintenance", "list", identity.NODE, "--author", operator.name)
    assert operator.name in operator.openstack(*listing)
    [row] = json.loads(operator.openstack(*listing, "--long", "-f", "json"))
    assert row["Asserted By"] == identity.persona(operator.name)["user_id"]
    assert operator.name in operator.openstack("node", "maintenance", "remove", identity.NODE, "--all", "-f", "value")
