"""Wan takes LoRAs and a quantized file, with tiny weights from a stand-in hub."""

import pytest
from safetensors.torch import load_file

from aiprod_components.architectures import make_family
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.docs.hub_models import SHORT, SMALL, hub_path, make_video, publish_tiny
from tests.support.docs.reader import runs
from tests.support.single_files import write_gguf

pytestmark = pytest.mark.cluster

LIGHTNING = "lightx2v/Wan2.2-Lightning/Wan2.2-T2V-A14B-4steps-lora-rank64-Seko-V1.1"


@runs("models: Wan2.2-Lightning")
def test_loras_from_the_hub(reader):
    family = make_family("wan", weights=str(publish_tiny(reader, "wan2.2-t2v")))
    for seed, noise in enumerate(("high", "low")):  # equal files would be fetched only once
        file = hub_path(reader, f"{LIGHTNING}/{noise}_noise_model.safetensors")
        write_lora(file, family, seed=seed)
    reader.type_all(shorten={"aiprod generate": SMALL})
    assert len({file for file in reader.hub.sent if "noise_model" in file}) == 2


@runs("memory: lora_gpu_bytes")
def test_a_folder_of_loras(reader):
    family = make_family("wan", weights=str(publish_tiny(reader, "wan2.2-5b")))
    write_lora(reader.folder / "my-loras/style.safetensors", family)
    reader.type_all()
    assert make_video(reader, f"{SHORT} --lora style") == 9


@runs("models: .gguf")
def test_a_transformer_in_gguf_is_fetched_in_place_of_the_models_own(reader):
    own = "transformer/diffusion_pytorch_model.safetensors"
    weights = load_file(publish_tiny(reader, "wan2.2-5b") / own)
    write_gguf(hub_path(reader, "QuantStack/Wan2.2-TI2V-5B-GGUF/Wan2.2-TI2V-5B-Q8_0.gguf"), weights)
    reader.type_all()
    assert make_video(reader) == 9
    assert own not in reader.hub.sent
