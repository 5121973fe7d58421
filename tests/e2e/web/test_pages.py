"""Collects pages.py and pages_login.py."""

import pages
import pages_login
import pytest
from stories import scenarios


@pytest.fixture(autouse=True)
def screenshots():
    pages.SHOTS.mkdir(parents=True, exist_ok=True)


@pytest.mark.parametrize("case", scenarios(pages.CASES))
def test_page(case):
    case()


@pytest.mark.parametrize("case", scenarios(pages_login.CASES))
def test_login(keystone, case):
    case()
