import pytest

from lease.valve.lab import isolated


@pytest.fixture(autouse=True)
def lab(root):
    with isolated():
        yield
