"""One receiver that stands for all targets of messages in a released database."""

import base64
import hmac
import http.server
import json
import threading
import time
from typing import Any

# The key of the target for signed JSON.
SIGNING_KEY = b"a key for the released checks..!"


class Handler(http.server.BaseHTTPRequestHandler):
    server: "Receiver"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.got.append((self.path, self.headers, body))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass


class Receiver(http.server.ThreadingHTTPServer):
    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.got: list[tuple[str, Any, bytes]] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def wait_for(self, text: str) -> tuple[int, str]:
        """Returns 200 and a description of the first message that contains `text`, or 0 if none comes."""
        for _ in range(200):
            for path, headers, body in (message for message in self.got if text.encode() in message[2]):
                signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
                signature = base64.b64encode(hmac.digest(SIGNING_KEY, signed, "sha256")).decode()
                found = {"path": path, "authorization": headers["Authorization"], "id": headers["webhook-id"]}
                found |= {"signed": headers["webhook-signature"] == f"v1,{signature}", "body": json.loads(body)}
                return 200, json.dumps(found)
            time.sleep(0.1)
        return 0, "null"
