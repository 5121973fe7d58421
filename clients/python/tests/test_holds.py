"""Two operators with references, locks, windows and legal holds, against a running server."""

import datetime
import pathlib
import time
from collections.abc import Iterator
from typing import Any

import pytest
from conftest import LOGIN, USERS, Cli

from harness import Server

HOLD = ("--type", "operator_hold")
WINDOW = ("--type", "scheduled_window")
SATURDAY = ("--from", "2090-01-07T22:00+01:00", "--until", "4h")


class Operator:
    """The commands `baremetal node maintenance` of one user."""

    def __init__(self, server: Server, home: pathlib.Path, name: str) -> None:
        self.cli = Cli(home / name, OS_AUTH_TYPE="http_basic", OS_ENDPOINT=server.url, **LOGIN | {"OS_USERNAME": name})

    def __call__(self, *arguments: str, code: int = 0) -> list[dict[str, Any]]:
        return self.cli("node", "maintenance", *arguments, code=code)

    def text(self, *arguments: str, code: int = 0) -> str:
        done = self.cli.run("node", "maintenance", *arguments)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout if code == 0 else done.stderr

    def change(self, *arguments: str, code: int = 0) -> list[str]:
        """Return the results of a command, which its dry run must foretell without changing anything."""
        before = self.everything()
        foretold = [row["Result"] for row in self(*arguments, "--dry-run", code=code)]
        assert self.everything() == before
        self.rows = self(*arguments, code=code)
        results = [row["Result"] for row in self.rows]
        assert foretold == [result if result == "unchanged" else f"would be {result}" for result in results]
        return results

    def everything(self) -> list[dict[str, Any]]:
        return self("list", "--all-nodes", "--long") + self("list", "--all-nodes", "--long", "--planned")


@pytest.fixture
def server(tmp_path: pathlib.Path) -> Iterator[Server]:
    """A server with the nodes n1 and n2, and no other entries than the test's."""
    (tmp_path / "htpasswd").write_text(USERS)
    options = ("--auth-strategy", "http_basic", "--http-basic-user-file", tmp_path / "htpasswd")
    with Server(tmp_path, f"sqlite://{tmp_path}/apelora.db", *options) as server:
        for name in ("n1", "n2"):
            Operator(server, tmp_path, "admin").cli("node", "create", "--driver", "fake-hardware", "--name", name)
        yield server


@pytest.fixture
def anna(server: Server, tmp_path: pathlib.Path) -> Operator:
    return Operator(server, tmp_path, "anna")


@pytest.fixture
def ben(server: Server, tmp_path: pathlib.Path) -> Operator:
    return Operator(server, tmp_path, "ben")


def test_a_hold_of_somebody_else_is_not_shared(anna: Operator, ben: Operator) -> None:
    for hold in ((*HOLD, "--reason", "row C"), (*HOLD, "--ref", "CHG-1")):
        anna("add", "n1", *hold)
        assert anna.change("add", "n1", *hold) == ["unchanged"]
        assert ben.change("add", "n1", "n2", *hold, code=1) == ["refused", "held"]
        assert "of anna" in ben.text("add", "n1", *hold, code=1)


def test_each_technician_has_a_lock(anna: Operator, ben: Operator) -> None:
    lock = ("add", "n1", "--type", "power_lock", "--reason", "disk")
    assert anna.change(*lock) + ben.change(*lock) + ben.change(*lock) == ["held", "held", "unchanged"]
    assert ben.change(*lock, "--until", "2h") == ["amended"]
    assert anna.change("remove", "n1", "--reason", "disk", code=1) == ["partly released"]
    assert anna.rows[0]["Details"].startswith("power_lock of anna (disk); still held by power_lock of ben")
    assert anna.change("remove", "n1", "n2", "--all", code=1) == ["refused", "unchanged"]


def test_two_teams_release_their_own_references(anna: Operator, ben: Operator) -> None:
    anna("add", "n1", "n2", *HOLD, "--ref", "CHG-1", "--reason", "powre")
    assert anna.change("add", "n1", *HOLD, "--ref", "CHG-1", "--reason", "power") == ["amended"]
    assert ben.change("add", "n2", *HOLD, "--ref", "CHG-2", "--reason", "switch") == ["held"]
    assert anna.change("remove", "--ref", "CHG-1") == ["released", "released"]
    assert [row["Details"] for row in anna.rows] == [
        "operator_hold CHG-1 of anna (power)",
        "operator_hold CHG-1 of anna (powre); still held by operator_hold CHG-2 of ben (switch)",
    ]
    assert ben.change("remove", "--maintenance", "--ref", "CHG-2") == ["released"]
    assert anna.everything() == []


