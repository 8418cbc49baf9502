"""Every model runs every field that `GET /v1/models` offers for it, at both ends of its range, and each changes the video."""

import shutil

import pytest
from PIL import Image

from deployments.api.catalogue import list_models
from tests.diffusers.asking import Served, pattern, sent, sent_video
from tests.diffusers.models import MODELS, VARIANTS
from tests.diffusers.test_loras import write_lora

# These say nothing of the frames, or need a second model. tests/api, test_refusals.py and test_on_serve.py have them.
ELSEWHERE = {
    "model",
    "pipeline",
    "priority",
    "webhook_url",
    "strict",
    "output_format",
    "enhance_prompt",
    "first_frame_model",
    "camera",
    "fps",
}
QUICK = ("wan-vace",)
ALL = [pytest.param(name, marks=() if name in QUICK else pytest.mark.slow) for name in MODELS | VARIANTS]


def changes_for(served):
    """Return for each field the requests that try it."""
    side, frames, limits = served.side, served.frames, served.family.limits
    video = {"reference_video": sent_video([pattern(side, shift=20 * number) for number in range(frames)])}
    half = Image.new("L", (side, side))
    half.paste(255, (0, 0, side // 2, side))
    lengths = {limits.min_frames, min(frames + served.family.grid.time, limits.max_frames)} - {frames}
    return {
        "prompt": [{"prompt": "ü " * 1333}],
        "seed": [{"seed": 0}, {"seed": 2**63 - 1}],
        "size": [{"size": f"{side + served.family.grid.space}x{side}"}],
        "num_frames": [{"num_frames": length} for length in lengths],
        "seconds": [{"num_frames": None, "seconds": length / served.family.video.frame_rate} for length in lengths],
        "num_inference_steps": [{"num_inference_steps": limits.min_steps}],
        "guidance_scale": [{"guidance_scale": 0}, {"guidance_scale": 30}],
        "negative_prompt": [{"negative_prompt": "blur"}],
        "guidance_scale_2": [{"guidance_scale_2": 0}, {"guidance_scale_2": 30}],
        "boundary_ratio": [{"boundary_ratio": 0}, {"boundary_ratio": 1}],
        "flow_shift": [{"flow_shift": 0.5}, {"flow_shift": 100}],
        "sigmas": [{"num_inference_steps": None, "sigmas": [1, 0.3, 0]}],
        "sampler": [
            {"sampler": name} for name in ("unipc", "euler", "lcm") if name != (served.call(**base_of(served)).schedule.sampler or "unipc")
        ],
        "loras": [{"loras": [{"name": "style", "scale": scale}]} for scale in (-10, 10)],
        "input_reference": [{"input_reference": sent(pattern(3 * side, shift=7))}],
        "last_frame": [{"last_frame": sent(pattern(side, shift=99))}],
        "reference_images": [
            {"reference_images": [sent(pattern(3))] * 5, "num_frames": 17},
            {"reference_images": [sent(pattern(400).crop((0, 0, 400, 2)))]},
        ],
        "reference_video": [video],
        "reference_strength": [video | {"reference_strength": 0.3}],
        "mask": [video | {"mask": sent(half)}],
        "mask_video": [video | {"mask_video": sent_video([half.rotate(90 * number) for number in range(frames)])}],
    }


def base_of(served):
    needs, absent = served.family.required_fields, served.family.absent_fields
    pictures = {name: sent(pattern(served.side)) for name, field in (("input_reference", "image"), ("last_frame",) * 2) if field in needs}
    return {"num_inference_steps": 3, **pictures} | ({} if "guidance_scale" in absent else {"guidance_scale": 2})


@pytest.mark.parametrize("name", ALL)
def test_every_field_that_is_offered_changes_the_video(name, folder_of, tmp_path):
    served = Served(folder_of(name), loras=str(tmp_path))
    write_lora(tmp_path / "style.safetensors", served.family)
    (model,) = list_models(served.reader)["data"]
    offered, changes, base = model["pipelines"]["native"]["fields"]["properties"].keys() - ELSEWHERE, changes_for(served), base_of(served)
    made = {served.make(**base): "nothing"}
    for field in sorted(offered - {"seconds"}):
        for change in changes[field]:
            digest = served.make(**base | change)
            assert digest not in made, f"{field} makes what {made[digest]} makes"
            made[digest] = field
    assert all(served.make(**base | change) in made for change in changes["seconds"])


@pytest.mark.slow
@pytest.mark.parametrize("name", MODELS | VARIANTS)
def test_tiles_go_with_a_narrow_precision_and_a_lora(name, folder_of, tmp_path):
    folder = shutil.copytree(folder_of(name), tmp_path / "model")
    write_lora(folder / "loras/style.safetensors", Served(folder).family)
    served = Served(folder, precision="float8", tiling="always")
    base = base_of(served) | {"num_inference_steps": served.family.limits.min_steps}
    assert served.make(**base, loras=[{"name": "style"}]) != served.make(**base)
