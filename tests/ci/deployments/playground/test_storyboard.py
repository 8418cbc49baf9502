"""The playground's storyboard."""

from tests.support.bodies import sound
from tests.support.deployments.playground.actions import expect, violations
from tests.support.deployments.playground.fixtures import drawing_server


def test_the_storyboard_shows_the_films_length_and_sends_it_as_one_request(open_page, tmp_path):
    with drawing_server() as server:
        page = open_page(server.url)
        page.get_by_role("link", name="Storyboard").click()
        for index, prompt in enumerate(("a red ball", "a blue ball")):
            page.get_by_role("group", name=f"Shot {index}").get_by_label("Prompt").fill(prompt)
        page.get_by_label("After the shot before").select_option("continues")
        page.get_by_label("Music").set_input_files({"name": "music.wav", "mimeType": "audio/wav", "buffer": sound()})
        expect(page.get_by_text("sound ends after 1.0 s of the film's 4.1 s")).to_be_visible()
        assert not violations(page)
        page.get_by_role("button", name="Make the film").click()
        expect(page.get_by_role("heading", name="Video: a red ball")).to_be_attached()
        (body,) = server.bodies("POST /v1/videos")
    assert body["shots"] == [{"prompt": "a red ball"}, {"prompt": "a blue ball", "continues": True}]
