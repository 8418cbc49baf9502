"""What `aiprod serve` chooses for Wan 2.2 A14B on small GPUs, beside the user's own args."""

import json
import shutil
from contextlib import nullcontext

import pytest

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.variants import estimate_costs
from aiprod.cli.serving.generated_config import make_config
from aiprod_components.errors import ConfigError
from deployments.config.serve_config import check_config
from deployments.config.view import ServeConfig
from tests.support.aiprod.capacity.layouts import made_for

SMALL = [GPUKind("L4", 24)]


def chosen(folder, denoiser, **more):
    sizes = {"text_encoder": 11.4e9, "denoiser": denoiser, "vae_decoder": 0.5e9}
    args = made_for(SMALL, "wan", weights=str(folder), sizes=sizes, **more).config["applications"][0]["args"]["families"][0]
    return {name: args.get(name) for name in ("precision", "split")}


@pytest.mark.parametrize(("more", "precision"), [({"cache": 0.1}, "float8"), ({"compile": True}, "float8_products")])
def test_args_that_exclude_offloading_leave_float8_open(more, precision, folder_of):
    assert chosen(folder_of("wan-2.2-a14b"), 57.2e9, **more) == {"precision": precision, "split": True}


def test_a_folder_that_leaves_one_transformer_out_is_not_split(folder_of, tmp_path):
    index = shutil.copytree(folder_of("wan-2.2-a14b"), tmp_path / "low") / "model_index.json"
    index.write_text(json.dumps(json.loads(index.read_text()) | {"transformer": [None, None]}))
    assert chosen(index.parent, 28.6e9) == {"precision": "float8", "split": None}


@pytest.mark.parametrize(("main_memory", "form"), [(256e9, "shared"), (128e9, "pools")])
def test_several_gpus_keep_the_precision_that_one_keeps(main_memory, form, folder_of, tmp_path):
    args = {"name": "wan", "weights": str(folder_of("wan-2.2-a14b"))}
    gpus = [GPUKind("L40S", 48)] * 3
    costs = estimate_costs(args, gpus[0], {"text_encoder": 11.4e9, "denoiser": 57.2e9})
    made = make_config(costs, gpus, ram=main_memory)
    made.write(tmp_path / "made.yaml")
    assert list(ServeConfig(check_config(tmp_path / "made.yaml")).served_args.values()) == [args | {"split": True}]
    assert made.choice.layout.form == form


@pytest.mark.parametrize("more", [{}, {"cache": 0.1}], ids=["pools would offload", "pools do not fit"])
def test_two_small_gpus_serve_with_the_args_of_one(more, folder_of):
    sizes, weights = {"text_encoder": 11.4e9, "denoiser": 57.2e9, "vae_decoder": 0.5e9}, str(folder_of("wan-2.2-a14b"))
    one, two = (
        list(ServeConfig(made_for(SMALL * count, "wan", weights=weights, sizes=sizes, **more).config).served_args.values())
        for count in (1, 2)
    )
    assert one == two == [{"name": "wan", "weights": weights, "precision": "float8", "split": True, **more}]


def test_parallel_is_refused_since_no_made_config_has_ranks(folder_of):
    with pytest.raises(ConfigError, match=r"--arg parallel: guidance"):
        chosen(folder_of("wan-2.1"), 2.8e9, parallel="guidance")


@pytest.mark.parametrize(("pools", "bundles"), [(False, 1), (True, 1), (True, 2)], ids=["a shared process", "pools", "ranks"])
def test_a_written_config_takes_parallel_only_with_ranks(pools, bundles, folder_of, tmp_path):
    made = made_for(SMALL, "wan", weights=str(folder_of("wan-2.1")), pools=pools)
    served, api = made.config["applications"]
    for args in (*served["args"].get("families", [served["args"]]), *api["args"]["families"]):
        args["parallel"] = "guidance"
    if bundles > 1:
        denoiser = next(each for each in served["deployments"] if each["name"] == "denoiser")
        denoiser["ray_actor_options"]["num_gpus"] = 1
        denoiser |= {"placement_group_bundles": [{"CPU": 1, "GPU": 1}] * bundles, "placement_group_strategy": "STRICT_PACK"}
    made.write(tmp_path / "made.yaml")
    with nullcontext() if bundles > 1 else pytest.raises(ConfigError, match=r"wan\.args\..*parallel: guidance .* leave parallel out"):
        check_config(tmp_path / "made.yaml")
