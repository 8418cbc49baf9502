"""A model of each class runs every field that `GET /v1/models` offers for it, at both ends of its range, and each changes the video.

The slow tests add pairs of fields, pairs of options, and the largest sizes and lengths.
"""

import json
import shutil

import pytest
from PIL import Image
from safetensors.torch import load_file

from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.errors import InvalidRequestError
from aiprod_components.local import run_plan
from deployments.service.catalogue import list_models
from testbed.models.tiny_diffusers import MODELS, VARIANTS
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent, sent_video
from tests.support.components.architectures.diffusers.cases import one_of_each_class
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.pairs import cover_pairs, name_of
from tests.support.parameters import rotate
from tests.support.single_files import write_scaled

# These say nothing of the frames, or need a second model. tests/quick/deployments/api, test_refusals.py and test_on_serve.py have them.
# `next_prompts` needs several chunks, which test_chained_videos.py has.
ELSEWHERE = {
    "model",
    "pipeline",
    "priority",
    "deadline_seconds",
    "stream",
    "draft",
    "user",
    "metadata",
    "webhook_url",
    "strict",
    "allow_partial",
    "mute",
    "output_format",
    "enhance_prompt",
    "acceleration",
    "first_frame_model",
    "next_prompts",
    "camera",
    "fps",
}


