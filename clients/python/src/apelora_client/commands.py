"""The commands ``baremetal node maintenance add``, ``move``, ``list`` and ``remove``.

They exist for ``openstack`` and for the standalone ``baremetal``.
"""

import argparse
import contextlib
import datetime
import sys
import uuid
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from cliff import columns
from ironicclient.common import utils
from openstack import exceptions as sdk_errors
from osc_lib import exceptions
from osc_lib.command import command

from . import earlier, failures, outcome, selection, times
from .api import LEGAL_HOLD, MANUAL, SCHEDULED_WINDOW, MaintenanceApi, ticket
from .entry import NodeMaintenanceEntry, quoted
from .filters import EntryFilter
from .outcome import (
    AMENDED,
    CANCELLED,
    HELD,
    MOVED,
    NOT_TRIED,
    PARTLY_RELEASED,
    PLANNED,
    REFUSED,
    RELEASED,
    UNCHANGED,
    UNKNOWN,
    Outcome,
    Wanted,
)

DRY_RUN = {
    result: f"would be {result}"
    for result in (HELD, PLANNED, AMENDED, MOVED, RELEASED, CANCELLED, PARTLY_RELEASED, REFUSED)
}
"""The results as a dry run tells them."""


class Text(columns.FormattableColumn[str | None]):
    """Text that somebody else wrote. In a table it cannot steer the terminal."""

    def human_readable(self) -> str:
        """Return the text with control characters escaped."""
        shown = self._value or ""
        return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in shown)

    def __lt__(self, other: object) -> bool:
        """Sort a missing text as an empty one."""
        return str(self) < str(other)


SHORT: dict[str, Callable[[NodeMaintenanceEntry], Any]] = {
    "UUID": lambda entry: entry.id,
    "Type": lambda entry: entry.type,
    "Reason": lambda entry: Text(entry.reason),
    "Scope": lambda entry: entry.scope,
}
"""The columns of a list."""

LONG: dict[str, Callable[[NodeMaintenanceEntry], Any]] = SHORT | {
    "Asserted By": lambda entry: Text(entry.asserted_by),
    "Asserted By Project": lambda entry: Text(entry.asserted_by_project),
    "Asserted At": lambda entry: entry.asserted_at,
    "Extra": lambda entry: entry.extra,
}
"""The columns of a list with ``--long``."""

ALL: dict[str, Callable[[NodeMaintenanceEntry], Any]] = LONG | {
    "Reference": lambda entry: Text(entry.reference or ""),
    "From": lambda entry: Text(_text(entry.starts_at)),
    "Until": lambda entry: Text(_text(entry.until)),
    "Overdue": lambda entry: entry.is_overdue,
    "Author": lambda entry: Text(entry.author),
}
"""The columns that ``--column`` can name."""

ALL_NODES: dict[str, Callable[[NodeMaintenanceEntry], Any]] = {
    "Node": lambda entry: Text(entry.node_name or entry.node_id),
    **ALL,
    "Stale": lambda entry: entry.is_stale,
}
"""The columns that ``--column`` can name in a list of all nodes."""


class ListMaintenance(command.Lister):
    """List the maintenance entries of a node, or of all nodes: every reason for which they are out of service"""

    def get_parser(self, prog_name: str) -> argparse.ArgumentParser:
        """Return the parser of the command."""
        parser = super().get_parser(prog_name)
        where = parser.add_mutually_exclusive_group()
        where.add_argument("node", metavar="<node>", nargs="?", help="Name or UUID of the node")
        where.add_argument(
            "--all-nodes",
            action="store_true",
            help="List the entries of all nodes. A filter without a node does so too",
        )
        parser.add_argument("--long", action="store_true", help="Show also who asserted each entry, and when")
        group = parser.add_argument_group("filters", "Several filters hold together.")
        group.add_argument("--author", metavar="<user>", help="Asserted by the user with this name or id")
        group.add_argument("--older-than", metavar="<age>", help="Older than a duration such as 90d, or than a time")
        group.add_argument("--type", metavar="<type>", help="Of this type")
        group.add_argument("--ref", metavar="<reference>", type=str.strip, help="With exactly this reference")
        group.add_argument(
            "--text", metavar="<text>", help="With this text in the reason or the reference, or in a listed node name"
        )
        group.add_argument("--overdue", action="store_true", help="Past their --until")
        group.add_argument("--planned", action="store_true", help="Windows that have not started, instead of entries")
        group.add_argument(
            "--stale", action="store_true", help="For all nodes: asserted by a former owner or lessee of the node"
        )
        return parser

    def take_action(self, parsed_args: argparse.Namespace) -> tuple[Sequence[str], Iterable[Any]]:
        """Return the table."""
        wanted = _filter(parsed_args)
        if parsed_args.node is None and not (parsed_args.all_nodes or wanted.query()):
            raise exceptions.CommandError("Give a node, --all-nodes, or a filter")
        parsed_args.all_nodes = parsed_args.node is None
        try:
            api = _api(self.app)
            if parsed_args.all_nodes:
                entries = list(NodeMaintenanceEntry.of_all_nodes(api, wanted))
            else:
                found = NodeMaintenanceEntry.of_node(api, quoted(parsed_args.node), planned=wanted.planned)
                entries = list(filter(wanted.matches, found))
        except sdk_errors.HttpException as why:
            raise _error(*failures.lines(why)) from why
        shown = ALL_NODES if parsed_args.all_nodes else ALL
        parsed_args.columns = parsed_args.columns or _default_columns(parsed_args, entries)
        return list(shown), [[read(entry) for read in shown.values()] for entry in entries]


