"""The miniature starts in each way that docs/operating/operations.md shows."""

import pytest

from tests.support.docs.hub_models import make_video
from tests.support.docs.reader import runs

pytestmark = pytest.mark.cluster


@runs("operations: --keys")
def test_the_last_server_asks_for_a_key(reader):
    reader.copy("serve_config.yaml")
    reader.type_all(fill={"0.0.0.0": "127.0.0.1"})  # a test opens no port to other machines
    assert reader.run(f"curl -so /dev/null -w '%{{http_code}}' {reader.url}/v1/videos") == "401"
    reader.variables["AIPROD_API_KEY"] = reader.run("aiprod keys create me").strip()
    assert make_video(reader) == 9
