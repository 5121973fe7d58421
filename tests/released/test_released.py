"""The debug build keeps the promises of each release in this folder."""

import contextlib
import os
from pathlib import Path

import pytest
import released

APELORA = Path(os.environ.get("CARGO_TARGET_DIR", released.HERE.parents[1] / "target")).resolve() / "debug" / "apelora"


@pytest.mark.parametrize("release", released.all_releases(), ids=lambda release: release.name)
def test_upgraded_database_gives_the_same_answers_and_no_name_is_gone(release: Path, tmp_path: Path) -> None:
    with contextlib.closing(released.Rig(str(APELORA), tmp_path)) as rig:
        problems = released.check(rig, release)
    if problems:
        pytest.fail("\n".join(problems), pytrace=False)
