"""The commands of docs/operating/security.md, on a server with API keys."""

import pytest

from tests.support.docs.hub_models import SHORT, make_video
from tests.support.docs.reader import runs

pytestmark = pytest.mark.cluster


@runs("security")
def test_a_tenant_is_erased_with_its_keys_and_gets_a_new_one(reader):
    reader.serve("aiprod serve --keys")
    reader.variables["AIPROD_API_KEY"] = reader.run("aiprod keys create acme --name old").strip()
    make_video(reader, f"{SHORT} --user anna")
    reader.type_next(answers="y\ny\n")
    reader.run("aiprod keys create acme --name first --returning")  # an erased name is not given out again by accident
    keys = reader.type_next()
    assert "shop" in keys.split() and "old" not in keys.split()
