#!/usr/bin/python3
"""Runs as incus.service on a member in namespaces. Counts on the RBD image that has the member's name."""

import json
import os
import pathlib
import signal
import socket
import threading

import rados
import rbd

REPORT = pathlib.Path("/run/written")
OBJECT_SIZE = 4 << 20


def main() -> None:
    must_end = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: must_end.set())
    cluster = rados.Rados(conffile="")
    cluster.connect()
    disk = rbd.Image(cluster.open_ioctx("shared"), socket.gethostname())
    # All objects of the image, so that a placement group that hangs is likely to be noticed.
    offsets = range(0, disk.size(), OBJECT_SIZE)
    found = number = max(int.from_bytes(disk.read(offset, 8)) for offset in offsets)
    is_last = False
    while not is_last:
        # Like an instance that shuts down, it needs the storage once more after the signal.
        is_last = must_end.wait(1)
        number += 1
        for offset in offsets:
            disk.write(number.to_bytes(8), offset)
        disk.flush()
        REPORT.with_suffix(".new").write_text(json.dumps({"process": os.getpid(), "found": found, "stored": number}))
        REPORT.with_suffix(".new").replace(REPORT)


if __name__ == "__main__":
    main()
