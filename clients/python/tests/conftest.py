"""What the tests share: servers, the two commands, and services that are not an Apelora alone."""

import contextlib
import http.server
import io
import json
import os
import pathlib
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from unittest import mock

import pytest
from ironicclient import shell

from harness import Server, clean_environment

BIN = pathlib.Path(sys.executable).parent
HASH = "$2b$05$s2cUKv74ee1mKpoU3kRiqOKUQScwfzR13pSOplP0F3119A0G..Pbq"
USERS = "".join(f"{user}:{HASH}\n" for user in ("admin", "anna", "ben"))
LOGIN = {"OS_USERNAME": "admin", "OS_PASSWORD": "secret"}


class Cli:
    """The `openstack baremetal` and `baremetal` commands of one user."""

    def __init__(self, home: pathlib.Path, **settings: str):
        self.home = home
        home.mkdir(exist_ok=True)
        self.environment = clean_environment(
            HOME=str(home), XDG_CACHE_HOME=str(home), LC_ALL="C.UTF-8", NO_PROXY="127.0.0.1", **settings
        )

    def run(self, *arguments: str, command: str = "baremetal", stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Run a command to its end. `baremetal` runs in this process, because each start of Python takes a second."""
        if command == "openstack":
            return subprocess.run(
                [BIN / "openstack", "baremetal", *arguments],
                env=self.environment,
                text=True,
                capture_output=True,
                check=False,
                timeout=120,
                input=stdin,
            )
        out, err = io.StringIO(), io.StringIO()
        with (
            mock.patch.dict(os.environ, self.environment, clear=True),
            mock.patch("sys.stdin", io.StringIO(stdin)),
            contextlib.redirect_stdout(out),
            contextlib.redirect_stderr(err),
        ):
            code = shell.main(list(arguments))
        return subprocess.CompletedProcess(arguments, code, out.getvalue(), err.getvalue())

    def __call__(self, *arguments: str, code: int = 0, command: str = "baremetal", stdin: str = "") -> list[dict]:
        """Run a command that prints a table, and return its rows."""
        done = self.run(*arguments, "-f", "json", command=command, stdin=stdin)
        assert done.returncode == code, f"{arguments}: exit {done.returncode}\n{done.stdout}{done.stderr}"
        return json.loads(done.stdout)


@pytest.fixture(scope="session")
def plain(tmp_path_factory) -> Iterator[Server]:
    """A server that asks nobody who they are."""
    work = tmp_path_factory.mktemp("plain")
    with Server(work, f"sqlite://{work}/apelora.db") as server:
        yield server


@pytest.fixture(scope="session")
def with_users(tmp_path_factory) -> Iterator[Server]:
    """A server with passwords."""
    work = tmp_path_factory.mktemp("users")
    (work / "htpasswd").write_text(USERS)
    options = ("--auth-strategy", "http_basic", "--http-basic-user-file", work / "htpasswd")
    with Server(work, f"sqlite://{work}/apelora.db", *options) as server:
        yield server


@pytest.fixture
def cli(plain, tmp_path) -> Cli:
    """The commands for the server without users."""
    return Cli(tmp_path / "home", OS_AUTH_TYPE="none", OS_ENDPOINT=plain.url)


@pytest.fixture
def node(plain, request) -> Callable[[str], str]:
    """Make a node; its name belongs to the test."""

    def make(name: str) -> str:
        name = f"{request.node.name.replace('_', '-').partition('[')[0]}.{name}"
        plain.api().must(201, "POST", "/v1/nodes", {"driver": "fake-hardware", "name": name})
        return name

    return make


Answer = tuple[int, dict[str, str], object]


class Service:
    """A service on loopback whose answers a test gives. It keeps the requests."""

    def __init__(self, answer: Callable[[str, str, dict[str, str]], Answer]):
        self.requests: list[tuple[str, str, dict[str, str]]] = []
        service = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def reply(self) -> None:
                headers = {name.lower(): value for name, value in self.headers.items()}
                self.rfile.read(int(headers.get("content-length", 0)))
                service.requests.append((self.command, self.path, headers))
                status, more, body = answer(self.command, self.path, headers)
                raw = b"" if body is None else json.dumps(body).encode()
                # Without a `Server` header, which belongs to the test.
                self.send_response_only(status)
                for name, value in {
                    "Content-Type": "application/json",
                    **more,
                    "Content-Length": str(len(raw)),
                }.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(raw)

            do_GET = do_POST = do_DELETE = do_PUT = reply

            def log_message(self, *_) -> None:
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, daemon=True).start()


@pytest.fixture
def service() -> Iterator[Callable[..., Service]]:
    """Start a service whose answers the test gives."""
    started: list[Service] = []

    def start(answer: Callable[[str, str, dict[str, str]], Answer]) -> Service:
        started.append(Service(answer))
        return started[-1]

    yield start
    for one in started:
        one.server.shutdown()
        one.server.server_close()
