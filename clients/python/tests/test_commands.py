"""The commands against a running server."""

import pathlib

import pytest
from conftest import LOGIN, Cli

DISK = "Disk 3 has bad sectors, scheduled for replacement, see ticket https://myjira/CIDTEAM-3743"
POWER = "Row C power work, change window CHG-2211"
MAINTENANCE = ("node", "maintenance")
ADD, LIST, REMOVE = ((*MAINTENANCE, verb) for verb in ("add", "list", "remove"))


def flag(server, node):
    """What clients see that know only the flag."""
    shown = (
        server.api().must(200, "GET", f"/v1/nodes/{node}?fields=maintenance,maintenance_reason", version="1.115").json
    )
    return shown["maintenance"], shown["maintenance_reason"]


@pytest.mark.parametrize("command", ["openstack", "baremetal"])
def test_usage_scenarios_1_to_4(command, cli, plain, node):
    mine = node(command)
    [disk] = cli(*ADD, mine, "--type", "hardware_failure", "--reason", DISK, command=command)
    assert (disk["Node"], disk["Result"]) == (mine, "held")
    assert flag(plain, mine) == (True, f"hardware_failure: {DISK}")
    [power] = cli(*ADD, mine, "--type", "operator_hold", "--reason", POWER)
    assert cli(*LIST, mine, command=command) == [
        {"UUID": disk["UUID"], "Type": "hardware_failure", "Reason": DISK, "Scope": "system"},
        {"UUID": power["UUID"], "Type": "operator_hold", "Reason": POWER, "Scope": "system"},
    ]
    [released] = cli(*REMOVE, mine, power["UUID"], command=command)
    assert released["Result"] == "released"
    assert flag(plain, mine) == (True, f"hardware_failure: {DISK}")
    cli(*REMOVE, mine, "--all", command=command)
    assert flag(plain, mine) == (False, None)


@pytest.mark.parametrize("form", ["csv", "value", "yaml", "table"])
def test_formats(form, cli, plain, node):
    mine = node(form)
    plain.api().must(201, "POST", f"/v1/nodes/{mine}/maintenance", {"type": "operator_hold", "reason": "a\x1b[31m b"})
    done = cli.run(*LIST, mine, "--long", "--format", form)
    assert done.returncode == 0, done.stderr
    assert "operator_hold" in done.stdout and "noauth" in done.stdout
    if form == "table":
        assert "\\x1b[31m" in done.stdout and "\x1b" not in done.stdout


def test_a_duplicate_is_told_at_once_and_changes_nothing(cli, plain, node):
    mine = node("1")
    again = (*ADD, mine, "--type", "operator_hold", "--reason", POWER, "--extra", "rack=c")
    [first] = cli(*again)
    sent = plain.log().count('method=POST route="/v1/nodes/{node_ident}/maintenance"')
    [same] = cli(*again)
    assert (same["Result"], same["UUID"]) == ("unchanged", first["UUID"])
    assert "by noauth" in same["Details"]
    other = cli.run(*ADD, mine, "--type", "operator_hold", "--reason", "mine")
    assert (other.returncode, other.stdout) == (1, "")
    assert first["UUID"] in other.stderr and POWER in other.stderr, other.stderr
    # Each command sent its request once.
    assert plain.log().count('method=POST route="/v1/nodes/{node_ident}/maintenance"') == sent + 2


def results(rows):
    return {row["Node"]: row["Result"] for row in rows}


def test_many_nodes(cli, plain, node, tmp_path):
    nodes = [node(name) for name in "abc"]
    file = tmp_path / "nodes"
    file.write_text(f"# row c\n{nodes[0]}\n\n{nodes[1]}  # the second\n{nodes[0]}\n")
    hold = ("--type", "operator_hold", "--reason", POWER)
    assert results(cli(*ADD, "--nodes-from", str(file), *hold)) == {nodes[0]: "held", nodes[1]: "held"}
    done = results(cli(*ADD, nodes[1], nodes[2], "nosuch", *hold, code=1))
    assert done == {nodes[1]: "unchanged", nodes[2]: "held", "nosuch": "refused"}
    # A hold of somebody else stays.
    plain.api().must(201, "POST", f"/v1/nodes/{nodes[0]}/maintenance", {"type": "hardware_failure", "reason": DISK})
    names = "\n".join(nodes)
    assert set(results(cli(*REMOVE, "--nodes-from", "-", "--reason", POWER, stdin=names)).values()) == {"released"}
    assert set(results(cli(*REMOVE, *nodes, "--reason", POWER)).values()) == {"unchanged"}
    # Where nothing is left, the release was done before.
    assert set(results(cli(*REMOVE, *nodes[1:], "--reason", POWER)).values()) == {"unchanged"}
    assert [flag(plain, name)[0] for name in nodes] == [True, False, False]


