"""What the tests place in the lab's networks: relays to this machine's loopback, a capture, and a client of the API."""

import asyncio
import base64
import collections
import concurrent.futures
import contextlib
import ctypes
import hashlib
import http.client
import secrets
import socket
import ssl
import struct
import threading
from collections.abc import Callable
from typing import Any

import trustme

CLONE_NEWNET = 0x40000000
SO_ATTACH_FILTER = 26
ETH_P_ALL = 3
API_PORT = 6385


def socket_in(namespace: str, *kind: int) -> socket.socket:
    def make() -> socket.socket:
        with open(f"/run/netns/{namespace}", "rb") as file:
            assert ctypes.CDLL(None).setns(file.fileno(), CLONE_NEWNET) == 0
        return socket.socket(*kind)

    # A socket stays in the namespace in which it was made. The thread that went there ends.
    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        return thread.submit(make).result()


def basic(user: str, password: str) -> bytes:
    return b"Basic " + base64.b64encode(f"{user}:{password}".encode())


def login(namespace: str, address: str, user: str, password: str, authority: str = "", name: str = "") -> int | str:
    """Returns the API's status code for this account, or the error if there is no answer.

    With `authority`, a PEM, it speaks HTTPS and requires a certificate for `name`, or else for the address.
    """
    connection = http.client.HTTPConnection(name or address, API_PORT)
    connection.sock = socket_in(namespace, socket.AF_INET, socket.SOCK_STREAM)
    try:
        connection.sock.settimeout(20)
        connection.sock.connect((address, API_PORT))
        if authority:
            tls = ssl.create_default_context(cadata=authority)
            connection.sock = tls.wrap_socket(connection.sock, server_hostname=name or address)
        connection.request("GET", "/v1/nodes", headers={"Authorization": basic(user, password)})
        return connection.getresponse().status
    except (OSError, http.client.HTTPException) as error:
        return repr(error)
    finally:
        connection.close()


class Relays:
    """Listens in a network namespace, and passes everything on to ports of this machine's loopback."""

    def __init__(self, namespace: str) -> None:
        self.namespace = namespace
        self.loop = asyncio.new_event_loop()
        # The loop keeps only weak references.
        self.kept: set[Any] = set()
        self.clients: dict[asyncio.StreamWriter, int] = {}
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def listener(self, kind: int, address: tuple[str, int]) -> socket.socket:
        made = socket_in(self.namespace, socket.AF_INET, kind)
        made.bind(address)
        made.setblocking(False)
        return made

    def tcp(
        self,
        address: tuple[str, int],
        port: int,
        tls: ssl.SSLContext | None = None,
        far_tls: ssl.SSLContext | None = None,
        rewrite: Callable[[bytes], bytes] = bytes,
    ) -> None:
        """`rewrite` changes what the client sends."""

        async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, change: Any = bytes) -> None:
            with contextlib.suppress(OSError), contextlib.closing(writer):
                while data := await reader.read(65536):
                    writer.write(change(data))
                    await writer.drain()

        async def connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self.kept.add(asyncio.current_task())
            self.clients[writer] = port
            with contextlib.suppress(OSError), contextlib.closing(writer):
                far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port, ssl=far_tls)
                await asyncio.gather(copy(reader, far_writer, rewrite), copy(far_reader, writer))
            del self.clients[writer]
            self.kept.remove(asyncio.current_task())

        server = asyncio.start_server(connected, sock=self.listener(socket.SOCK_STREAM, address), ssl=tls)
        self.kept.add(asyncio.run_coroutine_threadsafe(server, self.loop).result())

    def hang_up(self, port: int) -> None:
        """Closes the connections that are passed on to this port."""

        async def close() -> None:
            for writer in [writer for writer, far in self.clients.items() if far == port]:
                writer.close()

        asyncio.run_coroutine_threadsafe(close(), self.loop).result()

    def udp(self, address: tuple[str, int], port: int) -> None:
        near = self.listener(socket.SOCK_DGRAM, address)
        far: dict[Any, socket.socket] = {}

        def back(peer: Any) -> None:
            with contextlib.suppress(OSError):
                near.sendto(far[peer].recv(65536), peer)

        def forth() -> None:
            data, peer = near.recvfrom(65536)
            if peer not in far:
                far[peer] = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
                far[peer].connect(("127.0.0.1", port))
                self.loop.add_reader(far[peer], back, peer)
            far[peer].send(data)

        self.loop.call_soon_threadsafe(self.loop.add_reader, near, forth)


