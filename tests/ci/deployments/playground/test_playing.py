"""A long video of the miniature plays in Chromium while it is made, with a moderator."""

import re

import pytest

from tests.support.deployments.moderation.stand_in import moderations
from tests.support.streams import first_part
from tests.support.whole_server import LONG, whole_server

PLAYER = "document.querySelector('.screen video')"


@pytest.mark.slow
def test_a_video_plays_before_its_second_chunk_is_made_and_goes_on_over_a_broken_connection(open_page, tmp_path):
    with moderations() as moderator, whole_server(tmp_path, moderation=moderator.settings()) as server:
        server.held.add("draft_2")
        first = first_part(server, server.ask(LONG))
        server.server.cuts["stream"] = [len(first) + 100]
        page = open_page(server.server.url, reduced_motion="no-preference")  # which shows the newest video
        page.wait_for_function(f"() => {PLAYER}?.currentTime > 0.5")
        source = page.evaluate(f"() => {PLAYER}.src")
        server.held.clear()
        page.wait_for_function(f"() => Math.abs({PLAYER}.duration - 65 / 16) < 0.1")  # the sound ends with a whole packet
        page.get_by_role("link", name="Download").wait_for()
        assert page.evaluate(f"() => [{PLAYER}.src, {PLAYER}.buffered.length, {PLAYER}.error]") == [source, 1, None]
        page.get_by_text(re.compile(r"The request and \d+ frames passed")).wait_for()
        assert page.get_by_label("Play while it is made").count() == 1
