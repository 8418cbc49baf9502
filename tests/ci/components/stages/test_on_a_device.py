"""Every stage computes on a device that is not the CPU as it does on the CPU, and leaves no tensor on the wrong one."""

from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from aiprod_components.architectures import ARCHITECTURES
from tests.support.forked import forked_after
from tests.support.parameters import slow_but

Compare = Callable[[str], dict[str, list[str]]]
STEPS = {"num_inference_steps": 2}
# The fields of some requests, `...` where a picture or a video is given.
OWN: list[dict[str, Any]] = [
    {
        "pipeline": "ti2vid_two_stages",
        "image": ...,
        "skip_guidance": {"scale": 1.0, "blocks": [1]},
        "double_frame_rate": True,
        "num_frames": 5,
        "best_of": 2,
        **STEPS,
    },
    {
        "pipeline": "keyframe_interpolation",
        "keyframes": ...,
        "sampler": "euler_ancestral",
        "upscale": 1.5,
        "height": 96,
        "width": 96,
        **STEPS,
    },
    {"pipeline": "retake", "reference_video": ..., "from_seconds": 0.0, "to_seconds": 0.3, **STEPS},
    {"pipeline": "text_to_audio", "num_frames": 9, **STEPS},
    {"pipeline": "optical_flow", "reference_video": ...},
]
LTX2: list[dict[str, Any]] = [
    {"pipeline": "ti2vid_two_stages", "image": ..., "loras": [{"name": "dolly"}], **STEPS},
    {"pipeline": "retake", "reference_video": ..., "from_seconds": 0.0, "to_seconds": 0.3, "sampler": "euler_ancestral", **STEPS},
    {"pipeline": "text_to_audio", "num_frames": 9, **STEPS},
]
ONE: list[dict[str, Any]] = [{}]
MODELS = {"miniature": OWN, "ltx2-2.3": LTX2, "wan-2.1-i2v": ONE}
MODELS["miniature-cached"] = [{"skip_guidance": {"scale": 1.0, "blocks": [1]}, **STEPS}]
MODELS["miniature-enhanced"] = [{"enhance_prompt": True, "pipeline": "ti2vid_one_stage", **STEPS}]
MODELS["ltx2-rewarded"] = [{"pipeline": "ti2vid_one_stage", "best_of": 2, **STEPS}]
MODELS["wan-2.2-a14b-split"] = [{"boundary_ratio": 0.95}]  # a step for each pool
MODELS["minimax-h3"] = [{"image": ..., "num_frames": 124, **STEPS}]
MODELS["minimax-h3-references"] = [
    {"reference_images": ..., "reference_videos": ..., "num_frames": 124, "num_inference_steps": 4, "acceleration": "regular"}
]
MODELS["wan-video-to-video"] = [{"reference_video": ..., "strength": 1.0, **STEPS}]  # on the generic path
MODELS["joyai-echo"] = [{"image": ..., "reference_images": ...}]
OTHERS = {"ltx2-2.0": LTX2, "ltx2-2.5": LTX2, "qwen-image": ONE, "ltx-video-0.9.1": ONE} | dict.fromkeys(
    ("wan-2.2-a14b", "wan-2.2-5b", "hunyuan-video-1.5-i2v", "z-image", "flux-dev", "skyreels-v2", "cogvideox-1.5", "mochi"), ONE
)


@pytest.fixture(scope="module")
def process() -> Iterator[ProcessPoolExecutor]:
    """One process for all models, since the device changes PyTorch for good."""
    with ProcessPoolExecutor(1, mp_context=forked_after("tests.support.components.stages.on_a_device")) as pool:
        yield pool


@pytest.fixture(scope="module")
def compare(process: ProcessPoolExecutor, tmp_path_factory: pytest.TempPathFactory) -> Compare:
    """Run a model's requests on both devices, once for all tests."""
    return cache(lambda model: process.submit(_compared, model, (MODELS | OTHERS)[model], str(tmp_path_factory.mktemp("model"))).result())


@pytest.mark.parametrize("model", slow_but(MODELS | OTHERS, "miniature", "wan-2.1-i2v"))
def test_every_stage_gives_the_cpu_s_results_on_another_device(model: str, compare: Compare) -> None:
    assert compare(model)["differ"] == []


@pytest.mark.slow
def test_no_stage_of_any_family_is_left_out(compare: Compare) -> None:
    classes = {stage.code for each in ARCHITECTURES.values() for stage in each.stages.values()}
    compared = {each for model in MODELS for each in compare(model)["classes"]}
    assert classes - compared == {ARCHITECTURES["remote"].stages["engine"].code}  # it asks another server, and computes nothing


@pytest.mark.parametrize("model", slow_but(["miniature-cached", "ltx2-2.3"], "miniature-cached"))
def test_a_request_that_waits_for_its_turn_leaves_the_device_s_memory_to_the_other(
    model: str, process: ProcessPoolExecutor, tmp_path: Path
) -> None:
    assert process.submit(_take_turns, model, str(tmp_path)).result() == ([True, True], 0)


@pytest.mark.parametrize("model", slow_but(["miniature", "ltx2-2.3"], "miniature"))
def test_a_batch_with_different_loras_gives_the_cpu_s_results(model: str, process: ProcessPoolExecutor, tmp_path: Path) -> None:
    assert process.submit(_is_mixed_batch_alike, model, str(tmp_path)).result()


def _is_mixed_batch_alike(model: str, folder: str) -> bool:
    from tests.support.components.stages.on_a_device import is_mixed_batch_alike  # which only the other process may import

    return is_mixed_batch_alike(model, folder)


def _take_turns(model: str, folder: str) -> tuple[list[bool], int]:
    from tests.support.components.stages.taking_turns import take_turns  # which only the other process may import

    return take_turns(model, folder)


def _compared(model: str, requests: list[dict[str, Any]], folder: str) -> dict[str, list[str]]:
    from tests.support.components.stages.on_a_device import differing_steps  # which only the other process may import

    return differing_steps(model, requests, folder)