class RedfishFront:
    """A relay that gives a simulated Redfish BMC a certificate and a password that can be changed."""

    def __init__(self, relays: Relays, address: str, port: int, user: str, password: str) -> None:
        self.relays, self.address, self.port, self.user = relays, address, port, user
        # The first is the one that the simulated BMC checks.
        self.passwords = [password]
        self.tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        # A resumed session shows no certificate.
        self.tls.num_tickets = 0
        self.change_certificate()
        far = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        far.check_hostname, far.verify_mode = False, ssl.CERT_NONE
        relays.tcp((address, 443), port, self.tls, far, self.translate)

    @property
    def password(self) -> str:
        return self.passwords[-1]

    def change_password(self) -> None:
        self.passwords.append(f"changed-{secrets.token_hex(6)}")

    def change_certificate(self) -> None:
        """Its authority is unknown to the hosts. As on a real BMC, open connections end."""
        certificate = trustme.CA().issue_cert(self.address)
        certificate.configure_cert(self.tls)
        der = ssl.PEM_cert_to_DER_cert(certificate.cert_chain_pems[0].bytes().decode())
        self.fingerprint = hashlib.sha256(der).hexdigest()
        self.relays.hang_up(self.port)

    def translate(self, request: bytes) -> bytes:
        original, current = basic(self.user, self.passwords[0]), basic(self.user, self.password)
        if current in request:
            return request.replace(current, original)
        return request.replace(original, basic(self.user, "former"))


class Capture:
    """Records what crosses the links of a namespace from or to one TCP port."""

    def __init__(self, namespace: str, port: int) -> None:
        # For each direction of each connection, the segments by their sequence number.
        self.segments: dict[bytes, dict[int, bytes]] = collections.defaultdict(dict)
        self.lock = threading.Lock()
        self.socket = socket_in(namespace, socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
        # Classic BPF: code, steps if true, steps if false, operand.
        program = [
            (0x28, 0, 0, 12),  # load the EtherType
            (0x15, 0, 8, 0x0800),  # IPv4?
            (0x30, 0, 0, 23),  # load the protocol
            (0x15, 0, 6, socket.IPPROTO_TCP),
            (0xB1, 0, 0, 14),  # load the length of the IP header
            (0x48, 0, 0, 14),  # load the source port
            (0x15, 2, 0, port),
            (0x48, 0, 0, 16),  # load the destination port
            (0x15, 0, 1, port),
            (0x06, 0, 0, 1 << 17),  # accept
            (0x06, 0, 0, 0),  # drop
        ]
        code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in program))
        self.socket.setsockopt(
            socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(program), ctypes.addressof(code))
        )
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 22)
        # Frames that arrived before the filter.
        with contextlib.suppress(BlockingIOError):
            while self.socket.recv(1, socket.MSG_DONTWAIT):
                pass
        threading.Thread(target=self.record, daemon=True).start()

    def record(self) -> None:
        while True:
            packet = self.socket.recv(1 << 17)[14:]
            segment = packet[(packet[0] & 15) * 4 :]
            if payload := segment[(segment[12] >> 4) * 4 :]:
                with self.lock:
                    self.segments[packet[12:20] + segment[:4]][int.from_bytes(segment[4:8])] = payload

    def text(self) -> str:
        """All streams, one after the other."""
        with self.lock:
            streams = (stream[number] for stream in self.segments.values() for number in sorted(stream))
            return b"".join(streams).decode(errors="replace")