def _filter(args: argparse.Namespace) -> EntryFilter:
    """Return the filters of ``list``."""
    if args.stale and args.node is not None:
        raise exceptions.CommandError("--stale lists all nodes: leave the node out")
    _refuse_empty(args, "author", "type", "ref", "text")
    now = _now()
    try:
        before = None if args.older_than is None else times.moment(args.older_than, now, before=True)
    except ValueError as why:
        raise exceptions.CommandError(f"--older-than: {why}") from why
    if before and before > now:
        raise exceptions.CommandError(f"--older-than: {args.older_than} is in the future. Give a duration such as 90d")
    return EntryFilter(
        type=args.type,
        reference=args.ref,
        author=args.author,
        text=args.text,
        before=before,
        overdue=args.overdue,
        stale=args.stale,
        planned=args.planned,
    )


def _default_columns(args: argparse.Namespace, entries: Sequence[NodeMaintenanceEntry]) -> list[str]:
    """Return the columns of a list without ``--column``.

    Scripts read a node's entries by position, or compare them, so those columns never change. Only the table is free
    to show what people need.
    """
    is_table = args.formatter == "table"
    if not (is_table or args.all_nodes or args.planned):
        return list(LONG if args.long else SHORT)
    has_names = is_table and any(entry.asserted_by_name for entry in entries)
    if args.long:
        return [name for name in ALL_NODES if has_names or name != "Author"]
    when = [name for name in ("From", "Until") if not is_table or any(str(ALL[name](entry)) for entry in entries)]
    fleet = ["Node", "Asserted At"] if args.all_nodes else []
    return [*SHORT, "Author" if has_names else "Asserted By", "Reference", *when, *fleet]


