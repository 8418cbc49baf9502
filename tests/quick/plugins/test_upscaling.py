"""The plugin `upscaling`, with the real spandrel and small networks of Real-ESRGAN's architectures that have random weights."""

import io

import numpy as np
import pytest
import torch
from PIL import Image
from safetensors.torch import save_file

from aiprod import AiprodError, VideoGenerator, VideoSettings
from aiprod_components.finishing import upscaler
from tests.support.whole_server import SHORT, whole_server

pytestmark = pytest.mark.torchvision


@pytest.fixture(scope="module")
def network():
    from spandrel.architectures.Compact import Compact

    torch.manual_seed(0)
    return Compact(num_feat=8, num_conv=4, upscale=4).eval()


@pytest.fixture(scope="module")
def weights(network, tmp_path_factory):
    file = tmp_path_factory.mktemp("upscaler") / "general-x4.pth"
    torch.save({"params_ema": network.state_dict()}, file)  # as Real-ESRGAN publishes them
    return file


def still(weights, **more):
    settings = VideoSettings(pipeline="ti2vid_one_stage", size="96x64", num_frames=1, num_inference_steps=2, seed=3, more=more)
    with VideoGenerator("miniature", plugins={"upscaling": {"weights": str(weights)}}, device="cpu") as generator:
        return np.array(Image.open(io.BytesIO(generator.generate("a red ball", settings).data)).convert("RGB"))


def test_tiles_give_what_the_network_makes_of_the_whole_frame(network, weights, monkeypatch):
    monkeypatch.setattr(upscaler, "TILE", 40)
    monkeypatch.setattr(upscaler, "OVERLAP", 8)
    with torch.no_grad():
        whole = network(torch.from_numpy(still(weights)).permute(2, 0, 1)[None] / 255)[0].permute(1, 2, 0).clamp(0, 1) * 255
    assert np.abs(still(weights, upscale_by=4) - whole.numpy()).max() < 0.51


def test_a_safetensors_file_gives_the_same_frames(network, weights, tmp_path):
    save_file(network.state_dict(), tmp_path / "x4.safetensors")
    assert np.array_equal(still(tmp_path / "x4.safetensors", upscale_by=2), still(weights, upscale_by=2))


def test_esrgans_own_architecture_is_read(tmp_path):
    from spandrel.architectures.ESRGAN import ESRGAN

    torch.save(ESRGAN(num_filters=8, num_blocks=1, scale=2).state_dict(), tmp_path / "x2.pth")
    assert still(tmp_path / "x2.pth", upscale_by=2).shape == (128, 192, 3)


def test_the_code_in_a_pickle_is_not_run(tmp_path):
    class Writes:
        def __reduce__(self):
            return open, (str(tmp_path / "ran"), "w")

    torch.save({"params": Writes()}, tmp_path / "bad.pth")
    with pytest.raises(AiprodError, match=r"bad\.pth holds no weights"):
        still(tmp_path / "bad.pth", upscale_by=2)
    assert not (tmp_path / "ran").exists()


def test_both_stages_finish_a_job_with_sglangs_fields(weights, tmp_path):
    plugins = {"upscaling": {"weights": str(weights)}, "interpolation": {}}
    with whole_server(tmp_path, families=[{"name": "miniature", "plugins": plugins}]) as server:
        video = server.make(SHORT | {"enable_frame_interpolation": True, "enable_upscaling": True, "upscaling_scale": 2})
    assert (video["status"], video["size"]) == ("completed", "64x64")
    assert {receipt["stage"] for receipt in video["stages"][-2:]} == {"interpolator", "upscaler"}
