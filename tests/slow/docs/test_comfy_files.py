"""LTX-2.5 and MiniMax-H3 are served from quantized files, with tiny weights from a stand-in hub."""

import shutil

import pytest
from safetensors.torch import load_file, save_file

from aiprod_components.architectures import make_family
from tests.support.components.architectures.modular import comfy_files
from tests.support.docs.hub_models import SMALL, hub_path, make_video, publish_tiny
from tests.support.docs.reader import runs
from tests.support.single_files import write_int8, write_nvfp4

pytestmark = pytest.mark.cluster


def named_files(reader):
    """Return the hub's path for each `--arg PART=FILE` of the next block."""
    args = (word.split("=") for word in reader.blocks[0].code.split() if "=" in word)
    return {part: hub_path(reader, name) for part, name in args}


@runs("memory: serve ltx2.5")
def test_ltx2(reader, tmp_path):
    folder = publish_tiny(reader, "ltx2.5")
    gemma = make_family("ltx2", weights=str(folder)).load("text_encoder")
    weights = {
        "transformer": load_file(folder / "transformer/diffusion_pytorch_model.safetensors"),
        "text_encoder": gemma.model.language_model.state_dict(prefix="model."),
    }
    for part, file in named_files(reader).items():
        shutil.move(write_int8(tmp_path, weights[part])[0], file)
    reader.type_all()
    assert make_video(reader, SMALL) == 9


@runs("minimax-h3: Comfy-Org")
def test_h3(reader, tmp_path):
    folder = publish_tiny(reader, "minimax-h3")
    files = named_files(reader)
    for part, read in (("transformer", comfy_files.pruned_weights), ("vae", comfy_files.vae_weights)):
        shutil.move(write_int8(tmp_path, read(folder / part), comfy_files.is_in_int8)[0], files[part])
    encoder = comfy_files.encoder_weights(folder / "text_encoder")
    shutil.move(write_nvfp4(tmp_path, encoder)[0], files["text_encoder"])
    save_file(comfy_files.audio_vae_weights(folder / "audio_vae"), files["audio_vae"])
    reader.type_all()
    assert make_video(reader, "--size 64x64 --steps 2") == 124
