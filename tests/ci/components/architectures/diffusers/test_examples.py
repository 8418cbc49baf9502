"""The configs for diffusers' models are accepted, name every stage, and share GPUs that have enough memory for them."""

from collections import defaultdict
from pathlib import Path

import pytest
import yaml

from aiprod.capacity.pools import POOL_LABEL as POOL
from aiprod_components.architectures import make_family
from aiprod_components.stages import stages_of
from deployments.config.serve_config import check_config
from tests.support.components.architectures.diffusers.fixtures import FolderOf
from tests.support.graph import ROOT

# Config -> the model of each family in it.
EXAMPLES = {
    "examples/diffusers/one-24gb.yaml": {"wan": "wan-2.2-5b"},
    "examples/diffusers/one-80gb.yaml": {"wan": "wan-2.2-a14b"},
    "examples/diffusers/l4-h100.yaml": {"wan": "wan-2.2-a14b-i2v", "flux": "flux-schnell"},
    "examples/diffusers/two-pools-48gb.yaml": {"wan": "wan-2.2-a14b"},
}
SHARED = "examples/diffusers/two-models-24gb.yaml"  # test_shared_on_serve.py runs it


def test_there_is_a_line_here_for_every_example() -> None:
    assert {path.relative_to(ROOT).as_posix() for path in (ROOT / "examples/diffusers").glob("*.yaml")} == {*EXAMPLES, SHARED}


@pytest.mark.parametrize("path", EXAMPLES)
def test_an_example_is_accepted_and_its_stages_fit_their_gpus(path: str, folder_of: FolderOf, tmp_path: Path) -> None:
    models, config = EXAMPLES[path], yaml.safe_load((ROOT / path).read_text(encoding="utf-8"))
    *families, api = config["applications"]
    for family in families:  # the API's args are the same objects
        family["args"]["weights"] = str(folder_of(models[family["name"]]))
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(config), encoding="utf-8")
    assert check_config(tmp_path / "config.yaml")
    assert [args["name"] for args in api["args"]["families"]] == list(models)
    taken = defaultdict[str, float](float)
    for family in families:
        *stages, _ = family["deployments"]
        assert [stage["name"] for stage in stages] == list(stages_of(make_family(**family["args"])))
        for options in (stage["ray_actor_options"] for stage in stages):
            taken[options.get("label_selector", {}).get(POOL, "")] += options.get("num_gpus", 0)
    assert dict(taken) == pytest.approx({pool: round(gpus) for pool, gpus in taken.items()}), "whole GPUs"
