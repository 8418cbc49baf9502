"""A single file in ComfyUI's int8 or NVFP4 computes as the weights that it stands for, and stays so in memory."""

import json

import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod_components.architectures.diffusers.loras import wan_name
from aiprod_components.architectures.diffusers.parts import load_part
from aiprod_components.architectures.hf.weights import conversion
from aiprod_components.architectures.hf.weights.quantized_formats import QuantizedReader
from aiprod_components.errors import CheckpointError
from aiprod_components.families.weight_sizes import resident_bytes
from aiprod_components.lora.weight_changes import Decomposed, Difference
from aiprod_components.models.lazy_tensors import open_lazily
from aiprod_components.models.tensor_file import TensorFile
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.pretend_offloading import offloading_on_the_cpu
from tests.support.single_files import mark, nvfp4_layer, rotate, write_int8, write_nvfp4

PARTS = {"denoiser": "transformer", "text_encoder": "text_encoder"}
CODES = torch.randint(-128, 128, (4, 512), dtype=torch.int8, generator=torch.Generator().manual_seed(0))
SCALE = torch.tensor([[0.1], [0.2], [0.3], [0.4]])


@pytest.fixture(scope="module")
def wan(folder_of):
    return folder_of("wan-2.1")


@pytest.fixture(scope="module")
def files(wan, tmp_path_factory):
    """The args that name files in int8, and those that name the same weights in float32."""
    weights = load_file(wan / "transformer/diffusion_pytorch_model.safetensors")
    transformers = write_int8(tmp_path_factory.mktemp("wan"), {wan_name(key): each for key, each in weights.items()})
    encoders = write_int8(tmp_path_factory.mktemp("umt5"), load_file(wan / "text_encoder/model.safetensors"))
    return [{"transformer": one, "text_encoder": other} for one, other in zip(transformers, encoders, strict=True)]


def bytes_of(network):
    scales = [each for name, each in network.named_buffers() if name.endswith(".scale")]
    return sum(each.nbytes for each in (*network.parameters(), *scales))


def open_layer(folder, changes, metadata=None):
    tensors = {"weight": CODES, "weight_scale": SCALE, "comfy_quant": mark(convrot=True)} | changes
    save_file({f"layer.{key}": each for key, each in tensors.items() if each is not None}, folder / "layer", metadata)
    stored = open_lazily(file := TensorFile(folder / "layer"))
    return QuantizedReader(file, dtype=torch.float32).open("layer.weight", stored)


@pytest.mark.parametrize("args", [{}, {"reference": True, "offload": "group"}], ids=str)
def test_latents_are_those_of_the_widened_weights_also_with_a_lora(args, wan, files, tmp_path):
    write_lora(tmp_path / "style.safetensors", Served(wan).family)
    asked = {"num_inference_steps": 1, "guidance_scale": 1, "loras": [{"name": "style"}]}
    with offloading_on_the_cpu():
        made, expected = (Served(wan, loras=str(tmp_path), **each, **args).latents(**asked) for each in files)
    assert (made - expected).norm() / expected.norm() < 1e-5  # a merged LoRA rounds float32 in other places


def test_dora_takes_its_lengths_from_the_widened_weight(wan, files):
    layers = [load_part(Served(wan, **each).family, "transformer").blocks[0].attn1.to_q for each in files]
    change = Decomposed(Difference(torch.ones_like(layers[1].weight)), torch.ones(1, layers[1].in_features))
    torch.testing.assert_close(*(change.to_device(layer, torch.clone).lengths for layer in layers))


@pytest.mark.parametrize("precision", ["float32", "float8"])
def test_blocks_stay_int8_in_every_precision_and_are_counted_so(precision, wan, files):
    family = Served(wan, precision=precision, **files[0]).family
    for stage, part in PARTS.items():
        network = load_part(family, part)
        layers = [each for path, each in network.named_modules() if "block" in path and isinstance(each, torch.nn.Linear)]
        assert {each.weight.dtype for each in layers} == {torch.int8}
        assert resident_bytes(family, stage) == pytest.approx(bytes_of(network), rel=0.02)  # T5's table of positions is widened
    assert not family.float8_fractions


def test_a_second_start_finds_int8_in_the_start_cache(wan, files, tmp_path, monkeypatch):
    family = Served(wan, **files[0]).family
    expected = load_part(family, "transformer").state_dict()
    monkeypatch.setenv("AIPROD_START_CACHE", str(tmp_path))
    monkeypatch.setenv("AIPROD_START_CACHE_GB", "1")
    monkeypatch.setattr("aiprod_components.start_cache.FREE_FRACTION", 0)
    monkeypatch.setattr(conversion, "MIN_CACHED_BYTES", 1)
    monkeypatch.setattr(conversion, "MAX_DIRECT_READ_FRACTION", 0)
    for _ in range(2):
        torch.testing.assert_close(load_part(family, "transformer").state_dict(), expected, rtol=0, atol=0)
        assert len(list(tmp_path.glob("*.entry"))) == 1