class ChangeMaintenance(command.Lister):
    """A command that changes many nodes, one after the other. Its table has a row for each."""

    refused = False

    released: list[str]
    """The UUIDs of the entries that the change of the current node has released so far."""

    def get_parser(self, prog_name: str) -> argparse.ArgumentParser:
        """Return the parser of the command."""
        parser = super().get_parser(prog_name)
        selection.add_options(parser)
        parser.add_argument(
            "--dry-run", action="store_true", help="Show what would happen, and change nothing. Checks no permissions"
        )
        return parser

    def run(self, parsed_args: argparse.Namespace) -> int:
        """Run the command. The exit code is 1 if a node may lack the change, or no entry matched."""
        return super().run(parsed_args) or int(self.refused)

    def check(self, args: argparse.Namespace) -> None:
        """Refuse options that do not fit together, before anything is sent."""

    def select(self, api: MaintenanceApi, args: argparse.Namespace) -> list[str]:
        """Return the nodes to change."""
        app: Any = self.app
        return selection.select(args, app.client_manager.baremetal)

    def change(self, api: MaintenanceApi, node: str, args: argparse.Namespace) -> Outcome:
        """Change one node."""
        raise NotImplementedError

    def failure(self, results: Iterable[str], args: argparse.Namespace) -> str | None:
        """Say why the command has failed although no node was refused."""
        return None

    def notes(self, nodes: Sequence[str], args: argparse.Namespace) -> Iterable[str]:
        """Return what a person should read beside the table."""
        return ()

    def take_action(self, parsed_args: argparse.Namespace) -> tuple[Sequence[str], Iterable[Any]]:
        """Change the nodes and return the table."""
        self.check(parsed_args)
        try:
            api = _api(self.app)
            nodes = self.select(api, parsed_args)
        except sdk_errors.HttpException as why:
            raise _error(*failures.lines(why)) from why
        outcomes = self._change_all(api, nodes, parsed_args)
        is_one = len(nodes) == 1 and parsed_args.nodes and not selection.is_given(parsed_args)
        rows = {node: outcomes.get(node, Outcome(NOT_TRIED)) for node in nodes}
        if is_one and rows[nodes[0]].result == REFUSED:
            raise _error(*rows[nodes[0]].error or [rows[nodes[0]].details])
        counts = Counter(row.result for row in rows.values())
        failure = self.failure(counts, parsed_args)
        self.refused = bool(failure or counts.keys() & {REFUSED, PARTLY_RELEASED, UNKNOWN, NOT_TRIED})
        words = DRY_RUN if parsed_args.dry_run else {}
        if len(rows) > 1:
            print(", ".join(f"{n} {words.get(result, result)}" for result, n in counts.items()), file=sys.stderr)
        if failure:
            print(failure, file=sys.stderr)
        if parsed_args.formatter == "table":
            for note in filter(None, self.notes(nodes, parsed_args)):
                print(Text(note), file=sys.stderr)
        return ("Node", "Result", "UUID", "Details"), [
            (node, words.get(row.result, row.result), " ".join(row.uuids), Text(row.details))
            for node, row in rows.items()
        ]

    def _change_all(self, api: MaintenanceApi, nodes: Sequence[str], args: argparse.Namespace) -> dict[str, Outcome]:
        """Change the nodes until the service fails. The result lacks those that were not tried."""
        outcomes: dict[str, Outcome] = {}
        progress = len(nodes) > 1 and sys.stderr.isatty()
        # An interruption between two requests leaves the results as they are.
        with contextlib.suppress(KeyboardInterrupt), failures.sigterm_as_interrupt():
            for number, node in enumerate(nodes, 1):
                if progress:
                    print(f"\r{number} of {len(nodes)}", end="", file=sys.stderr, flush=True)
                self.released = []
                try:
                    outcomes[node] = self.change(api, node, args)
                except failures.ERRORS as why:
                    failed = failures.outcome_of(why, dry_run=args.dry_run)
                    result = PARTLY_RELEASED if failed.result == REFUSED and self.released else failed.result
                    outcomes[node] = failed._replace(result=result, uuids=self.released)
                    if failures.is_fatal(why):
                        break
        if progress:
            print("\r\033[K", end="", file=sys.stderr, flush=True)
        return outcomes


