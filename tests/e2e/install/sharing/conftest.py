import contextlib
import os

import pytest
from namespaces import private_namespaces

from install.sharing.lab import Host, Lab


@pytest.fixture(scope="class")
def attributes(request, root):
    """The first attributes of a story: its lab, and one host."""
    # With HTTPS, the servers listen on all addresses.
    with private_namespaces(), contextlib.ExitStack() as stack:
        stack.callback(os.umask, os.umask(0o022))
        lab = Lab(stack, request.cls.has_postgres)
        yield {"lab": lab, "s1": Host(lab, "s1")}
