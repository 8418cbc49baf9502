"""A batch of the miniature with a moderator."""

import pytest

from deployments.dispatcher import retry_rules
from tests.support.deployments.batches.fixtures import until
from tests.support.deployments.moderation.stand_in import moderations, verdict
from tests.support.whole_server import SHORT, whole_server


def test_a_line_that_moderation_refuses_fails_alone(tmp_path):
    with moderations() as moderator, whole_server(tmp_path, moderation=moderator.settings()) as server:
        moderator.on_text = lambda text: verdict(text, flagged="fight" in text)
        file = server.client.upload_requests((prompt, {**SHORT, "prompt": prompt}) for prompt in ("a ball", "a fight", "a star"))
        results = {result.custom_id: result for result in server.client.follow_batch(server.client.create_batch(file))}
    assert results.pop("a fight").error.code == "moderation_blocked"
    assert [(each.video.stages[-1].step, each.video.stages[-1].verdict.checked) for each in results.values()] == [("check_video", 2)] * 2


@pytest.mark.parametrize("status", [429, pytest.param(500, marks=pytest.mark.slow)])
def test_a_batch_outlasts_its_moderators_trouble_and_says_why_it_waits(tmp_path, monkeypatch, status):
    monkeypatch.setattr(retry_rules, "MAX_SECONDS", 0.02)
    with moderations() as moderator, whole_server(tmp_path, moderation=moderator.settings()) as server:
        moderator.on_image = lambda item: (status, b"{}")
        batch = server.client.create_batch(server.client.upload_requests([("a", SHORT)]))
        until(lambda: len(moderator.pictures) > 3)  # a job has two tries
        assert server.client.retrieve_batch(batch).record["obstacle"]["code"] == "moderation_unavailable"
        moderator.on_image = verdict
        (result,) = server.client.follow_batch(batch)
    assert (result.error, server.runs.count("video")) == (None, 1)


def test_the_moderator_checks_several_jobs_of_a_batch_at_once(tmp_path):
    with moderations() as moderator, whole_server(tmp_path, moderation=moderator.settings()) as server:
        moderator.on_text = lambda text: moderator.closing.wait() and verdict(text, flagged=True)
        server.client.create_batch(server.client.upload_requests((name, {**SHORT, "prompt": name}) for name in "ab"))
        until(lambda: set(moderator.items) == {"a", "b"})
        assert server.runs == ["check_request"] * 2
        moderator.closing.set()
