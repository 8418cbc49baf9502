"""A file's layers are found among the network's behind any prefix and wrapper, and those of other networks are not."""

import random
import re
from pathlib import Path

import pytest

from aiprod_components.errors import CheckpointError
from aiprod_components.lora.headers import find_shape_mismatch, layout_of
from aiprod_components.lora.layers import LayerNames

SHAPE = (8, 6)
LAYER = "blocks.1.attn1.to_q"
KNOWN = dict.fromkeys(
    (LAYER, "blocks.11.attn1.to_q", "blocks.1.audio_attn1.to_q", "blocks.1.ff.net.2", "proj_out", "audio_proj_out"), SHAPE
)
NAMES = LayerNames(KNOWN, {"blocks.1.self_attn.q": LAYER}, fixed={"blocks.1.norm": (8,)}, optional=re.compile("vace"))
PREFIXES = (
    "",
    "transformer.",
    "model.diffusion_model.",
    "net.",
    "unet.velocity_model.",
    "module.pipe.dit2.",
    "lora_unet_model_",
    "lycoris_",
)
WRAPPERS = ("_orig_mod", "_checkpoint_wrapped_module", "_fsdp_wrapped_module", "module")


def pairs(*layers, adapter=""):
    return {f"{layer}.lora_{factor}{adapter}.weight": shape for layer in layers for factor, shape in (("A", (2, 6)), ("B", (8, 2)))}


def read(tensors):
    return layout_of(tensors, Path("x"), NAMES)


def test_every_layer_is_found_behind_any_prefix_with_any_wrappers_and_separators():
    draw = random.Random(0)
    for _ in range(200):
        prefix, separator, written = draw.choice(PREFIXES), draw.choice("._"), {}
        for layer in KNOWN:
            parts = layer.split(".")
            for wrapper in draw.sample(WRAPPERS, draw.randrange(3)):
                parts.insert(draw.randrange(len(parts)), wrapper)
            written[prefix + separator.join(parts)] = layer
        assert NAMES.find(dict.fromkeys(written, SHAPE)) == written


@pytest.mark.parametrize(
    "other",
    [
        "blocks.2.attn1.to_q",
        "blocks.21.attn1.to_q",
        "blocks.2.proj_out",
        "lora_unet_blocks_2_proj_out",
        "face_blocks.1.attn1.to_q",
        "lora_unet_single_blocks_1_attn1_to_q",
        "lora_unet_transformer_blocks_1_attn1_to_q",
    ],
)
def test_a_layer_of_another_model_is_refused_though_its_name_ends_alike(other):
    assert f"changes {other}, which this network lacks" in (find_shape_mismatch(read(pairs(other)).shapes, KNOWN) or "")


@pytest.mark.parametrize("other", ["transformer_2.proj_out", "face_adapter.proj_out", "lora_unet_face_proj_out"])
def test_a_second_network_in_a_file_is_not_taken_for_the_first(other):
    assert f"changes {other}," in (find_shape_mismatch(read(pairs(other, LAYER)).shapes, KNOWN) or "")


@pytest.mark.parametrize(
    "other",
    [
        "text_encoder_2.blocks.1.attn1.to_q",
        "lora_te1_proj_out",
        "connectors.video_connector.blocks.1.attn1.to_q",
        "lora_unet_model_audio_embeddings_connector_blocks_1_attn1_to_q",
        "vae.decoder.proj_out",
        "lora_unet_vace_blocks_1_self_attn_q",
        "lora_unet_blocks_1_self_attn_q",  # a second name of the same layer
    ],
)
def test_what_cannot_be_applied_is_skipped_by_name(other):
    layout = read(pairs(other, LAYER))
    assert ([*layout.layers], layout.layers[LAYER].name, layout.skipped) == ([LAYER], LAYER, (other,))


def test_other_parts_may_have_any_tensors_and_fixed_norms_are_skipped():
    odd = {"text_encoder.embeddings.weight": (4, 4), "vae.mix.lora_A.weight": (2, 6), "blocks.1.norm.w_norm": (8,)}
    assert {*read(pairs(LAYER) | odd).skipped} == {"text_encoder.embeddings.weight", "vae.mix", "blocks.1.norm"}


def test_an_adapter_may_have_any_name_but_a_file_only_one_adapter():
    assert [*read(pairs(LAYER, adapter=".style")).layers] == [LAYER]
    with pytest.raises(CheckpointError, match="several adapters, 'default' and 'style'"):
        read(pairs(LAYER, adapter=".style") | pairs(LAYER, adapter=".default"))
