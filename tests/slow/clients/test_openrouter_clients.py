"""OpenRouter's clients, unmodified, against the API with keys and stand-ins for the stages.

docs/moving.md says how to install them.
"""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from testbed.servers.api import VIDEO, make_api
from tests.support.bodies import picture
from tests.support.served import serving

SCRIPT = Path(__file__).with_name("openrouter_clients.mjs")
CLIENTS = os.environ.get("AIPROD_TEST_CLIENTS", "")


@pytest.mark.skipif(not CLIENTS, reason="name their folder in $AIPROD_TEST_CLIENTS")
def test_its_sdk_and_its_provider_make_videos_and_pass_refusals_on(tmp_path):
    (tmp_path / "node_modules").symlink_to(Path(CLIENTS, "node_modules"))
    (tmp_path / "picture.png").write_bytes(picture())
    shutil.copy(SCRIPT, tmp_path)
    api = make_api(tmp_path / "data", keys=True)
    key = api.key("a")
    with serving(api) as server:
        command = ["node", SCRIPT.name, server.url, key, "picture.png"]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == [len(VIDEO)] * 2
    wide, tall, between = api.client(key).get("/v1/videos?order=asc").json()["data"]
    assert (wide["size"], wide["seed"]) == ("128x96", 1)
    assert (tall["size"], tall["fps"]) == ("64x96", 8)
    assert (between["pipeline"], between["num_frames"]) == ("keyframe_interpolation", 33)
