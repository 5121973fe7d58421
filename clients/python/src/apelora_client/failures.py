"""Decides what a failed request or an interruption means for the change of a node."""

import contextlib
import json
import pathlib
import signal
import sys
import threading
from collections.abc import Iterator

from keystoneauth1 import exceptions as keystone_errors
from openstack import exceptions as sdk_errors

from .outcome import NOT_TRIED, REFUSED, UNKNOWN, Outcome

ERRORS = (sdk_errors.HttpException, keystone_errors.ClientException, KeyboardInterrupt)
"""What can end the change of a node without a result."""

_FATAL = {401, 502, 503, 504}
"""The statuses with which the next nodes would fail, too."""


def message(why: sdk_errors.HttpException) -> str:
    """Return the refusal on one line, for a table."""
    cause, command = _short(why)
    return f"{cause} `{command}` (HTTP {why.status_code})" if command else f"{cause} (HTTP {why.status_code})"


def lines(why: sdk_errors.HttpException) -> list[str]:
    """Return the refusal as an error: the cause, the command on its own line, and the status last."""
    cause, command = _short(why)
    return [cause, f"  {command}", f"(HTTP {why.status_code})"] if command else [message(why)]


def own_command(arguments: str) -> str:
    """Return the command ``node maintenance ARGUMENTS`` of the program that runs."""
    program = "baremetal" if pathlib.Path(sys.argv[0]).name == "baremetal" else "openstack baremetal"
    return f"{program} node maintenance {arguments}"


def _short(why: sdk_errors.HttpException) -> tuple[str, str | None]:
    """Return the sentence and the command of the header ``Apelora-Refusal``, or else the error body."""
    short = {}
    if why.response is not None:
        with contextlib.suppress(TypeError, ValueError):
            short = dict(json.loads(why.response.headers.get("Apelora-Refusal", "")))
    cause, command = str(short.get("cause") or why.details or why.message), str(short.get("command") or "")
    arguments = command.removeprefix("apelora node maintenance ")
    return cause, (command if arguments == command else own_command(arguments)) or None


def is_fatal(why: BaseException) -> bool:
    """Whether the remaining nodes are not to be tried."""
    return not isinstance(why, sdk_errors.HttpException) or why.status_code in _FATAL


def outcome_of(why: BaseException, *, dry_run: bool) -> Outcome:
    """Return the result for a node whose change has ended with one of :data:`ERRORS`."""
    if isinstance(why, sdk_errors.HttpException):
        cause = message(why)
        if _had_no_effect(why):
            return Outcome(REFUSED, details=cause, error=lines(why))
    else:
        cause = str(why) or "interrupted"
    if dry_run:
        return Outcome(NOT_TRIED, details=cause)
    return Outcome(UNKNOWN, details=f"{cause}. The change may have been made: check before you retry")


def _had_no_effect(why: sdk_errors.HttpException) -> bool:
    """A 5xx to a write may follow the change. Only a 503 with ``Retry-After`` says that it does not."""
    response = why.response
    if response is None or response.status_code < 500 or response.request.method == "GET":
        return True
    return response.status_code == 503 and "Retry-After" in response.headers


@contextlib.contextmanager
def sigterm_as_interrupt() -> Iterator[None]:
    """Let SIGTERM raise ``KeyboardInterrupt``, as Ctrl-C does. Only the main thread gets signals."""
    with contextlib.ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():
            stack.callback(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, signal.default_int_handler))
        yield
