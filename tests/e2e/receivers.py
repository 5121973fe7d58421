"""Receivers of messages on loopback: a webhook, a mail server, an ntfy server, and a proxy in front of them."""

import asyncio
import contextlib
import dataclasses
import email
import email.message
import email.policy
import http.client
import http.server
import json
import logging
import os
import pathlib
import select
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import trustme
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import AuthResult, LoginPassword
from harness import eventually
from ports import free_port

# Ends a wait that hangs. No case depends on how long anything takes.
PATIENCE = 180
AUTHORITY = trustme.CA()
# aiosmtpd logs a traceback for each refused handshake, which some cases cause on purpose.
logging.getLogger("mail.log").setLevel(logging.CRITICAL)


def tls_context() -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    AUTHORITY.issue_cert("localhost", "127.0.0.1").configure_cert(context)
    return context


@dataclasses.dataclass
class Request:
    path: str
    headers: dict[str, str]
    body: bytes
    at: float

    @property
    def json(self) -> Any:
        return json.loads(self.body)


Handler = http.server.BaseHTTPRequestHandler


@contextlib.contextmanager
def serve(methods: dict[str, Callable[[Handler], None]], tls: bool = False) -> Iterator[int]:
    """Runs an HTTP server with these `do_METHOD` functions, and yields its port."""
    handler = type("Quiet", (Handler,), {**methods, "log_message": lambda *_: None})
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    # A sender that is killed, or that stops reading, is part of the cases.
    server.handle_error = lambda *_: None
    if tls:
        server.socket = tls_context().wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        yield server.server_address[1]
    finally:
        server.shutdown()
        server.server_close()


class Webhook:
    """Records requests. `behaviour` is ok, a status such as 429, down, silent or endless."""

    def __init__(self, stack: contextlib.ExitStack, behaviour: str = "ok", tls: bool = False) -> None:
        self.behaviour = behaviour
        self.attempts: list[Request] = []
        self.accepted: list[Request] = []
        self.port = stack.enter_context(serve({"do_POST": lambda handler: self.answer(handler)}, tls))
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}"

    def answer(self, handler: Handler) -> None:
        body = handler.rfile.read(int(handler.headers["Content-Length"]))
        headers = {name.lower(): value for name, value in handler.headers.items()}
        request, behaviour = Request(handler.path, headers, body, time.monotonic()), self.behaviour
        self.attempts.append(request)
        if behaviour == "silent":
            handler.rfile.read(1)
        if behaviour in ("silent", "down"):
            return
        status = int(behaviour) if behaviour.isdigit() else 200
        if status == 200:
            self.accepted.append(request)
        handler.send_response(status)
        handler.send_header("Retry-After", "8")
        handler.end_headers()
        # As some web frameworks do, the answer repeats the secret path.
        handler.wfile.write(request.path.encode())
        while behaviour == "endless":
            handler.wfile.write(b"x" * 4096)

    def wait_for(self, text: str) -> Request:
        """Returns the first accepted request whose body contains `text`."""

        def found() -> Request | None:
            return next((request for request in self.accepted if text.encode() in request.body), None)

        return eventually(found, PATIENCE, f"a request with {text!r}")


class Proxy:
    """Opens tunnels to one port of loopback, for callers with the right `Proxy-Authorization`."""

    def __init__(self, stack: contextlib.ExitStack, port: int, authorization: str) -> None:
        self.tunnels: list[str] = []

        def connect(handler: Handler) -> None:
            if handler.headers["Proxy-Authorization"] != authorization:
                handler.send_error(407)
                return
            self.tunnels.append(handler.path)
            with socket.create_connection(("127.0.0.1", port)) as peer:
                handler.send_response(200)
                handler.end_headers()
                other = {peer: handler.connection, handler.connection: peer}
                while True:
                    source = select.select(list(other), [], [])[0][0]
                    if not (data := source.recv(65536)):
                        return
                    other[source].sendall(data)

        self.port = stack.enter_context(serve({"do_CONNECT": connect}))


class MailServer:
    """aiosmtpd. `security` is starttls, tls or none. With TLS, only the user ops with `password` may send."""

    def __init__(self, stack: contextlib.ExitStack, security: str, password: str = "") -> None:
        self.mails: list[tuple[list[str], email.message.EmailMessage]] = []
        self.replies: list[str] = []
        # A mail with the first text is rejected. One with the second is accepted after longer than a claim lasts.
        self.spam = self.slow = "\0"
        self.port = free_port()
        self.needs_login = security != "none"

        def authenticate(_server: Any, _session: Any, _envelope: Any, _mechanism: str, login: Any) -> AuthResult:
            return AuthResult(success=login == LoginPassword(b"ops", password.encode()), handled=False)

        options = {
            "starttls": {"tls_context": tls_context(), "require_starttls": True},
            "tls": {"ssl_context": tls_context(), "auth_require_tls": False},
            "none": {},
        }[security]
        controller = Controller(self, "127.0.0.1", self.port, ready_timeout=60, authenticator=authenticate, **options)
        controller.start()
        stack.callback(controller.stop)

    async def handle_DATA(self, _server: Any, session: Any, envelope: Any) -> str:
        if self.needs_login and not session.authenticated:
            return "530 log in first"
        if self.replies:
            return self.replies.pop(0)
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        if self.spam in mail.get_content():
            return "554 5.7.1 SECRET taken for spam"
        self.mails.append((envelope.rcpt_tos, mail))
        if self.slow in mail.get_content():
            await asyncio.sleep(22)
        return "250 taken"

    def wait_for(self, subject: str) -> tuple[list[str], email.message.EmailMessage]:
        """Returns the recipients and the first mail whose subject contains `subject`."""

        def found() -> Any:
            return next((pair for pair in self.mails if subject in pair[1]["Subject"]), None)

        return eventually(found, PATIENCE, f"a mail about {subject!r}")


class Ntfy:
    """A real ntfy server that lets only the owner of `token` read and write."""

    def __init__(self, stack: contextlib.ExitStack, program: str, work: pathlib.Path) -> None:
        self.port = free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        config = work / "ntfy.yml"
        settings = {"listen-http": f"127.0.0.1:{self.port}", "auth-file": str(work / "ntfy.db")}
        config.write_text(json.dumps({**settings, "auth-default-access": "deny-all"}))
        log = stack.enter_context(open(work / "ntfy.log", "wb"))  # noqa: SIM115
        process = subprocess.Popen([program, "serve", "--config", config], stdout=log, stderr=log)
        stack.callback(process.wait)
        stack.callback(process.kill)
        self.token = ""
        eventually(lambda: self.get("/v1/health"), PATIENCE, "ntfy answers")

        def run(command: str, *arguments: str) -> str:
            environment = {**os.environ, "NTFY_PASSWORD": "password"}
            line = [program, command, "--config", config, *arguments]
            done = subprocess.run(line, env=environment, check=True, capture_output=True, text=True)
            return done.stdout + done.stderr

        run("user", "add", "--role=admin", "ops")
        self.token = next(word for word in run("token", "add", "ops").split() if word.startswith("tk_"))

    def get(self, path: str) -> str:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            try:
                connection.request("GET", path, headers={"Authorization": f"Bearer {self.token}"} if self.token else {})
            except ConnectionRefusedError:
                return ""
            return connection.getresponse().read().decode()

    def messages(self, topic: str) -> list[Any]:
        return [json.loads(line) for line in self.get(f"/{topic}/json?poll=1").splitlines()]
