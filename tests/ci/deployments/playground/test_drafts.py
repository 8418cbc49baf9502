"""The page offers four drafts, and finishes the chosen one."""

from typing import Any

import httpx2
import pytest

from tests.support.deployments.playground.actions import PROMPT, choose, expect, fill, violations


@pytest.mark.slow
def test_one_of_four_drafts_is_finished(page: Any, server_url: str) -> None:
    fill(page, PROMPT, seed=40, num_inference_steps=3, seconds=0.3)
    page.get_by_role("button", name="4 drafts").click()
    expect(page.get_by_role("button", name="Finish the draft")).to_have_count(4)
    assert violations(page, within=".viewer") == []
    drafts = page.url.partition("#")[2].split(",")
    page.get_by_role("button", name="Finish the draft with seed 42").click()
    expect(page.get_by_role("link", name="Download")).to_be_visible()
    video = httpx2.get(f"{server_url}/v1/videos/{page.url.partition('#')[2]}", trust_env=False).json()
    assert (video["finished_from_video_id"], video["seed"], video["size"], video["draft"]) == (drafts[2], 42, "128x128", False)

    page.get_by_role("link", name="a draft", exact=True).click()
    expect(page.locator(".panel").get_by_role("button", name="Finish the draft")).to_be_visible()
    expect(page.get_by_role("button", name="Extend", exact=True)).to_have_count(0)
    choose(page, "Audio")
    expect(page.get_by_role("button", name="4 drafts")).to_have_count(0)
