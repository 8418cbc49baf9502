"""A model's folder is served, published to a stand-in hub, and served from there."""

import pytest

from testbed.models.tiny_aiprod import write_model
from tests.support.docs.hub_models import make_video
from tests.support.docs.reader import runs
from tests.support.hub import TOKEN

pytestmark = pytest.mark.cluster


@pytest.fixture
def owner(reader):
    write_model(reader.folder / "my-model")
    reader.variables["HF_TOKEN"] = TOKEN
    return reader


@runs("own-model: aiprod publish")
def test_serving_and_publishing(owner):
    owner.type_all()
    assert (owner.hub.uploads / "USER/my-model/model.json").exists()


@runs("model-folder: aiprod publish")
def test_serving_what_was_published(owner):
    owner.type_all()
    assert make_video(owner) == 9
    assert "denoiser.safetensors" in owner.hub.sent
