"""Pages of videos and files, read by the unmodified `openai` client."""

import openai
import pytest

from tests.support.deployments.api.asking import made
from tests.support.served import serving


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_loop_that_deletes_what_it_lists_reaches_every_item(api):
    with serving(api) as server, openai.OpenAI(base_url=f"{server.url}/v1", api_key="none", max_retries=0) as client:
        for order in ("asc", "desc"):
            videos = [made(api)["id"] for _ in range(5)]
            files = [client.files.create(file=b"a medium", purpose="vision").id for _ in range(5)]
            for resource, ids in ((client.videos, videos), (client.files, files)):
                deleted = [resource.delete(item.id).id for item in resource.list(limit=2, order=order)]
                assert deleted == (ids if order == "asc" else ids[::-1])


def test_every_list_checks_its_parameters(api):
    for path in ("/v1/videos", "/v1/files", "/v1/batches"):
        for name, value in {"limit": 0, "after": "a\0"}.items():
            answer = api.client().get(path, params={name: value})
            assert (answer.status_code, answer.json()["error"]["param"]) == (400, name)
