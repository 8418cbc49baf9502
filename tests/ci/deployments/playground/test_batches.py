"""The list of batches."""

from typing import Any

from aiprod_client import Client
from deployments.jobs.batches import PendingLine
from tests.support.deployments.playground.actions import LOOK, expect, press, violations
from tests.support.deployments.playground.fixtures import Open, drawing_server


def test_a_batch_without_a_video_shows_its_progress_and_is_cancelled_after_a_question(open_page: Open) -> None:
    with drawing_server() as server, Client(server.url) as client:
        page = open_page(server.url)
        expect(page.locator(".gallery")).to_contain_text("Nothing yet")
        batch = client.create_batch(client.upload_requests((str(number), {"prompt": "a ball"}) for number in range(3)))
        page.evaluate(LOOK)
        row = page.get_by_role("region", name="Batches").get_by_role("listitem")
        expect(row).to_contain_text("Running: 0 of 3 made")
        store, result = server.api.storage.batches, dict[str, Any](line=1, error=None)
        store.take_line(store.get("local", batch.id), PendingLine(1, "0", None), start=0, end=1)  # in place of a dispatcher
        store.end_lines(batch.id, [result])
        expect(row).to_contain_text("1 of 3 made")
        assert violations(page, within=".batches") == []
        row.get_by_role("button", name="Cancel").click()
        expect(page.get_by_role("dialog")).to_contain_text("cannot be restarted")
        assert client.retrieve_batch(batch).status == "in_progress"
        press(page, "Cancel the batch")
        expect(row).to_contain_text("Cancelling")
        assert client.retrieve_batch(batch).status == "cancelling"