def changes_for(served):
    """Return for each field the requests that try it."""
    side, frames, limits = served.side, served.frames, served.family.limits
    video = {"reference_video": sent_video([pattern(side, shift=20 * number) for number in range(17)])}
    half = Image.new("L", (side, side))
    half.paste(255, (0, 0, side // 2, side))
    lengths = {limits.min_frames, min(frames + served.family.grid.time, limits.max_frames)} - {frames}
    return {
        "prompt": [{"prompt": "ü " * 1333, "allow_partial": True}],
        "seed": [{"seed": 0}, {"seed": 2**63 - 1}],
        "size": [{"size": f"{side + served.family.grid.space}x{side}"}],
        "num_frames": [{"num_frames": length} for length in lengths],
        "seconds": [{"num_frames": None, "seconds": length / served.family.video.frame_rate} for length in lengths],
        "num_inference_steps": [{"num_inference_steps": limits.min_steps}],
        "guidance_scale": [{"guidance_scale": 0}, {"guidance_scale": 30}],
        "negative_prompt": [{"negative_prompt": "blur"}],
        "guidance_scale_2": [{"guidance_scale_2": 0}, {"guidance_scale_2": 30}],
        "guidance_interval": [{"guidance_interval": [0, 0.99]}, {"guidance_interval": [1, 1]}],
        "guidance_reuse_after": [{"guidance_reuse_after": 0}],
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
        "show_masked": [video | {"mask": sent(half), "show_masked": True}],
        "mask_video": [video | {"mask_video": sent_video([half.rotate(90 * number) for number in range(17)])}],
    }


def base_of(served):
    needs, absent = served.family.required_fields, served.family.unsupported_fields
    images = {name: sent(pattern(served.side)) for name, field in (("input_reference", "image"), ("last_frame",) * 2) if field in needs}
    return {"num_inference_steps": 3, **images} | ({} if "guidance_scale" in absent else {"guidance_scale": 2})


def offered_by(served):
    (model,) = list_models(served.reader)["data"]
    return model["pipelines"]["native"]["fields"]["properties"].keys() - ELSEWHERE


@pytest.mark.parametrize("name", one_of_each_class("wan-vace", turn=3))
def test_every_field_that_is_offered_changes_the_video(name, folder_of, tmp_path):
    served = Served(folder_of(name), loras=str(tmp_path))
    write_lora(tmp_path / "style.safetensors", served.family)
    offered, changes, base = offered_by(served), changes_for(served), base_of(served)
    made = {served.make(**base): "nothing"}
    for field in sorted(offered - {"seconds"}):
        for change in changes[field]:
            digest = served.make(**base | change)
            assert digest not in made, f"{field} makes what {made[digest]} makes"
            made[digest] = field
    assert all(served.make(**base | change) in made for change in changes["seconds"])


def accepts(served, fields):
    try:
        served.read(**fields)
    except InvalidRequestError:
        return False
    return True


def go_together(case):
    return not (
        (case.get("guidance_scale") == 0 and case.keys() & {"negative_prompt", "guidance_interval", "guidance_reuse_after"})
        or (case.get("num_frames") == 1 and "last_frame" in case)
        or {"mask", "mask_video"} <= case.keys()
        or {"sigmas", "flow_shift"} <= case.keys()
    )


@pytest.mark.slow
@pytest.mark.parametrize("name", ["wan-vace", "wan-2.2-a14b-i2v", "ltx-video-0.9.1", "flux-dev"])
def test_every_two_fields_go_together(name, folder_of, tmp_path):
    served = Served(folder_of(name), loras=str(tmp_path))
    write_lora(tmp_path / "style.safetensors", served.family)
    changes, base = changes_for(served), base_of(served)
    for case in cover_pairs({field: changes[field] for field in sorted(offered_by(served) - {"seconds"})}, accepts=go_together):
        assert served.make(**base | case)


PARTS = ("transformer", "transformer_2", "text_encoder", "vae")
# Offloading needs a GPU, or the pretend one of test_on_a_device.py. The options for speed have tests of their own.
OPTIONS = {
    "precision": [{"precision": name} for name in ComputeOptions.choices["precision"]],
    "tiling": [{"tiling": name} for name in ComputeOptions.choices["tiling"]],
    "lora": [{"has_lora": False}, {"has_lora": True}],
    "files": [{"files": ()}, {"files": PARTS}],
}


@pytest.mark.slow
@pytest.mark.parametrize(
    "case", [{"model": name} | options for name, options in rotate(MODELS | VARIANTS, cover_pairs(OPTIONS))], ids=name_of
)
def test_every_two_options_go_together_in_the_models_by_turns(case, folder_of, tmp_path):
    folder, args = folder_of(case["model"]), {key: case[key] for key in ("precision", "tiling") if key in case}
    for file in (file for part in case.get("files", ()) for file in folder.glob(f"{part}/*.safetensors")):
        args[file.parent.name] = write_scaled(tmp_path / f"{file.parent.name}.safetensors", load_file(file))
    (tmp_path / "loras").mkdir()
    served = Served(folder, loras=str(tmp_path / "loras"), **args)
    write_lora(tmp_path / "loras/style.safetensors", served.family)
    base = base_of(served) | {"num_inference_steps": 2}
    made = served.make(**base)
    assert not case.get("has_lora") or served.make(**base, loras=[{"name": "style"}]) != made


# The tables of positions, which the tiny models have shorter: the key of a transformer's config -> its published value.
POSITIONS = {"rope_max_seq_len": 1024, "axes_lens": [1024, 512, 512], "sample_height": 96, "sample_width": 170}


def with_all_positions(folder, place):
    folder = shutil.copytree(folder, place / "model")
    for file in folder.glob("transformer*/config.json"):
        config = json.loads(file.read_text())
        file.write_text(json.dumps(config | {key: value for key, value in POSITIONS.items() if key in config}))
    return folder


def longest_sides(served):
    """Return the largest width and the largest height that are accepted."""
    limits, base = served.family.limits, base_of(served)
    sides = range(limits.max_side, 0, -served.family.grid.space)
    forms = (f"{{}}x{served.side}", f"{served.side}x{{}}")
    return [next(side for side in sides if accepts(served, base | {"size": form.format(side), "strict": True})) for form in forms]


@pytest.mark.slow
@pytest.mark.parametrize("name", one_of_each_class(turn=4))
def test_the_widest_the_tallest_and_the_longest_video_are_made(name, folder_of, tmp_path):
    served = Served(with_all_positions(folder_of(name), tmp_path))
    limits, (width, height) = served.family.limits, longest_sides(served)
    base = base_of(served) | {"num_inference_steps": limits.min_steps, "num_frames": limits.min_frames, "strict": True}
    ends = [{"size": f"{width}x{served.side}"}, {"size": f"{served.side}x{height}"}, {"num_frames": served.family.max_chunk_frames}]
    for end in (*ends, {"num_inference_steps": limits.max_steps}):
        asked = served.read(**base | end)
        assert run_plan(asked.plan, stages=served.stages).shape == asked.request.video


@pytest.mark.slow
@pytest.mark.parametrize("name", one_of_each_class(turn=5))
def test_the_largest_video_passes_all_stages_on_the_meta_device(name, folder_of, tmp_path):
    served = Served(with_all_positions(folder_of(name), tmp_path))
    limits, step, (width, height) = served.family.limits, served.family.grid.space, longest_sides(served)
    size = f"{width}x{min(limits.max_pixels // width // step * step, height)}"
    plan = served.read(**base_of(served), size=size, num_frames=served.family.max_chunk_frames, strict=True).plan
    assert Rehearsal(served.family, plan).steps["video"].peak_bytes > 0
