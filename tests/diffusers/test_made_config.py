"""What `aiprod serve` chooses for Wan 2.2 A14B on a card of 24 GB, beside the user's own args."""

import json
import shutil

import pytest

from aiprod_capacity.cards import CardKind
from aiprod_cli.made_config import make_config

SMALL = [CardKind("L4", 24)]


def chosen(folder, denoiser, **more):
    sizes = {"text_encoder": 11.4e9, "denoiser": denoiser, "vae_decoder": 0.5e9}
    args = make_config("wan", str(folder), SMALL, sizes=sizes, more=more).config["applications"][0]["args"]["families"][0]
    return {name: args.get(name) for name in ("precision", "split")}


@pytest.mark.parametrize(("more", "precision"), [({"cache": 0.1}, "float8"), ({"compile": True}, "float8_products")])
def test_args_that_exclude_offloading_leave_float8_open(more, precision, folder_of):
    assert chosen(folder_of("wan-2.2-a14b"), 57.2e9, **more) == {"precision": precision, "split": True}


def test_a_folder_that_leaves_one_transformer_out_is_not_split(folder_of, tmp_path):
    index = shutil.copytree(folder_of("wan-2.2-a14b"), tmp_path / "low") / "model_index.json"
    index.write_text(json.dumps(json.loads(index.read_text()) | {"transformer": [None, None]}))
    assert chosen(index.parent, 28.6e9) == {"precision": "float8", "split": None}
