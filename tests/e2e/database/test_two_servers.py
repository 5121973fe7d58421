"""Collects two_servers.py."""

import pytest
import two_servers
from databases import MariaDb, Postgres
from stories import scenarios


@pytest.fixture(scope="module", autouse=True)
def own_servers():
    """A case stops the database server, so one from the environment is not used."""
    with pytest.MonkeyPatch.context() as patch:
        for engine in MariaDb, Postgres:
            patch.delenv(engine.variable, raising=False)
        yield


@pytest.mark.parametrize("case", scenarios(two_servers.CASES))
@pytest.mark.parametrize("engine", ["postgres", "mariadb"], indirect=True)
def test_two_servers(engine, case, work):
    database = engine(work)
    case(database, work)
    database.drop()