class AddMaintenance(ChangeMaintenance):
    """Take nodes out of service for one more reason

    Repeating the command is safe: a node that has your entry already is left unchanged. Your own power lock,
    window or hold with a reference is amended. A hold of somebody else is never shared.
    """

    def get_parser(self, prog_name: str) -> argparse.ArgumentParser:
        """Return the parser of the command."""
        parser = super().get_parser(prog_name)
        parser.add_argument("nodes", metavar="<node>", nargs="*", help="Names or UUIDs of the nodes")
        parser.add_argument(
            "--type",
            metavar="<type>",
            required=True,
            help=f"Type of the entry: {', '.join(outcome.TYPES)}",
        )
        parser.add_argument("--reason", metavar="<text>", help="The reason, for people")
        parser.add_argument(
            "--extra", metavar="<key=value>", action="append", help="Further data to keep with it. Can be repeated"
        )
        parser.add_argument(
            "--ref",
            metavar="<reference>",
            type=str.strip,
            help="The ticket or change, such as CHG-2211. Each reference has a hold of its own, which `maintenance "
            "unset` does not release. For operators",
        )
        parser.add_argument(
            "--from",
            dest="starts_at",
            metavar="<time>",
            help="When a scheduled_window starts: a time in ISO 8601, one such as 22:00 or 'Sat 22:00 UTC', or a "
            "duration such as 2h. Without a zone, a time is local. Default: now",
        )
        parser.add_argument(
            "--until",
            metavar="<time>",
            help="When a scheduled_window ends, or another hold becomes overdue: a time, or a duration from --from",
        )
        return parser

    def check(self, args: argparse.Namespace) -> None:
        """Refuse options that do not fit together, before anything is sent."""
        _refuse_empty(args, "ref")
        # Once, so that all nodes get the same times.
        now = _now()
        try:
            starts_at, until = times.period(args.starts_at, args.until, now)
        except ValueError as why:
            if sys.stdin.isatty() or not isinstance(why, times.JustPassedError):
                raise exceptions.CommandError(str(why)) from why
            self.log.warning("--from has no date, and has just passed, so it means the next such time")
            starts_at, until = why.next_time
        extra = utils.key_value_pairs_to_dict(args.extra)
        args.wanted = Wanted(args.type, args.reason or None, extra, args.ref, starts_at, until)
        if problem := args.wanted.problem(now):
            raise exceptions.CommandError(problem)
        if args.dry_run and args.type not in outcome.TYPES:
            raise exceptions.CommandError(f"--dry-run knows only these types: {', '.join(outcome.TYPES)}")

    def change(self, api: MaintenanceApi, node: str, args: argparse.Namespace) -> Outcome:
        """Assert the entry on one node."""
        wanted: Wanted = args.wanted
        if args.dry_run:
            entries = _entries(api, node, planned_too=wanted.is_window)
            return outcome.predicted(wanted, entries, api.caller(), _now())
        before = _if_readable(api, node, planned_too=wanted.is_window) if wanted.is_amendable else []
        try:
            entry = NodeMaintenanceEntry.new(node_id=quoted(node), **wanted.fields()).create(api)
        except sdk_errors.ConflictException as conflict:
            entries = _if_readable(api, node, planned_too=wanted.is_window) or []
            there = next((entry for entry in entries if entry.id in str(conflict.details)), None)
            if there is None:
                raise
            return outcome.duplicate(there, wanted, api.caller())
        return outcome.added(entry, before or [])

    def notes(self, nodes: Sequence[str], args: argparse.Namespace) -> Iterable[str]:
        """Return the local times, and what a window or a power lock does not prevent."""
        yield times.Period(args.wanted.starts_at, args.wanted.until).in_local_time()
        if args.wanted.is_window:
            yield (
                "A window ends by itself, even during work. Where Ironic manages the node, it then powers the server "
                "on again. For work on hardware, also add a power_lock."
            )
        if not args.ref and args.type not in (outcome.POWER_LOCK, LEGAL_HOLD):
            yield (
                "This hold has no reference, so a plain `maintenance unset` can release it. Operators can prevent that "
                "with --ref."
            )
        if args.type == outcome.POWER_LOCK and not args.dry_run:
            app: Any = self.app
            for node, work in selection.busy(nodes, app.client_manager.baremetal):
                yield (
                    f"Warning: Ironic is at work on {node} ({work}), and may still power on the server or reset it. "
                    "Wait for that to end before you touch the server."
                )


