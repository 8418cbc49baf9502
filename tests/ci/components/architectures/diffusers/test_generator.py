"""`VideoGenerator` with a tiny Wan: beside diffusers, and on a simulated GPU that is too small."""

from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import pytest

from aiprod import DeviceMemoryError, VideoGenerator, VideoSettings
from tests.support.components.architectures.diffusers.asking import PROMPT, SEED, Served
from tests.support.forked import forked_after

MB = 10**6
ONE_STAGE = 90 * MB  # with their ballast the stages have 40, 5, 60 and 5 MB


def test_a_folder_makes_the_frames_of_diffusers_pipeline(folder_of):
    folder = folder_of("wan-2.1")
    served = Served(folder)
    sampling = {"num_inference_steps": 2, "guidance_scale": 4.0, "negative_prompt": "blurry"}
    size = f"{served.side}x{served.side}"
    with VideoGenerator.from_pretrained(folder, precision="float32", reference=True) as generator:
        video = generator.generate(PROMPT, VideoSettings(size=size, num_frames=served.frames, seed=SEED, **sampling))
    assert video.frames_sha256 == served.drawn(served.whole(), **sampling)


@pytest.mark.slow
def test_stages_take_turns_on_a_small_gpu_and_leave_it_empty(folder_of):
    with ProcessPoolExecutor(1, mp_context=forked_after("tests.support.components.stages.on_a_device")) as pool:
        pool.submit(_use_a_small_gpu, folder_of("wan-2.2-5b")).result()


def _use_a_small_gpu(folder: Path) -> None:
    """Run in a process of its own, since the device changes PyTorch for good."""
    from testbed.pretend_device import MEMORY, PRETEND
    from tests.support.deployments.replica.on_a_small_gpu import FolderFamily, load_with_ballast

    patch = pytest.MonkeyPatch()
    patch.setattr(FolderFamily, "load", load_with_ballast)
    patch.setattr("aiprod.local.device_stages.best_device", lambda: PRETEND)
    settings = VideoSettings(size="64x64", num_frames=5, num_inference_steps=2, seed=SEED)
    with VideoGenerator.from_pretrained(folder, precision="float32") as generator:
        assert MEMORY.live > ONE_STAGE
        roomy = generator.generate(PROMPT, settings)
    assert MEMORY.reserved < MB

    MEMORY.limit = 50 * MB
    with pytest.raises(DeviceMemoryError, match="denoiser"):
        VideoGenerator.from_pretrained(folder, precision="float32")
    assert MEMORY.reserved < MB

    MEMORY.limit = ONE_STAGE
    with VideoGenerator.from_pretrained(folder, precision="float32") as generator:
        MEMORY.limit = 10 * MB  # another process fills the card for a while
        with pytest.raises(DeviceMemoryError, match="text_encoder"):
            generator.generate(PROMPT, settings)
        MEMORY.limit = ONE_STAGE
        assert generator.generate(PROMPT, settings).frames_sha256 == roomy.frames_sha256
    assert MEMORY.reserved < MB