def test_a_release_can_be_repeated_while_a_node_has_another_hold(anna: Operator) -> None:
    anna("add", "n1", "--type", "hardware_failure", "--reason", "DIMM")
    for values in (("--reason", "CHG-2211"), ("--ref", "CHG-7")):
        anna("add", "n1", "n2", *HOLD, *values)
        assert anna.change("remove", "n1", "n2", *values) == ["released", "released"]
        assert anna.change("remove", "n1", "n2", *values) == ["unchanged", "unchanged"]
    assert anna.change("remove", "--ref", "CHG-7") == []


def test_a_release_that_matches_nothing_fails(anna: Operator) -> None:
    anna("add", "n1", "n2", *HOLD, "--ref", "CHG-2211", "--reason", "power")
    for typo in (("--ref", "CHG-221"), ("--reason", "power"), ("--ref", "CHG-2211", "--type", "power_lock")):
        assert anna.change("remove", "n1", "n2", *typo, code=1) == ["unchanged", "unchanged"]
        assert "still held by operator_hold CHG-2211" in anna.rows[0]["Details"]
    for where in (["n1"], []):
        assert "no entry has the reference 'CHG-221'" in anna.text("remove", *where, "--ref", "CHG-221", code=1)


def test_all_says_whose_holds_went(anna: Operator, ben: Operator) -> None:
    anna("add", "n1", *HOLD, "--reason", "case 7")
    anna("add", "n1", *WINDOW, *SATURDAY)
    assert ben.change("remove", "n1", "--all") == ["released"]
    assert ben.rows[0]["Details"].startswith("operator_hold of anna (case 7); still planned: scheduled_window of anna")


def test_windows(anna: Operator, ben: Operator) -> None:
    window = (*WINDOW, "--ref", "CHG-1")
    assert anna.change("add", "n1", *window, *SATURDAY) == ["planned"]
    assert anna("list", "n1") == []
    [row] = anna("list", "n1", "--planned")
    assert (row["From"], row["Until"]) == ("2090-01-07T21:00:00+00:00", "2090-01-08T01:00:00+00:00")
    assert anna.change("add", "n1", *window, *SATURDAY) == ["unchanged"]
    assert anna.change("add", "n1", *window, *SATURDAY[:3], "5h") == ["amended"]
    assert ben.change("add", "n1", "n2", *window, *SATURDAY, code=1) == ["refused", "planned"]
    assert anna.change("add", "n1", "n2", *window, "--until", "1h", code=1) == ["refused", "refused"]
    assert "already planned from 2090-01-07" in anna.rows[0]["Details"]
    assert anna.change("add", "n1", *window, "--from", "2020-01-01", "--until", "2089-01-01") == ["held"]
    assert anna.change("remove", "--ref", "CHG-1") == ["released", "cancelled"]
    [row] = anna("add", "n1", *WINDOW, *SATURDAY)
    assert anna.change("remove", "n1", row["UUID"]) == ["cancelled"]
    assert anna.everything() == []


def test_other_work_does_not_replace_an_overlapping_window(anna: Operator) -> None:
    longer = (*SATURDAY[:3], "5h")
    assert anna.change("add", "n1", *WINDOW, *SATURDAY, "--reason", "BIOS") == ["planned"]
    before = anna.everything()
    for mode in (("--dry-run",), ()):
        assert "has another reason" in anna.text("add", "n1", *WINDOW, *longer, "--reason", "Cabling", *mode, code=1)
    assert anna.everything() == before
    assert anna.change("add", "n1", *WINDOW, *SATURDAY, "--reason", "Cabling") == ["amended"]
    assert anna.change("add", "n1", *WINDOW, *longer, "--reason", "Cabling") == ["amended"]


def test_a_legal_hold_needs_a_note(anna: Operator) -> None:
    assert anna.change("add", "n1", "--type", "legal_hold", "--ref", "CASE-7") == ["held"]
    assert anna.change("remove", "--ref", "CASE-7", code=1) == ["refused"]
    assert anna.change("remove", "n1", "--ref", "CASE-7", "--note", "closed") == ["released"]


def test_options_that_do_not_fit_change_nothing(anna: Operator) -> None:
    for options, words in [
        (("--type", "legal_hold"), "needs --ref"),
        (("--type", "legal_hold", "--ref", "CASE-7", "--until", "2h"), "leave --until out"),
        ((*HOLD, "--from", "2h"), "--from is only for"),
        ((*HOLD, "--ref", ""), "--ref is empty"),
        ((*HOLD, "--ref", "a\x1bb"), "control character"),
        ((*HOLD, "--ref", "a\x1bb", "--dry-run"), "control character"),
        ((*HOLD, "--until", "soon"), "--until: 'soon' is not a time"),
        (WINDOW, "needs an until"),
        ((*WINDOW, "--dry-run"), "needs --until"),
        ((*WINDOW, "--until", "2020-01-01"), "has passed"),
        ((*WINDOW, *SATURDAY[:3], "2090-01-07T02:00Z"), "is not after --from"),
        (("--type", "hold", "--dry-run"), "knows only these types"),
    ]:
        assert words in anna.text("add", "n1", *options, code=1)
    assert anna.everything() == []


