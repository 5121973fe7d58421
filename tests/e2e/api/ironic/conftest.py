import subprocess

import pytest
from databases import MariaDb
from harness import ROOT

from api.ironic.lab import LAB, NEWEST, OLDEST


@pytest.fixture(scope="session")
def plugin(tmp_path_factory):
    """The directory into which the wheel of clients/ironic-middleware is installed."""
    directory = tmp_path_factory.mktemp("plugin")
    install = [NEWEST.python, "-m", "pip", "install", "--quiet", "--no-deps", "--no-build-isolation"]
    subprocess.run([*install, "--target", directory, ROOT / "clients/ironic-middleware"], check=True)
    return directory


@pytest.fixture(scope="module")
def lab(request, database_server, plugin, tmp_path_factory):
    """The oldest supported Ironic for the story `oldest`, and the newest for all others. Yields the story's name."""
    database_server(MariaDb)
    release = OLDEST if request.param == "oldest" else NEWEST
    LAB.open(release, tmp_path_factory.mktemp("ironic"))
    print(f"The logs are in {LAB.work}")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(plugin) if release.has_plugin else "")
        yield request.param
        LAB.close()
