"""The planners print what their pages show, from the true shapes of published models."""

from tests.support.docs.hub_models import publish_true_size
from tests.support.docs.reader import runs


@runs("capacity: capacity --model")
def test_layouts(reader):
    publish_true_size(reader, "wan2.2-i2v", "fastwan2.2-5b", "wan2.1-14b")
    reader.type_all()
    assert not [file for file in reader.hub.sent if file.endswith(".safetensors")]


@runs("capacity: --traffic examples")
def test_replicas_for_a_traffic(reader):
    reader.copy("examples")
    reader.type_all()
    assert "num_replicas" in (reader.folder / "planned.yaml").read_text()


@runs("memory: aiprod fit")
def test_fitting_wan_on_24_gb(reader):
    publish_true_size(reader, "wan2.2-t2v")
    reader.type_all()
    assert "precision: float8" in (reader.folder / "wan.yaml").read_text()
