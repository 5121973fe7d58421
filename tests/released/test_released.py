"""The debug build keeps the promises of each release in this folder."""

import contextlib
import os
from pathlib import Path

import hosts
import pytest
import released
from rig import Rig

APELORA = Path(os.environ.get("CARGO_TARGET_DIR", released.HERE.parents[1] / "target")).resolve() / "debug" / "apelora"
WITH_HOSTS = [release for release in released.all_releases() if released.has_hosts(release)]


@pytest.mark.parametrize("release", released.all_releases(), ids=lambda release: release.name)
def test_upgraded_database_gives_the_same_answers_and_no_name_is_gone(release: Path, tmp_path: Path) -> None:
    with contextlib.closing(Rig(str(APELORA), tmp_path)) as rig:
        problems = released.check(rig, release)
    if problems:
        pytest.fail("\n".join(problems), pytrace=False)


@pytest.mark.parametrize("release", WITH_HOSTS, ids=lambda release: release.name)
def test_hosts_keep_their_shared_configuration_and_network_lease(release: Path, tmp_path: Path) -> None:
    if not hosts.can_isolate():
        # scripts/lib/totals.sh accepts these words, except in CI.
        pytest.skip("no right to make network namespaces or loop devices")
    if problems := released.check_hosts(str(APELORA), release, tmp_path):
        pytest.fail("\n".join(problems), pytrace=False)
