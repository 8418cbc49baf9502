"""Every pipeline of LTX-2 runs every field that `GET /v1/models` offers for it, at both ends of its range, alone and in pairs."""

import base64
import hashlib
import io
import json
from functools import cache

import numpy as np
import pytest
import torch
from safetensors.torch import load_file

from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod_components.architectures import make_family
from aiprod_components.architectures.ltx2.options import LTX2Options
from aiprod_components.families.architecture import OWN_SAMPLER_PIPELINES
from aiprod_components.local import LocalStages, run_plan
from aiprod_components.media.output.encode import encode_audio, encode_chunks
from aiprod_components.pipelines.features.drafts import draft_shape
from aiprod_components.tensors import Waveform
from deployments.service.catalogue import list_models
from deployments.service.parsing.body import parse_json
from deployments.service.parsing.request_reader import RequestReader
from testbed.models.tiny_ltx2 import VERSIONS, make_lora
from tests.support.bodies import footage, image_url, picture, video_url
from tests.support.pairs import cover_pairs, name_of
from tests.support.parameters import rotate
from tests.support.single_files import write_scaled
from tests.support.small_videos import CPU

# These say nothing of the result, or need a second model or RAFT. The tests of the API, pipelines and stages have them.
ELSEWHERE = {
    "model",
    "pipeline",
    "priority",
    "deadline_seconds",
    "user",
    "metadata",
    "webhook_url",
    "stream",
    "strict",
    "allow_partial",
    "enhance_prompt",
    "acceleration",
    "first_frame_model",
}
PIPELINES = [name for name in OWN_SAMPLER_PIPELINES if name != "optical_flow"]
LORAS = {"distilled": {}, "style": {}, "jib": {"camera": "jib_up"}, **{name: {"control": name} for name in ("canny", "tracks", "flow")}}
NEED_GUIDANCE = {"projected_guidance", "guidance_interval", "guidance_rescale"}
SIDE, FRAMES = 64, 9
STILL = {"num_frames": 1, "size": f"{2 * SIDE}x{SIDE}"}  # the tiny upsampler has one channel in a group, and cannot normalize one latent


class Asked:
    """One pipeline of a family, which is asked for its smallest videos."""

    def __init__(self, family, pipeline, stages=None):
        self.reader, self.stages = RequestReader({family.name: family}), stages
        self.fields = list_models(self.reader)["data"][0]["pipelines"][pipeline]["fields"]["properties"]
        usual = {"prompt": "a red ball", "seed": 3, "size": f"{SIDE}x{SIDE}", "num_frames": FRAMES, "fps": 24, "num_inference_steps": 3}
        self.base = {name: value for name, value in usual.items() if name in self.fields} | {"pipeline": pipeline}
        self.base["allow_partial"] = True  # of the longest prompt
        self.base |= {name: value for name, value in needed().items() if name in self.fields}

    def read(self, change):
        body = {name: value for name, value in (self.base | change).items() if value is not None}
        return self.reader.read(parse_json(json.dumps(body).encode()))

    def make(self, change):
        asked = self.read(change)
        made = run_plan(asked.plan, stages=self.stages)
        if asked.request.has_frames:
            assert made.shape == (draft_shape(asked.plan) if change.get("draft") else asked.request.finished_video)
        return hashlib.sha256(made.data).hexdigest()


@cache
def film(*, seed):
    """Return a video with sound that lasts as long as 17 frames do at the lowest frame rate."""
    generator = torch.Generator().manual_seed(seed)
    pixels = torch.randint(256, (1, 18, SIDE, SIDE, 3), generator=generator, dtype=torch.uint8)
    audio = Waveform(0.1 * torch.randn(1, 2, 18 * 16_000, generator=generator), 16_000)
    wav = base64.b64encode(encode_audio(audio, container="wav")).decode()
    return video_url(encode_chunks([pixels], frame_rate=1.0, audio=audio)), {"audio_url": f"data:audio/wav;base64,{wav}"}


def needed():
    video, audio = film(seed=0)
    return {"reference_video": video, "sound": audio, "keyframes": keyframes(1, FRAMES - 1), "from_seconds": 0, "to_seconds": 0.05}


def keyframes(*frames, **more):
    return [{"frame": frame, **image_url(picture()), **more} for frame in frames]


