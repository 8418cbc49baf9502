"""Lists of jobs, files and batches go on after a row that is gone."""

import pytest
from sqlalchemy import delete, update

from aiprod_components.errors import NotFoundError
from deployments.jobs.batches import BatchStore, NewBatch
from deployments.jobs.files import BATCH_INPUT_PURPOSE, FileStore, NewFile, new_file_id
from deployments.jobs.pages import CURSOR_DAYS, purge_cursors
from deployments.jobs.tables import deleted_rows, metadata
from tests.support.deployments.jobs.samples import create


class Listed:
    """The rows of one table. They are deleted by plain SQL, as an older release does."""

    def __init__(self, name, store, database):
        files = FileStore(database, max_bytes=1000)
        batches = BatchStore(database, files, max_live=9)

        def add_file(tenant):
            return files.create(NewFile(new_file_id(), tenant, "a.jsonl", BATCH_INPUT_PURPOSE, 1, 1), 3600)

        def add_batch(tenant):
            return batches.create(NewBatch(tenant, add_file(tenant).id, 24, None, 3600, None, "/v1/videos"))

        self.add, self.page = {
            "jobs": (lambda tenant: create(store, tenant), lambda tenant, after: store.list(tenant, after, 2, "desc")),
            "files": (add_file, lambda tenant, after: files.page(tenant, after, 2, "desc", None)),
            "batches": (add_batch, lambda tenant, after: batches.page(tenant, after, 2)),
        }[name]
        self.table = metadata.tables[name]
        self.database = database

    def delete(self, id):
        with self.database.write() as connection:
            connection.execute(delete(self.table).where(self.table.c.id == id))

    def refusal(self, tenant, after):
        with pytest.raises(NotFoundError) as caught:
            self.page(tenant, after)
        assert caught.value.field == "after"
        return caught.value.message


@pytest.mark.parametrize("name", ["jobs", "files", "batches"])
def test_a_loop_that_deletes_the_end_of_each_page_sees_every_row_once(name, store, database):
    listed = Listed(name, store, database)
    made = [listed.add("ada").id for _ in range(5)]
    listed.add("eve")
    seen = []
    has_more = True
    while has_more:
        rows, has_more = listed.page("ada", seen[-1] if seen else None)
        seen += [row.id for row in rows]
        listed.delete(seen[-1])
    assert seen == made[::-1]


def test_a_deleted_id_is_a_cursor_for_its_own_tenant_and_list_for_a_week(store, database):
    listed = Listed("jobs", store, database)
    gone = listed.add("ada").id
    later = listed.add("ada")
    listed.delete(gone)
    purge_cursors(database)
    assert store.list("ada", gone, 9, "asc") == ([later], False)
    Listed("files", store, database).refusal("ada", gone)
    to_another = listed.refusal("eve", gone)
    with database.write() as connection:
        connection.execute(update(deleted_rows).values(deleted_at=deleted_rows.c.deleted_at - CURSOR_DAYS * 86_401))
    purge_cursors(database)
    assert listed.refusal("ada", gone) == to_another
