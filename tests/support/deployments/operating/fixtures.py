"""An API with keys on each kind of database, empty for every test. Tests play the dispatcher."""

import secrets

import pytest

from deployments.jobs.records import Claim
from testbed.servers.api import make_api
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.jobs.fixtures import KINDS, empty
from tests.support.deployments.jobs.samples import claim, create

postgresql_is_slow = pytest.mark.parametrize(
    "keyed_api", ["sqlite", pytest.param("postgresql", marks=pytest.mark.slow)], indirect=True, scope="module"
)


class Site:
    """`operator` is a client whose key has that scope alone, and is named maria."""

    def __init__(self, api):
        self.api = api
        self.storage = api.storage
        self.jobs = api.storage.jobs
        self.secret, self.key = api.storage.keys.create("ops", "maria", ["operator"], None)
        self.operator = api.client(self.secret)

    def client_of(self, tenant, *scopes):
        return self.api.client(self.api.key(tenant, *scopes))

    def queued(self, tenant="ada", **fields):
        return create(self.jobs, tenant, **fields).id

    def failed(self, tenant="ada", code="worker_lost", message="it is gone", receipts=(), **fields):
        """Make a failed job. No other job of its model may be queued."""
        job = claim(self.jobs, families=(create(self.jobs, tenant, **fields).family,))
        return self.jobs.fail(Claim.of(job), {"code": code, "message": message}, list(receipts)).id

    def get(self, path, **query):
        return self.operator.get(f"/v1/{path}", params=query).raise_for_status().json()

    def act(self, action, **body):
        return self.operator.post(f"/v1/operator/{action}", json=body).raise_for_status().json()

    def listed(self, **filters):
        return {job["id"] for job in self.get("operator/jobs", **filters)["data"]}


@pytest.fixture(scope="module", params=KINDS)
def keyed_api(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("operating")
    add_empty_database(folder)
    url = None
    if request.param == "postgresql":
        url = request.getfixturevalue("postgres").create_database(f"site_{secrets.token_hex(4)}")
    api = make_api(folder, keys=True, database=url, analytics={"gpu_hour_price": 2.0})
    yield api
    api.storage.database.close()


@pytest.fixture
def site(keyed_api):
    empty(keyed_api.storage.database)
    return Site(keyed_api)