class MoveMaintenance(ChangeMaintenance):
    """Give your window other times, on one node or on many"""

    last = times.Period(None, None)
    """The new times of the last window that was moved."""

    def get_parser(self, prog_name: str) -> argparse.ArgumentParser:
        """Return the parser of the command."""
        parser = super().get_parser(prog_name)
        parser.add_argument("nodes", metavar="<node>", nargs="*", help="Names or UUIDs of the nodes")
        parser.add_argument(
            "--ref",
            metavar="<reference>",
            type=str.strip,
            help="Move the windows with this reference. Without nodes and filters: on all nodes",
        )
        parser.add_argument(
            "--window", metavar="<uuid>", type=str.lower, help="Move this window, if a node has several"
        )
        parser.add_argument(
            "--from", dest="starts_at", metavar="<time>", help="New start. Without --until, the window keeps its length"
        )
        parser.add_argument(
            "--until",
            metavar="<time>",
            help="New end, as a time or as a duration from the start. If the window has started, from now",
        )
        return parser

    def check(self, args: argparse.Namespace) -> None:
        """Refuse options that do not fit together, before anything is sent."""
        _refuse_empty(args, "ref", "window")
        args.now = _now()
        if not any(_period(args, args.now)):
            raise exceptions.CommandError("Give --from, --until or both")

    def select(self, api: MaintenanceApi, args: argparse.Namespace) -> list[str]:
        """Return the nodes to change."""
        if args.nodes or selection.is_given(args) or not (args.ref or args.window):
            return super().select(api, args)
        if not args.window:
            _refuse_shared_reference(args)
        found = [entry for entry in _of_all_nodes(api, args.ref, SCHEDULED_WINDOW) if args.window in {None, entry.id}]
        if not found:
            command = failures.own_command("list --planned")
            raise _error("Nothing was moved: there is no such window; see the planned ones:", f"  {command}")
        return sorted({entry.node_name or entry.node_id for entry in found})

    def change(self, api: MaintenanceApi, node: str, args: argparse.Namespace) -> Outcome:
        """Move the window of one node. The caller's own comes before those of others."""
        windows = [
            entry
            for entry in _entries(api, node, planned_too=True)
            if entry.type == SCHEDULED_WINDOW
            and args.ref in {None, entry.reference}
            and args.window in {None, entry.id}
        ]
        match [window for window in windows if window.is_own] or windows:
            case []:
                return Outcome(REFUSED, details="no such window")
            case [window]:
                start = max(times.read(window.starts_at) or args.now, args.now)
                if (
                    doubt := window.is_planned
                    and args.starts_at
                    and times.doubt_about_start(args.starts_at, args.now, start)
                ):
                    return Outcome(REFUSED, [window.id], doubt)
                end = None if args.starts_at else times.read(window.until)
                if doubt := end and args.until and times.doubt_about_end(args.until, start, end):
                    return Outcome(REFUSED, [window.id], doubt)
                period = _period(args, args.now, start)
                if args.dry_run:
                    return outcome.predicted_move(window, period, args.now)
                moved = NodeMaintenanceEntry.move(api, quoted(node), window.id, *period)
                self.last = times.Period(times.read(moved.starts_at), times.read(moved.until))
                return outcome.moved(window, moved.extra)
            case several:
                details = f"several windows; choose one with --window: {outcome.describe(several)}"
                return Outcome(REFUSED, [window.id for window in several], details)

    def notes(self, nodes: Sequence[str], args: argparse.Namespace) -> Iterable[str]:
        """Return the local times."""
        return [self.last.in_local_time()]