def changes_for(fields):
    """Return for each field the requests that try it. A number or a word is tried at the ends of its range, or with every value."""
    image, (video, audio) = {"input_reference": image_url(picture(colour="blue"))}, film(seed=1)
    drawn = {"reference_video": None, "size": f"{SIDE}x{SIDE}", "num_frames": FRAMES}
    np.save(flow := io.BytesIO(), np.ones((FRAMES - 1, 2, 2, 2), dtype="float32"))
    tried = {
        "prompt": ["ü " * 1333],
        "negative_prompt": ["", "blur"],
        "size": [f"{2 * SIDE}x{SIDE}"],
        "num_frames": [17],
        "num_inference_steps": [1],
        "loras": [[{"name": "style", "scale": scale}] for scale in (-10, 10)],
        "camera": ["jib_up"],
        "guidance_interval": [[0, 0.1], [1, 1]],
        "skip_guidance": [{"scale": 0}, {"scale": 10, "blocks": [0, 1]}],
        "projected_guidance": [{"momentum": -0.99}, {"parallel": 1, "threshold": 0.01, "momentum": 0.99}],
        "audio_guidance": [{}, {"scale": 30, "skip_scale": 10, "modality_scale": 30, "rescale": 1}],
        "keyframes": [keyframes(4, strength=0.01), keyframes(*range(1, FRAMES))],
        "reference_video": [video],
        "upscale": [],  # the others need networks that LTX-2's folders lack
        "control": [],  # with `tracks` and `flow`
        "sound": [audio],
        "seconds": [],
        "next_prompts": [],  # of the longest video
    }
    own = {
        "sigmas": [{"num_inference_steps": None, "sigmas": [1, 0.3, 0]}],
        "input_reference": [image],
        "image_strength": [image | {"image_strength": 0.01}],
        "from_seconds": [{"from_seconds": 0.5, "to_seconds": 0.7, "num_frames": 17, "fps": 24}],
        "to_seconds": [{"to_seconds": 0.01, "fps": 24}],
        "reference_strength": [{"reference_strength": 0.01, "reference_video": needed()["reference_video"]}],
        "reference_shows": [
            {
                "reference_shows": "control",
                "reference_video": video_url(footage()),
                "size": f"{SIDE}x{SIDE}",
                "num_frames": FRAMES,
                "fps": 16,
            }
        ],
        "tracks": [drawn | {"tracks": [[[0, 0, 0], [FRAMES - 1, SIDE - 1, SIDE - 1]]] * 16}],
        "flow": [drawn | {"flow": base64.b64encode(flow.getvalue()).decode()}],
        "output_format": [
            {"output_format": name} | (STILL if name in ("png", "webp", "jpeg") else {})
            for name in fields["output_format"]["enum"]
            if name not in ("mp4", "m4a")
        ],
    }
    return {
        name: own[name] if name in own else [{name: value} for value in (tried[name] if name in tried else ends_of(fields[name]))]
        for name in sorted(fields.keys() - ELSEWHERE)
    }


def ends_of(field):
    kind = field.get("anyOf", [field])[0]
    ends = [True, False] if kind["type"] == "boolean" else kind.get("enum") or [kind.get("minimum", 0.01), kind["maximum"]]
    return [value for value in ends if value != field.get("default")]


@pytest.fixture(scope="module")
def family_for(folder_of, tmp_path_factory):
    @cache
    def loras(version):
        folder = tmp_path_factory.mktemp("loras")
        for seed, (name, said) in enumerate(LORAS.items()):
            make_lora(folder / f"{name}.safetensors", folder_of(version), seed=seed)
            (folder / f"{name}.json").write_text(json.dumps(said))
        return str(folder)

    return lambda version, **args: make_family("ltx2", **{"weights": str(folder_of(version)), "loras": loras(version)} | args)


@pytest.fixture(scope="module")
def asked(family_for):
    """2.5, which has every network."""
    family = family_for("2.5", variant="dev", precision="float32")
    stages = LocalStages(family, device=CPU)
    return cache(lambda pipeline: Asked(family, pipeline, stages))


def first_changes(asked):
    """Return the requests of each field, with the first pipeline that offers it."""
    found = {}
    for pipeline in PIPELINES:
        for field, changes in changes_for(asked(pipeline).fields).items():
            is_own = field == "keep_sound" or (field, pipeline) == ("output_format", "text_to_audio")
            found.setdefault(f"{field} of {pipeline}" if is_own else field, (pipeline, changes))
    return found


