"""The VAEs of LTX-Video and LTX-2 that add noise while they decode add the same in every run."""

import json
import shutil

import diffusers
import pytest
import torch

from aiprod_components.architectures import make_family
from tests.support.tiny_models import make_folder


@pytest.mark.parametrize("name", ["ltx-video-0.9.1", pytest.param("ltx2", marks=pytest.mark.slow)])
def test_a_vae_that_injects_noise_decodes_the_same_twice(name, folder_of, tmp_path):
    folder = make_folder(tmp_path / name, "2.3") if name == "ltx2" else shutil.copytree(folder_of(name), tmp_path / name)
    config = json.loads((folder / "vae/config.json").read_text())
    noisy = getattr(diffusers, config["_class_name"]).from_config(config | {"decoder_inject_noise": [True] * 5})
    for key, weight in noisy.named_parameters():
        if "per_channel_scale" in key:
            weight.data.fill_(1)  # they begin as zeros
    noisy.save_pretrained(folder / "vae")
    vae = make_family(name, weights=str(folder), precision="float32").load("vae")
    given = torch.ones(1, config["latent_channels"], 1, 2, 2), torch.tensor([0.05]) if config["timestep_conditioning"] else None
    with torch.inference_mode():
        assert not torch.equal(noisy.decode(*given).sample, noisy.decode(*given).sample)
        assert torch.equal(vae.decode(*given).sample, vae.decode(*given).sample)