class RemoveMaintenance(ChangeMaintenance):
    """Release maintenance entries: one by its UUID, those with a reference or a reason, or all

    Examples: `remove n1 8d8d9a25-c1d0-4d4c-93a6-2a4a7e2bf7d8`, `remove --ref CHG-2211`,
    `remove n1 n2 --reason "row C power"`, `remove n1 --all`. All but the last also cancel planned windows.
    """

    is_held = False
    """Whether a node has an entry or a planned window that the options do not mean."""

    selected: Sequence[str] = ()
    """The nodes to change."""

    def get_parser(self, prog_name: str) -> argparse.ArgumentParser:
        """Return the parser of the command."""
        parser = super().get_parser(prog_name)
        parser.add_argument(
            "nodes",
            metavar="<node>",
            nargs="*",
            help="Names or UUIDs of the nodes. Without --ref, --reason and --all: one node, and the UUID of its entry",
        )
        parser.add_argument(
            "--ref",
            metavar="<reference>",
            type=str.strip,
            help="Release the entries that have exactly this reference. Without nodes and filters: on all nodes",
        )
        what = parser.add_mutually_exclusive_group()
        what.add_argument(
            "--reason",
            metavar="<text>",
            help="Release the entries that have exactly this reason. A reference other than `manual` also needs --ref",
        )
        what.add_argument("--all", action="store_true", help="Release all entries of a node, or none")
        parser.add_argument("--type", metavar="<type>", help="With --ref or --reason: release only this type")
        parser.add_argument(
            "--note",
            metavar="<text>",
            help="Why this is safe. Needed for a legal hold, and for somebody else's power lock",
        )
        parser.add_argument(
            "--yes", action="store_true", help="Do not ask on a terminal before --ref ends the holds of several people"
        )
        return parser

    def check(self, args: argparse.Namespace) -> None:
        """Refuse options that do not fit together, before anything is sent."""
        if args.all and (args.type or args.note or args.ref):
            raise exceptions.CommandError("--all releases entries of every type, and takes no --type, --ref or --note")
        if args.reason == "":
            raise exceptions.CommandError("--reason is empty: entries without a reason are released by their UUID")
        _refuse_empty(args, "ref")
        args.entry = None
        if args.all and len(args.nodes) == 2 and _is_uuid(args.nodes[1]):
            # If this is not a node, it is meant as an entry, and not all entries are to be released.
            app: Any = self.app
            app.client_manager.baremetal.node.get(args.nodes[1], fields=["uuid"])
        if args.all or args.ref or args.reason:
            return
        if selection.is_given(args) or len(args.nodes) != 2 or not _is_uuid(args.nodes[1]):
            raise exceptions.CommandError(
                "Give a node and the UUID of its entry; or nodes with --ref, --reason or --all"
            )
        args.entry = args.nodes.pop()

    def select(self, api: MaintenanceApi, args: argparse.Namespace) -> list[str]:
        """Return the nodes to change."""
        is_named = bool(args.nodes or selection.is_given(args) or not args.ref)
        nodes = super().select(api, args) if is_named else self._nodes_with_reference(api, args)
        if args.ref and not (args.yes or args.dry_run) and sys.stdin.isatty() and sys.stderr.isatty():
            found = (entry for entry in _of_all_nodes(api, args.ref, args.type) if _is_chosen(entry, args))
            _confirm_if_shared([entry for entry in found if entry.node_name in nodes or entry.node_id in nodes])
        self.selected = nodes
        return nodes

    def _nodes_with_reference(self, api: MaintenanceApi, args: argparse.Namespace) -> list[str]:
        _refuse_shared_reference(args)
        found = _of_all_nodes(api, args.ref, args.type)
        if not found and not earlier.has_ended(api, None, args.ref, args.reason, args.type):
            raise _error(f"{_no_match(args)}; see the entries:", f"  {failures.own_command('list --all-nodes')}")
        return sorted({entry.node_name or entry.node_id for entry in found})

    def change(self, api: MaintenanceApi, node: str, args: argparse.Namespace) -> Outcome:
        """Release entries of one node."""
        is_named = args.entry and not args.dry_run
        entries = (_if_readable if is_named else _entries)(api, node, planned_too=True)
        chosen = [entry for entry in entries or [] if _is_chosen(entry, args)]
        left = None if entries is None else [entry for entry in entries if not _is_chosen(entry, args)]
        self.is_held |= bool(left)
        if args.all:
            if not args.dry_run:
                # Also without entries: an older service may have raised the flag alone.
                NodeMaintenanceEntry.delete_all(api, quoted(node))
            elif problem := outcome.release_problem(chosen, api.caller(), together=True, note=None):
                return Outcome(REFUSED, details=problem)
            return outcome.removed(chosen, left)
        if args.entry and not chosen:
            if args.dry_run:
                return Outcome(REFUSED, details=f"The node has no entry {args.entry}")
            # The service says what is wrong with it.
            chosen = [NodeMaintenanceEntry.new(node_id=quoted(node), id=args.entry)]
        refusals = {}
        for entry in chosen:
            if refusal := _release(api, entry, args):
                refusals[entry.id] = refusal
            else:
                self.released.append(entry.id)
        gone = [entry for entry in chosen if entry.id not in refusals]
        if len(refusals) == 1 and not gone:
            return refusals[chosen[0].id]
        if left is not None:
            left += [entry for entry in chosen if entry.id in refusals]
        return outcome.removed(gone, left, [refusal.details for refusal in refusals.values()])

    def failure(self, results: Iterable[str], args: argparse.Namespace) -> str | None:
        """Say so if a reference or a reason has never matched on any node. Free nodes are as they should be."""
        if args.all or set(results) - {UNCHANGED}:
            return None
        api = _api(self.app)
        try:
            if not args.dry_run:
                NodeMaintenanceEntry.confirm_all(api, quoted(self.selected[0]) if self.selected else None)
            has_ended = not self.is_held or any(
                earlier.has_ended(api, node, args.ref, args.reason, args.type) for node in self.selected
            )
        except sdk_errors.HttpException as why:
            return failures.message(why)
        return None if has_ended else _no_match(args)


def _confirm_if_shared(entries: Sequence[NodeMaintenanceEntry]) -> None:
    """Ask before a reference ends the holds of several people. One of them may have used it for other work."""
    if len({entry.asserted_by for entry in entries}) < 2:
        return
    for hold, count in Counter(outcome.describe([entry]) for entry in entries).items():
        print(f"{count} of {Text(hold)}", file=sys.stderr)
    print("These holds belong to several people. End them all? [y/N] ", end="", file=sys.stderr, flush=True)
    if sys.stdin.readline().strip().lower() not in {"y", "yes"}:
        raise exceptions.CommandError("Nothing was released; name nodes, --type or --reason to release fewer")