def test_every_field_that_is_offered_changes_the_result(asked):
    plain = cache(lambda pipeline: asked(pipeline).make({}))
    tried = [(field, pipeline, change) for field, (pipeline, changes) in first_changes(asked).items() for change in changes]
    # A judge may prefer the first draft, and a draft may be good enough.
    assert {field for field, pipeline, change in tried if asked(pipeline).make(change) == plain(pipeline)} <= {
        "best_of",
        "quality_threshold",
    }


def go_together(case, fields):
    is_still, pipeline = case.get("num_frames") == 1, case.get("pipeline", PIPELINES[0])
    return case.keys() <= fields(pipeline).keys() and not (
        ("skip_scale" in case.get("audio_guidance", {}) and case.get("skip_guidance") == {"scale": 0})
        or (is_still and ("double_frame_rate" in case or pipeline in ("keyframe_interpolation", "text_to_audio")))
        or (case.get("guidance_scale") == 1 and (case.get("negative_prompt") or case.keys() & NEED_GUIDANCE))
        or (case.get("modality_guidance_scale") == 1 and "modality_direction" in case)
        or ("draft" in case and case.keys() & {"best_of", "quality_threshold"})
        or (case.get("control_strength") == 0 and "control_scale" in case)
        or (case.get("output_format") == "npy" and pipeline == "text_to_audio")
        or {"tracks", "flow"} <= case.keys()
        or {"from_seconds", "input_reference"} <= case.keys()
        or {"scheduler", "sigmas"} <= case.keys()
    )


@cache
def pairs_of_fields(asked):
    factors = {"pipeline": [{"pipeline": name} for name in PIPELINES]}
    for field, (pipeline, changes) in first_changes(asked).items():
        factors[field] = [change | ({} if pipeline == PIPELINES[0] else {"pipeline": pipeline}) for change in changes]
    return cover_pairs(factors | {"best_of": [{"best_of": 2}]}, accepts=lambda case: go_together(case, lambda name: asked(name).fields))


@pytest.mark.parametrize("pipeline", PIPELINES)
def test_every_two_fields_go_together_and_each_with_every_pipeline(pipeline, asked):
    for case in pairs_of_fields(asked):
        assert case.get("pipeline", PIPELINES[0]) != pipeline or asked(pipeline).make(case)


OPTIONS = {
    "version": [{"version": version} for version in VERSIONS],
    "variant": [{"variant": "dev"}, {"variant": "distilled"}],
    "precision": [{"precision": name} for name in LTX2Options.choices["precision"]],
    "tiling": [{"tiling": name} for name in LTX2Options.choices["tiling"]],
    "files": [{"files": ()}, {"files": ("transformer", "text_encoder", "vae")}],
}


@pytest.mark.parametrize("case", [{"pipeline": name} | options for name, options in rotate(PIPELINES, cover_pairs(OPTIONS))], ids=name_of)
def test_every_two_options_go_together_also_with_a_lora(case, family_for, folder_of, tmp_path):
    version, args = case.get("version", "2.3"), {key: case[key] for key in ("variant", "precision", "tiling") if key in case}
    for file in (file for part in case.get("files", ()) for file in folder_of(version).glob(f"{part}/*.safetensors")):
        args[file.parent.name] = write_scaled(tmp_path / f"{file.parent.name}.safetensors", load_file(file))
    family = family_for(version, **args)
    here = Asked(family, case["pipeline"], LocalStages(family, device=CPU))
    assert here.make({}) != here.make({"loras": [{"name": "style"}]})


@pytest.mark.parametrize(
    "end",
    [
        {"size": f"3840x{SIDE}"},
        {"size": f"{SIDE}x3840"},
        STILL,
        {"num_inference_steps": 100},
        {"num_frames": 3601, "fps": 60, "num_inference_steps": 1, "next_prompts": ["it rolls", "it rests"]},
        {"num_frames": 57, "fps": 1, "num_inference_steps": 1},
    ],
    ids=lambda end: str(next(iter(end.values()))),
)
def test_the_widest_the_tallest_and_the_longest_video_are_made(end, asked):
    assert asked("ti2vid_two_stages").make(end | {"strict": True})


@pytest.mark.parametrize("pipeline", ["ti2vid_one_stage", "ti2vid_two_stages"])
def test_the_largest_chunk_passes_all_stages_on_the_meta_device(pipeline, family_for):
    family = family_for("2.5")
    plan = Asked(family, pipeline).read({"size": "3840x2176", "num_frames": 1201, "fps": 60, "strict": True}).plan
    assert Rehearsal(family, plan).steps["video"].peak_bytes > 0
