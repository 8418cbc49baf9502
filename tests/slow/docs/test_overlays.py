"""Overlays for Kubernetes are planned and written, from the true shapes of published models."""

import pytest

from tests.support.docs.hub_models import publish_true_size
from tests.support.docs.reader import runs

pytestmark = pytest.mark.timeout(1800)  # each test rehearses at true size for up to four CPU minutes


@runs("kubernetes")
def test_wan(reader):
    publish_true_size(reader, "wan2.2-5b", "wan2.2-t2v", "wan2.2-i2v")
    reader.type_all()
    overlays = {file.parent.name for file in reader.folder.glob("*/kustomization.yaml")}
    assert overlays == {"overlay", "two-wans"}


@runs("minimax-h3: aiprod fit")
def test_h3(reader):
    publish_true_size(reader, "minimax-h3")
    reader.type_all()
    assert (reader.folder / "overlay/kustomization.yaml").exists()


@runs("joyai-echo: aiprod fit")
def test_echo(reader):
    publish_true_size(reader, "joyai-echo")
    reader.type_all()
    assert (reader.folder / "overlay/kustomization.yaml").exists()
