"""an API over a database and a folder of its own, without a cluster: whoever tests plays the dispatcher"""

from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from testbed.servers.api import Api, make_api
from tests.support.deployments.api.databases import add_empty_database

MakeApi = Callable[..., Api]


@pytest.fixture(name="make_api")
def make_api_here(tmp_path: Path) -> MakeApi:
    add_empty_database(tmp_path)
    return partial(make_api, tmp_path)


@pytest.fixture
def api(make_api: MakeApi) -> Api:
    return make_api()
