"""No list, filter or look-up of the API reads the rows that it does not return, and no erasure reads other users' jobs.

The tests record each query, run it again, and count the rows that its plan reads. They take the routes and their parameters
from the API's schema, so a new parameter fails here until VALUES has it.
"""

import re
import time
from contextlib import contextmanager
from itertools import combinations

import pytest
from sqlalchemy import Text, cast, event, insert, literal, select, true, update

from deployments.jobs.audit_log import NewAuditEntry
from deployments.jobs.tables import batches, ended_jobs, ended_steps, job_inputs, jobs, operator_acts
from tests.support.deployments.batches.fixtures import line
from tests.support.deployments.jobs.fixtures import empty
from tests.support.deployments.operating.erasing import run_erase
from tests.support.deployments.operating.fixtures import Site, postgresql_is_slow
from tests.support.receipts import receipt

pytestmark = postgresql_is_slow

COPIES = 4000  # of each kind of row
AGE_DAYS = 100  # of the copies, so that reports of the default period have none
MIN_INSTRUCTIONS_PER_ROW = 2  # of SQLite's virtual machine, in a scan
COMMON_KEY, RARE_KEY = (f"key_{digit * 16}" for digit in "01")


def days_ago(days):
    return time.strftime("%Y-%m-%d", time.gmtime(time.time() - days * 86_400))


# For each parameter, values that few rows match, and one that all copies match. Not for `user`: it may read that user's jobs.
VALUES = {
    "tenant": ["ada", "eve"],
    "key": [COMMON_KEY, RARE_KEY],
    "user": ["anna"],
    "model": ["miniature", "removed"],
    "status": ["completed", "queued", "in_progress", "failed", "cancelled"],
    "error": ["worker_lost", "outdated"],
    "since": [days_ago(1)],
    "until": [days_ago(200)],
    "id": ["123456"],
    "order": ["asc"],
    "action": ["list", "pause"],
    "reads": [False],
    "purpose": ["batch"],
    "group_by": ["user,metadata.order"],
    "days": [7],
}
NO_FILTERS = {"after", "limit", "format", "wait", "variant", "index", "token"}
UNINDEXED = [{"key": COMMON_KEY, "model": "removed"}]  # no index has both, so the key's jobs are read
STREAMS = ("/events", "/stream")  # they look a job up as its other routes do
# Requests that the schema does not suggest.
MORE_REQUESTS = [
    ("/v1/operator/jobs", {"model": "miniature/retake"}),
    ("/v1/operator/jobs", {"model": "miniature/retake", "tenant": "ada"}),
    ("/v1/operator/jobs", {"since": "200d"}),
    ("/v1/operator/jobs", {"user": "bob"}),
    ("/v1/operator/jobs", {"since": "300d", "until": "200d"}),
    ("/v1/timelines/video_123456", {}),
    ("/v1/names", {"tenant": "nobody", "user": "nobody"}),
    ("/v1/names", {"tenant": "ada", "user": "nobody", "model": "nothing"}),
    *(
        ("/v1/usage", {"since": "200d", **tenant, name: VALUES[name][-1]})
        for name in ("key", "user", "model")
        for tenant in ({}, {"tenant": "ada"})
    ),
]


