"""Private network and mount namespaces for a lab, inside the running process."""

import contextlib
import ctypes
import os
import subprocess

CLONE_FS, CLONE_NEWNS, CLONE_NEWNET = 0x200, 0x20000, 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)


def call(function, *arguments):
    if function(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{function.__name__}: {os.strerror(ctypes.get_errno())}")


@contextlib.contextmanager
def private_namespaces():
    """Moves this thread into new namespaces that have only a loopback device. Its new threads and processes follow."""
    with (
        open("/proc/thread-self/ns/net") as network,
        open("/proc/thread-self/ns/mnt") as mounts,
        # Returning to a mount namespace resets the working directory.
        contextlib.chdir("."),
    ):
        call(LIBC.unshare, CLONE_NEWNET | CLONE_NEWNS)
        try:
            subprocess.run(["mount", "--make-rprivate", "/"], check=True)
            subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
            yield
        finally:
            # setns(2) refuses a thread that shares its root directory with threads that the lab has left.
            call(LIBC.unshare, CLONE_FS)
            call(LIBC.setns, mounts.fileno(), CLONE_NEWNS)
            call(LIBC.setns, network.fileno(), CLONE_NEWNET)