def test_filters_select_as_the_list_command_does(cli, plain, node):
    mine = node("a"), node("b")
    for name in mine:
        plain.api().must(200, "PATCH", f"/v1/nodes/{name}", [{"op": "add", "path": "/owner", "value": "row-c"}])
    rows = cli(*ADD, "--owner", "row-c", "--no-maintenance", "--type", "operator_hold")
    assert {row["Node"] for row in rows} == set(mine)
    done = cli.run(*ADD, "--owner", "row-c", "--no-maintenance", "--type", "operator_hold")
    assert (done.returncode, "No node was found" in done.stderr) == (1, True), done.stderr


def test_what_is_not_clear_changes_nothing(cli, plain, node):
    mine = node("1")
    [entry] = cli(*ADD, mine, "--type", "operator_hold")
    for arguments, text in [
        ((mine,), "Give a node and the UUID"),
        ((mine, ""), "Give a node and the UUID"),
        ((mine, ".."), "Give a node and the UUID"),
        ((mine, mine, entry["UUID"]), "Give a node and the UUID"),
        ((mine, entry["UUID"], "--owner", "x"), "Give a node and the UUID"),
        ((mine, "--reason", ""), "--reason is empty"),
        ((mine, "--all", "--type", "operator_hold"), "--all releases entries of every type"),
        ((mine, "--all", "--owner", "x"), "not both"),
        ((mine, entry["UUID"], "--all"), f"Node {entry['UUID']} could not be found"),
        (("--all",), "No node was given"),
        ((mine, "--ref", " "), "--ref is empty"),
        ((mine, "--ref", "CHG-1", "--all"), "--all releases entries of every type"),
        (("--ref", "CHG-1", "--nodes-from", ""), "No node was given"),
        (("--all", "--nodes-from", "/nosuch"), "/nosuch cannot be read"),
        (("", "--all"), "is empty"),
    ]:
        done = cli.run(*REMOVE, *arguments)
        assert done.returncode == 1 and text in done.stderr + done.stdout, f"{arguments}: {done.stdout}{done.stderr}"
    assert [row["UUID"] for row in cli(*LIST, mine)] == [entry["UUID"]]


def test_passwords_and_clouds_yaml(with_users, tmp_path):
    with_basic = Cli(tmp_path / "a", OS_AUTH_TYPE="http_basic", OS_ENDPOINT=with_users.url, **LOGIN)
    with_basic.run("node", "create", "--driver", "fake-hardware", "--name", "n1")
    with_basic(*ADD, "n1", "--type", "operator_hold")
    settings = pathlib.Path(tmp_path / "clouds.yaml")
    settings.write_text(
        f"clouds: {{rack: {{auth_type: http_basic, baremetal_endpoint_override: '{with_users.url}',"
        f" auth: {{endpoint: '{with_users.url}', username: admin, password: secret}}}}}}"
    )
    by_name = Cli(tmp_path / "b", OS_CLOUD="rack", OS_CLIENT_CONFIG_FILE=str(settings))
    for command in ("baremetal", "openstack"):
        [entry] = by_name(*LIST, "n1", "--long", command=command)
        assert entry["Asserted By"] == "admin"
    wrong = Cli(tmp_path / "c", OS_AUTH_TYPE="http_basic", OS_ENDPOINT=with_users.url, **{**LOGIN, "OS_PASSWORD": "x"})
    done = wrong.run(*LIST, "n1")
    assert done.returncode == 1 and "HTTP 401" in done.stderr, done.stderr
