"""Collects beside_ironic.py. The cases under load need both ways to Ironic, so they precede the plugin."""

import pytest
from beside_ironic import BACK, CONDUCTOR, GATEWAY, LONG, PLUGIN, UPGRADE
from stories import steps, story


@steps(
    story("newest", [*GATEWAY, *PLUGIN, *CONDUCTOR, *BACK]),
    story("oldest", [*GATEWAY, *CONDUCTOR, *BACK, *UPGRADE]),
    story("under load", [*GATEWAY, *LONG, *PLUGIN, *CONDUCTOR, *BACK], [pytest.mark.long]),
)
def test_beside(lab, step):
    step()
