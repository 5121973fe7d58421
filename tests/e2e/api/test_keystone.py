"""Collects identity.py: operators, owners and lessees of a real Keystone."""

import identity
import pytest
from stories import scenarios


@pytest.mark.parametrize("case", scenarios(identity.PEOPLE) + scenarios(identity.TROUBLE, pytest.mark.long))
def test_identity(keystone, case):
    case()