def test_filters(anna: Operator, ben: Operator) -> None:
    anna("add", "n1", *HOLD, "--ref", "CHG-1", "--reason", "Row C", "--extra", "until=2020-01-01T00:00:00Z")
    ben("add", "n1", "--type", "hardware_failure", "--reason", "DIMM")
    ben("add", "n1", *WINDOW, *SATURDAY, "--reason", "later")
    # Ages are whole seconds.
    time.sleep(2)
    assert [row["Node"] for row in anna("list", "--overdue")] == ["n1"]
    for options, reasons in [
        ((), ["Row C", "DIMM"]),
        (("--author", "ben"), ["DIMM"]),
        (HOLD, ["Row C"]),
        (("--ref", "CHG-1"), ["Row C"]),
        (("--text", "dimm"), ["DIMM"]),
        (("--text", "chg", "--author", "ben"), []),
        (("--overdue",), ["Row C"]),
        (("--planned",), ["later"]),
        (("--older-than", "90d"), []),
        (("--older-than", "1s"), ["Row C", "DIMM"]),
    ]:
        for where in ("n1", "--all-nodes"):
            assert [row["Reason"] for row in anna("list", where, *options)] == reasons, (where, options)


def test_people_see_more_columns_than_scripts(anna: Operator) -> None:
    [held] = anna("add", "n1", *HOLD, "--ref", "CHG-1", "--reason", "power")
    for where in ("n1", "--all-nodes"):
        assert all(f"| {word} " in anna.text("list", where) for word in ("anna", "CHG-1", "power"))
    assert anna.text("list", "n1", "-f", "value") == f"{held['UUID']} operator_hold power system\n"
    assert anna.text("list", "n1", "--long", "-f", "csv").splitlines()[0] == (
        '"UUID","Type","Reason","Scope","Asserted By","Asserted By Project","Asserted At","Extra"'
    )
    assert anna.text("list", "n1", "-f", "value", "-c", "Asserted By", "-c", "Reference") == "anna CHG-1\n"


def test_a_window_is_moved_by_its_author(anna: Operator, ben: Operator) -> None:
    done = anna.cli.run("node", "maintenance", "add", "n1", "n2", *WINDOW, "--ref", "CHG-1", *SATURDAY)
    assert "In local time: from " in done.stderr and "powers the server on again" in done.stderr
    next_week = ("move", "--ref", "CHG-1", "--from", "2090-01-14T21:00Z")
    assert ben.change(*next_week, code=1) == ["refused", "refused"]
    assert anna.change(*next_week) == ["moved", "moved"]
    assert anna.change("move", "n1", "--until", "6h") + anna.change("move", "n2", "--until", "4h") == [
        "moved",
        "unchanged",
    ]
    assert {row["Node"]: (row["From"], row["Until"]) for row in anna("list", "--planned")} == {
        node: ("2090-01-14T21:00:00+00:00", f"2090-01-15T0{hour}:00:00+00:00") for node, hour in (("n1", 3), ("n2", 1))
    }
    assert anna.change("move", "n1", "n2", "--until", "+2h", code=1) == ["refused", "refused"]
    # A time of day that has just passed is refused for another reason, before any node is read.
    later = datetime.datetime.now(datetime.UTC) + datetime.timedelta(hours=3)
    for start in ("2020-01-14T21:00Z", "1d", f"{later:%H:%M} UTC"):
        assert anna.change("move", "n1", "n2", "--from", start, code=1) == ["refused", "refused"]


def test_hold_without_a_reference_warns_of_unset(anna: Operator) -> None:
    def notes(*arguments: str) -> str:
        done = anna.cli.run("node", "maintenance", "add", "n1", "--reason", "fans", *arguments)
        assert done.returncode == 0, done.stderr
        return done.stderr

    assert "`maintenance unset` can release it" in notes(*HOLD)
    assert "unset" not in notes(*HOLD, "--ref", "CHG-1") + notes("--type", "power_lock")


def test_a_refusal_has_one_sentence_and_a_command_that_works(server: Server, tmp_path: pathlib.Path) -> None:
    anna, ben = (Operator(server, tmp_path, name) for name in ("anna", "ben"))
    anna("add", "n1", *HOLD, "--ref", "CHG-1")
    [lock] = anna("add", "n2", "--type", "power_lock")
    assert ben.text("remove", "n1", "--all", code=1).splitlines() == [
        "nothing was released, because anna holds n1 for CHG-1; when that work is done, run:",
        "  openstack baremetal node maintenance remove n1 --ref CHG-1",
        "(HTTP 403)",
    ]
    cause, command, _ = ben.text("remove", "n2", lock["UUID"], code=1).splitlines()
    assert cause.startswith("n2 is locked by anna;")
    assert [row["Result"] for row in ben(*command.split()[4:])] == ["released"]