def _of_all_nodes(api: MaintenanceApi, reference: str | None, type: str | None) -> list[NodeMaintenanceEntry]:
    """Return planned windows and then active entries, so that a window that starts in between is found."""
    filters = [EntryFilter(reference=reference, type=type, planned=planned) for planned in (True, False)]
    return [entry for wanted in filters for entry in NodeMaintenanceEntry.of_all_nodes(api, wanted)]


def _release(api: MaintenanceApi, entry: NodeMaintenanceEntry, args: argparse.Namespace) -> Outcome | None:
    """Release one entry, unless it is a dry run. Return the refusal if there is one."""
    if args.dry_run:
        problem = outcome.release_problem([entry], api.caller(), together=False, note=args.note)
        return Outcome(REFUSED, details=problem) if problem else None
    try:
        entry.delete(api, params={"note": args.note} if args.note else None)
    except sdk_errors.HttpException as why:
        refusal = failures.outcome_of(why, dry_run=False)
        if failures.is_fatal(why) or refusal.result != REFUSED:
            raise
        return refusal
    return None


def _error(*lines: str) -> exceptions.CommandError:
    """Return an error whose lines may contain other people's text."""
    return exceptions.CommandError("\n".join(str(Text(line)) for line in lines))


def _is_chosen(entry: NodeMaintenanceEntry, args: argparse.Namespace) -> bool:
    """Whether the options of ``remove`` mean this entry."""
    if args.all:
        return not entry.is_planned
    if args.entry:
        return bool(entry.id == args.entry.lower())
    return (
        args.ref in {entry.reference, ticket(entry.reference)}
        and args.reason in {None, entry.reason}
        and args.type in {None, entry.type}
    )


def _no_match(args: argparse.Namespace) -> str:
    given = {"type": args.type, "reference": args.ref, "reason": args.reason}
    what = " and ".join(f"the {name} {value!r}" for name, value in given.items() if value)
    return f"Nothing was released: no entry {'' if args.ref else 'without a reference '}has {what}"


def _refuse_empty(args: argparse.Namespace, *options: str) -> None:
    """Refuse an empty value, which is mostly an unset variable of a script."""
    for option in options:
        if getattr(args, option) == "":
            raise exceptions.CommandError(f"--{option} is empty: give a value, or leave the option out")


def _refuse_shared_reference(args: argparse.Namespace) -> None:
    """Refuse to select holds on all nodes by a reference that names no single piece of work."""
    if args.ref == MANUAL:
        raise exceptions.CommandError(
            f"Nothing was changed: unrelated holds share the reference {MANUAL}, so name the nodes too"
        )


def _now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC).replace(microsecond=0)


def _period(args: argparse.Namespace, now: datetime.datetime, base: datetime.datetime | None = None) -> times.Period:
    try:
        return times.period(args.starts_at, args.until, now, base)
    except ValueError as why:
        raise exceptions.CommandError(str(why)) from why


def _text(value: object) -> str:
    """Return a value of ``extra``, which can be any JSON."""
    return "" if value is None else str(value)


def _api(app: Any) -> MaintenanceApi:
    """Return the typed maintenance API of the service that the command line names."""
    return MaintenanceApi.find(app.client_manager.baremetal.http_client)


def _entries(api: MaintenanceApi, node: str, *, planned_too: bool) -> list[NodeMaintenanceEntry]:
    """Return the active entries of a node, then its planned windows."""
    # In this order, a window that starts in between is in both lists instead of none.
    planned = NodeMaintenanceEntry.of_node(api, quoted(node), planned=True) if planned_too else []
    active = NodeMaintenanceEntry.of_node(api, quoted(node))
    return active + [window for window in planned if all(window.id != entry.id for entry in active)]


def _if_readable(api: MaintenanceApi, node: str, *, planned_too: bool) -> list[NodeMaintenanceEntry] | None:
    """Return ``None`` if policy does not let the caller list the entries. It may still allow a change."""
    try:
        return _entries(api, node, planned_too=planned_too)
    except sdk_errors.ForbiddenException:
        return None


def _is_uuid(text: str) -> bool:
    try:
        return str(uuid.UUID(text)) == text.lower()
    except ValueError:
        return False
