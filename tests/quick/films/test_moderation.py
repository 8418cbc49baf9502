"""Moderation of films."""

from tests.support.bodies import footage, video_url
from tests.support.deployments.moderation.stand_in import moderations
from tests.support.whole_server import SHORT, whole_server


def test_moderation_sees_all_prompts_uploads_and_even_the_shortest_shot(tmp_path):
    shots = [{"prompt": "a red ball"}, {"video": video_url(footage(64, 64)), "seconds": 1 / 16}, {"prompt": "a yellow square"}]
    with moderations() as moderator, whole_server(tmp_path, moderation=moderator.settings()) as server:
        assert server.make(SHORT | {"shots": shots})["status"] == "completed"
    assert [item for item in moderator.items if isinstance(item, str)] == ["a red ball", "a yellow square"]
    assert {image.size for image in moderator.pictures} == {(64, 64), (32, 32)}
    assert sum(image.size == (32, 32) for image in moderator.pictures) == 4  # each shot's first frame, and the film's last
