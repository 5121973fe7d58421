"""Lost answers, signals, node lists with other text, and the reference `manual`."""

import pathlib
import signal
from collections.abc import Callable
from typing import Any
from unittest import mock

import pytest
import requests
from keystoneauth1 import exceptions as keystone_errors

from apelora_client.api import MaintenanceApi

ADD = ("node", "maintenance", "add", "--type", "operator_hold")
REMOVE = ("node", "maintenance", "remove")

Fault = Callable[[requests.Response], None]


def lose_connection(_: requests.Response) -> None:
    raise keystone_errors.ConnectFailure("the connection was closed")


def time_out_at_proxy(response: requests.Response) -> None:
    response.status_code = 504


def press_ctrl_c(_: requests.Response) -> None:
    raise KeyboardInterrupt


def terminate(_: requests.Response) -> None:
    signal.raise_signal(signal.SIGTERM)


def after_second_write(fault: Fault) -> Any:
    """Let the service make the change, and then apply `fault` to its answer."""
    send, writes = MaintenanceApi.request, []

    def request(api: MaintenanceApi, url: str, method: str, **options: Any) -> requests.Response:
        response = send(api, url, method, **options)
        if method != "GET":
            writes.append(url)
            if len(writes) == 2:
                fault(response)
        return response

    return mock.patch.object(MaintenanceApi, "request", request)


@pytest.mark.parametrize("fault", [lose_connection, time_out_at_proxy, press_ctrl_c, terminate])
def test_a_change_without_an_answer_is_unknown(cli: Any, node: Callable[[str], str], fault: Fault) -> None:
    nodes = [node(f"{fault.__name__}.{number}") for number in range(3)]
    reference = ("--ref", fault.__name__)
    with after_second_write(fault):
        held = cli(*ADD, *nodes, *reference, code=1)
    assert [row["Result"] for row in held] == ["held", "unknown", "not tried"]

    cli(*ADD, nodes[0], *reference, "--type", "hardware_failure")
    with after_second_write(fault):
        rows = cli(*REMOVE, *nodes, *reference, code=1)
    assert [row["Result"] for row in rows] == ["unknown", "not tried", "not tried"]
    assert rows[0]["UUID"] == held[0]["UUID"]


def test_a_line_with_other_text_is_refused_and_not_printed(
    cli: Any, node: Callable[[str], str], tmp_path: pathlib.Path
) -> None:
    name, file = node("1"), tmp_path / "nodes"
    for line, remedy in [
        ("n2 bmc_password=hush", "a line of its own"),
        ("n2,hush", "a line of its own"),
        ("#N/A", "a line of its own"),
        ("hush[02,07-08]", "scontrol show hostnames"),
    ]:
        file.write_text(f"\ufeff{name}\r\n{line}\r\n", encoding="utf-8")
        done = cli.run(*ADD, "--nodes-from", str(file))
        assert (done.returncode, done.stdout) == (1, "")
        assert "line 2" in done.stderr and remedy in done.stderr and "hush" not in done.stderr, done.stderr


def test_the_reference_manual_is_no_ticket(cli: Any, node: Callable[[str], str]) -> None:
    nodes = [node("1"), node("2")]
    for mode, reason, code, result in [
        ((), "fans", 0, "held"),
        ((), "fans", 0, "unchanged"),
        ((), "disk", 1, "refused"),
        (("--dry-run",), "disk", 1, "would be refused"),
    ]:
        rows = cli(*ADD, *nodes, "--ref", "manual", "--reason", reason, *mode, code=code)
        assert {row["Result"] for row in rows} == {result}
    for command in (REMOVE, ("node", "maintenance", "move", "--until", "2h")):
        done = cli.run(*command, "--ref", "manual")
        assert done.returncode == 1 and "name the nodes" in done.stderr, done.stderr
    assert {row["Result"] for row in cli(*REMOVE, *nodes, "--reason", "fans")} == {"released"}


@pytest.mark.parametrize(("status", "code"), [(404, 0), (503, 1)])
def test_a_repeated_release_is_confirmed_without_the_list(
    cli: Any, node: Callable[[str], str], status: int, code: int
) -> None:
    send, probes = MaintenanceApi.request, []

    def request(api: MaintenanceApi, url: str, method: str, **options: Any) -> requests.Response:
        response = send(api, url, method, **options)
        if "confirmed" in (options.get("params") or {}):
            response.status_code = 403
        elif method == "DELETE":
            probes.append(response.status_code)
            response.status_code = status
        return response

    with mock.patch.object(MaintenanceApi, "request", request):
        cli(*REMOVE, node(f"n{status}"), "--reason", "done", code=code)
    assert probes == [404]
