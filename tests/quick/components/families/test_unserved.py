"""A modular pipeline that is not served is refused with its own name and the way to add it."""

import json

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError
from tests.support.hub import running_hub

MODULAR, STANDARD = "modular_model_index.json", "model_index.json"
HELIOS = {"_class_name": "HeliosModularPipeline", "_blocks_class_name": "HeliosBlocks"}
SANA = {"_class_name": "SanaPipeline", "transformer": ["diffusers", "SanaTransformer2DModel"]}


def write(folder, indexes):
    folder.mkdir(exist_ok=True)
    for file, index in indexes.items():
        (folder / file).write_text(json.dumps(index))
    return folder


@pytest.mark.parametrize(
    ("name", "indexes", "said"),
    [
        ("new", {MODULAR: HELIOS}, "HeliosModularPipeline.*other-engines.md.*modular/kinds.py.*MiniMaxH3"),
        ("ltx2", {MODULAR: HELIOS}, "HeliosModularPipeline.*name of its own"),
        ("new", {STANDARD: HELIOS}, "HeliosModularPipeline.*modular/kinds.py.*MiniMaxH3"),
        ("new", {MODULAR: HELIOS | {"_class_name": "ModularPipeline"}}, "HeliosBlocks"),
        ("new", {MODULAR: HELIOS, STANDARD: SANA}, "no folder transformer, which model_index.json names"),  # the standard one counts
        ("new", {MODULAR: []}, MODULAR),
    ],
)
def test_a_folder_is_refused_with_the_name_of_its_pipeline(name, indexes, said, tmp_path):
    with pytest.raises(CheckpointError, match=said):
        make_family(name, weights=str(write(tmp_path, indexes)))


def test_only_the_index_of_a_modular_model_is_fetched(tmp_path, monkeypatch):
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish("someone/new", write(tmp_path / "model", {MODULAR: HELIOS, "config.json": {}}))
        with pytest.raises(CheckpointError, match=r"someone/new.*HeliosModularPipeline"):
            make_family("new", weights="someone/new")
    assert hub.sent == [MODULAR]