@pytest.mark.parametrize(
    ("changes", "group"),
    [
        ({}, 256),
        ({"comfy_quant": mark(params={"convrot": True, "convrot_groupsize": 64}, per_row=True)}, 64),
        ({"comfy_quant": mark(), "weight_scale": torch.tensor(0.5)}, 1),
    ],
)
def test_a_layer_s_mark_names_its_rotation(changes, group, tmp_path):
    expected = rotate(CODES.float(), group) * changes.get("weight_scale", SCALE)
    assert torch.equal(open_layer(tmp_path, changes).read(), expected)


def test_marks_may_stand_in_the_header(tmp_path):
    marks = json.dumps({"layers": {"layer": {"format": "int8_tensorwise", "convrot": True, "convrot_groupsize": 16}}})
    weight = open_layer(tmp_path, {"comfy_quant": None}, {"_quantization_metadata": marks})
    assert torch.equal(weight.read(), rotate(CODES.float(), 16) * SCALE)


def test_rows_that_are_split_and_joined_keep_their_integers(tmp_path):
    weight = open_layer(tmp_path, {})
    swapped = torch.cat(torch.chunk(weight, 2, dim=0)[::-1], dim=0)
    assert torch.equal(swapped.parts["weight"].read(), CODES.roll(2, 0))
    assert torch.equal(swapped.read(), weight.read().roll(2, 0))
    assert torch.equal(weight.chunk(4, dim=1)[0].read(), weight.read()[:, :128])


@pytest.mark.parametrize(
    ("changes", "value"),
    [
        ({"comfy_quant": mark(format="convrot_w4a4")}, "convrot_w4a4"),
        ({"comfy_quant": None}, "no comfy_quant"),
        ({"comfy_quant": mark()[:-1]}, "damaged comfy_quant"),
        ({"comfy_quant": mark(convrot=True, convrot_groupsize=128)}, "convrot_groupsize 128"),
        ({"comfy_quant": mark(convrot=True, convrot_groupsize=1024)}, "convrot_groupsize 1024"),
        ({"weight": CODES.to(torch.uint8)}, "uint8"),
        ({"weight_scale": None}, "weight_scale"),
        ({"weight_scale": torch.ones(2, 2)}, r"\(2, 2\)"),
    ],
)
def test_other_variants_are_refused_with_their_value(changes, value, tmp_path):
    with pytest.raises(CheckpointError, match=value):
        open_layer(tmp_path, changes)


def test_nvfp4_is_read_across_the_tiles_of_its_scales(tmp_path):
    tensors, meant = nvfp4_layer(torch.randn(272, 80, generator=torch.Generator().manual_seed(0)), awq=True)
    weight = open_layer(tmp_path, tensors)
    assert torch.equal(weight.read(), meant)
    swapped = torch.cat(weight.chunk(2)[::-1])
    assert swapped.parts["weight"].dtype == torch.uint8 and torch.equal(swapped.read(), meant.roll(136, 0))


@pytest.mark.slow
@pytest.mark.parametrize("args", [{}, {"offload": "group"}], ids=str)
def test_a_transformer_in_nvfp4_takes_a_lora(args, wan, tmp_path):
    weights = load_file(wan / "transformer/diffusion_pytorch_model.safetensors")
    files = write_nvfp4(tmp_path / "files", {wan_name(key): each for key, each in weights.items()})
    write_lora(tmp_path / "loras/style.safetensors", Served(wan).family)
    asked = {"num_inference_steps": 1, "guidance_scale": 1, "loras": [{"name": "style"}]}
    with offloading_on_the_cpu():
        made, expected = (Served(wan, loras=str(tmp_path / "loras"), transformer=file, **args).latents(**asked) for file in files)
    assert (made - expected).norm() / expected.norm() < 1e-5
    assert load_part(Served(wan, transformer=files[0]).family, "transformer").blocks[0].ffn.net[2].weight.dtype == torch.uint8


@pytest.mark.parametrize(
    ("changes", "value"),
    [
        ({"comfy_quant": mark(format="nvfp4", convrot=True)}, "convrot"),
        ({"weight": torch.zeros(16, 12, dtype=torch.uint8)}, r"\(16, 12\)"),
        ({"weight_scale": torch.ones(16, 2).to(torch.float8_e4m3fn)}, r"\(16, 2\)"),
        ({"weight_scale": torch.ones(128, 4)}, "float32"),
        ({"weight_scale": None}, "without its weight_scale"),
        ({"weight_scale_2": None}, "weight_scale_2"),
        ({"pre_quant_scale": torch.ones(16)}, "pre_quant_scale"),
    ],
)
def test_other_variants_of_nvfp4_are_refused_with_their_value(changes, value, tmp_path):
    with pytest.raises(CheckpointError, match=value):
        open_layer(tmp_path, nvfp4_layer(torch.ones(16, 32), awq=False)[0] | changes)