@pytest.fixture(scope="module")
def site(keyed_api):
    """A site with many old jobs of ada's user bob, each a remix, and with as many batches and acts."""
    database = keyed_api.storage.database
    empty(database)
    site = Site(keyed_api)
    site.client = site.client_of("ada", "read", "write", "admin", "operator")
    site.video = site.queued(end_user="bob", key_id=COMMON_KEY, remixed_from="video_0")
    site.api.finish(site.api.claim(), receipts=[receipt("draft", "denoiser")])
    site.file = site.client.post("/v1/files", data={"purpose": "batch"}, files={"file": line("1")}).json()["id"]
    batch = {"input_file_id": site.file, "endpoint": "/v1/videos", "completion_window": "24h"}
    site.batch = site.client.post("/v1/batches", json=batch).json()["id"]
    site.storage.audit_log.add(NewAuditEntry("ops", None, "list", {}))
    numbers = select(literal(1).label("n")).cte("numbers", recursive=True)
    numbers = numbers.union_all(select(numbers.c.n + 1).where(numbers.c.n < COPIES))
    then = time.time() - AGE_DAYS * 86_400 + numbers.c.n
    times = {"created_at": then, "completed_at": then, "ended_at": then, "day": literal(int(time.time() // 86_400) - AGE_DAYS)}
    with database.write() as connection:
        connection.execute(update(jobs).values(expires_at=None))
        for table in (jobs, job_inputs, ended_jobs, ended_steps, batches, operator_acts):
            key, *others = table.c
            copies = select(key + cast(numbers.c.n, Text), *(times.get(column.name, column) for column in others))
            connection.execute(insert(table).from_select(list(table.c), copies.join_from(table, numbers, true())))
    site.failed("eve", end_user="anna", key_id=RARE_KEY, family="removed")
    site.queued(end_user="anna")
    if database.engine.name == "postgresql":
        with database.write() as connection:
            connection.exec_driver_sql("ANALYZE")
    return site


@contextmanager
def recording(database):
    """Yield a list that gets each query with its parameters."""
    queries = []

    def record(connection, cursor, statement, parameters, context, is_many):
        if statement.startswith(("SELECT", "WITH")):
            queries.append((statement, parameters))

    event.listen(database.engine, "before_cursor_execute", record)
    try:
        yield queries
    finally:
        event.remove(database.engine, "before_cursor_execute", record)


@contextmanager
def failed_copies(site):
    def change(**values):
        with site.storage.database.write() as connection:
            connection.execute(update(jobs).where(jobs.c.id.like(f"{site.video}_%")).values(**values))
            if connection.dialect.name == "postgresql":
                connection.exec_driver_sql("ANALYZE")

    change(status="failed", error={"code": "not_ready", "message": "a stage is missing"})
    try:
        yield
    finally:
        change(status="completed", error=None)


def scans(connection, statement, parameters):
    """Return whether a query reads about as many rows as there are copies."""
    if connection.dialect.name == "postgresql":
        (explained,) = connection.exec_driver_sql(f"EXPLAIN (ANALYZE, FORMAT JSON) {statement}", parameters).scalar_one()
        return count_rows(explained["Plan"]) >= COPIES / 2
    sqlite, hundreds = connection.connection.driver_connection, []
    sqlite.set_progress_handler(lambda: hundreds.append(1), 100)
    sqlite.execute(statement, parameters).fetchall()
    sqlite.set_progress_handler(None, 0)
    return 100 * len(hundreds) >= MIN_INSTRUCTIONS_PER_ROW * COPIES


def count_rows(step):
    own = (step["Actual Rows"] + step.get("Rows Removed by Filter", 0)) * step["Actual Loops"]
    return max([own, *map(count_rows, step.get("Plans", ()))])


def find_scans(site, act, *arguments, **options):
    """Call a function, and return its result and those of its queries that scan."""
    with recording(site.storage.database) as queries:
        result = act(*arguments, **options)
    with site.storage.database.read() as connection:
        return result, [
            re.sub(r"SELECT .{100,}?\sFROM", "SELECT … FROM", query[0], flags=re.DOTALL) for query in queries if scans(connection, *query)
        ]


def choose_filters(names):
    """Yield each filter alone, and each pair of filters."""
    filters = [(name, value) for name in names if name not in NO_FILTERS for value in VALUES[name]]
    for count in range(3):
        chosen = (dict(some) for some in combinations(filters, count))
        yield from (some for some in chosen if len(some) == count and some not in UNINDEXED)


def list_requests(site):
    ids = {"video_id": site.video, "file_id": site.file, "batch_id": site.batch, "model": "miniature"}
    for path, methods in site.client.get("/openapi.json").json()["paths"].items():
        if "get" in methods and not path.endswith(STREAMS):
            names = [each["name"] for each in methods["get"].get("parameters", ()) if each["in"] == "query"]
            filled = re.sub(r"{(\w+)}", lambda name: ids.get(name[1], site.video), path)
            yield from ((filled, filters) for filters in choose_filters(names))
    for path, first in (("/v1/videos", site.video), ("/v1/operator/jobs", site.video), ("/v1/batches", site.batch)):
        yield path, {"after": f"{first}{COPIES // 2}"}
    yield from MORE_REQUESTS


def test_no_request_scans(site):
    scanning = {}
    for path, filters in list_requests(site):
        answer, found = find_scans(site, site.client.get, path, params=filters)
        assert answer.status_code < 500, (path, filters)
        assert answer.status_code != 400 or len(filters) != 1, answer.text  # two filters may contradict each other
        if found:
            scanning[f"{path} {filters}"] = found
    assert not scanning, "\n".join(f"{request}: {queries}" for request, queries in scanning.items())


def test_a_rare_error_is_found_without_reading_the_jobs_of_an_outage(site):
    with failed_copies(site):
        for more in ({}, {"tenant": "ada"}, {"tenant": "eve"}, {"model": "miniature"}):
            answer, found = find_scans(site, site.client.get, "/v1/operator/jobs", params={"error": "outdated", **more})
            assert (answer.json()["data"], found) == ([], []), more


@pytest.mark.parametrize("action", ["cancel", "retry"])
def test_no_bulk_change_scans(site, action):
    for filters in ({}, *({name: VALUES[name][0]} for name in ("tenant", "key", "user", "model")), {"since": "200d"}):
        _, found = find_scans(site, site.act, action, all=True, dry_run=True, **filters)
        assert found == [], filters


def test_erasing_an_end_user_reads_no_jobs_of_others(site, monkeypatch):
    monkeypatch.setattr(site.storage.artifacts, "folders", lambda prefix: pytest.fail("the whole store is listed"))
    site.queued(remixed_from=site.queued(end_user="carl"))
    result, found = find_scans(site, run_erase, site.storage, "ada", "--user", "carl", "--yes")
    assert result.stdout.split()[:2] == ["jobs", "2"] and result.exit_code == 0
    # An erasure does read the tenant's batches and the audit log.
    assert [query for query in found if not re.search(r"FROM (batches|operator_acts)", query)] == []
