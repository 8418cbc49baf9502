"""AIPROD's stages and diffusers' pipelines give the same bits in float32."""

import hashlib
import io
from collections.abc import Callable
from functools import cache
from typing import Any, cast

import pytest
import torch
from diffusers.pipelines.ltx2.pipeline_ltx2_condition import LTX2VideoCondition
from diffusers.pipelines.ltx2.pipeline_ltx2_ic_lora import LTX2ReferenceCondition
from PIL import Image

from aiprod_components.architectures import make_family
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.latents import Normalization
from aiprod_components.calls import Denoise, EncodeFootage, Refine
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.media.footage import check_footage
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import Plan
from aiprod_components.tensors import Frames, Latents, Waveform
from aiprod_components.values import InputImage, Video
from testbed.references.ltx2_monolith import Made, Monolith
from tests.support.components.architectures.ltx2.desk import Results
from tests.support.components.architectures.ltx2.fixtures import ONE_VERSION, FolderOf, one_version_each
from tests.support.components.architectures.ltx2.media import picture
from tests.support.components.stages.controls import read_control

PROMPT = {"prompt": "a cat walks over wet stones", "seed": 7}
NEGATIVE = {**PROMPT, "negative_prompt": "blurry"}


class Split:
    """A plan run stage by stage, as far as it is looked at."""

    def __init__(self, family: LTX2Family, request: dict[str, Any], stages: LocalStages) -> None:
        self.family = family
        self.plan: Plan = parse_request(request, family=family).plan(family)
        self.results = Results(self.plan, stages)

    def call(self, step: str) -> Any:
        return next(each.call for each in self.plan.steps if each.name == step)

    def made(self, step: str) -> Made:
        """The latents of a step as the VAEs have them."""
        latents: Latents = self.results[step]
        assert latents.audio is not None
        return Made(Normalization.of_video(self.family, device=torch.device("cpu")).denormalize(latents.video), latents.audio)

    def has_bytes(self, frames: bytes) -> bool:
        return cast(Video, self.results["video"]).frames_digest == hashlib.sha256(frames).hexdigest()

    @property
    def sound(self) -> torch.Tensor:
        return cast(Waveform, self.results["sound"]).samples


FamilyOf = Callable[..., LTX2Family]
Split_ = Callable[..., Split]


@pytest.fixture(scope="session")
def family_of(folder_of: FolderOf) -> FamilyOf:
    @cache
    def family(version: str, variant: str, precision: str = "float32") -> LTX2Family:
        loras = folder_of(version).parent / "loras"
        options = {"variant": variant, "precision": precision, "reference": True}
        return cast(LTX2Family, make_family("ltx2", weights=str(folder_of(version)), loras=str(loras), **options))

    return family


@pytest.fixture(scope="session")
def split(family_of: FamilyOf) -> Split_:
    @cache
    def stages(version: str, variant: str) -> LocalStages:
        return LocalStages(family_of(version, variant), device=torch.device("cpu"))

    def run(version: str, request: dict[str, Any], variant: str = "dev") -> Split:
        return Split(family_of(version, variant), request, stages(version, variant))

    return run


MonolithOf = Callable[..., Monolith]


@pytest.fixture(scope="session")
def monolith_of(family_of: FamilyOf) -> MonolithOf:
    """Wearing the LoRAs that are named, each with its scale."""

    @cache
    def monolith(version: str, variant: str = "dev", precision: str = "float32", **loras: float) -> Monolith:
        family = family_of(version, variant, precision)
        if loras:
            return monolith(version, variant, precision).wearing({family.lora(name).path: scale for name, scale in loras.items()})
        return Monolith(family)

    return monolith


def same(one: Made, other: Made) -> bool:
    return torch.equal(one.video, other.video) and torch.equal(one.audio, other.audio)


def generator(seed: int = 7) -> torch.Generator:
    return torch.Generator().manual_seed(seed)


TEXT_TO_VIDEO: dict[str, dict[str, Any]] = {
    "as it comes": {"num_frames": 9, "height": 64, "width": 96, "num_inference_steps": 3},
    "other scales": {
        "num_frames": 17,
        "height": 96,
        "width": 64,
        "num_inference_steps": 2,
        "frame_rate": 30,
        "guidance_scale": 5,
        "guidance_rescale": 0,
    },
    "own noise levels": {
        "num_frames": 25,
        "height": 64,
        "width": 64,
        "sigmas": (1.0, 0.8, 0.4, 0.0),
        "modality_guidance_scale": 1.5,
        "seed": 11,
    },
    "other sound": {
        "num_frames": 9,
        "height": 64,
        "width": 64,
        "num_inference_steps": 2,
        "audio_guidance": {"scale": 2.5, "modality_scale": 4, "rescale": 0.2},
    },
}


@pytest.mark.parametrize(("version", "asked"), one_version_each(TEXT_TO_VIDEO))
def test_text_to_video_in_one_stage_is_the_same(
    version: str, asked: dict[str, Any], split: Split_, family_of: FamilyOf, monolith_of: MonolithOf
) -> None:
    request: dict[str, Any] = {**NEGATIVE, **asked, "pipeline": "ti2vid_one_stage"}
    if "audio_guidance" in asked and family_of(version, "dev").attention_blocks:
        request["audio_guidance"] = {**asked["audio_guidance"], "skip_scale": 0.5}
    ours = split(version, request)
    sampling = ours.call("draft").sampling
    monolith = monolith_of(version)
    size = {name: request[name] for name in ("num_frames", "height", "width", "frame_rate") if name in request}
    theirs = monolith.text_to_video(
        sampling, generator(request["seed"]), prompt=request["prompt"], negative_prompt=request["negative_prompt"], **size
    )
    assert same(ours.made("draft"), theirs)
    assert ours.has_bytes(monolith.frames(theirs.video))
    assert torch.equal(ours.sound, monolith.sound(theirs.audio))


@pytest.mark.slow
def test_two_guided_stages_are_the_same_in_bfloat16(family_of: FamilyOf, monolith_of: MonolithOf) -> None:
    family = family_of("2.3", "dev", "bfloat16")
    request = {**NEGATIVE, "num_frames": 9, "height": 64, "width": 128, "num_inference_steps": 2}
    ours = Split(family, request, LocalStages(family, device=torch.device("cpu")))
    monolith, draws = monolith_of("2.3", "dev", "bfloat16"), generator()
    drafting, refining = cast(Denoise, ours.call("draft")).sampling, cast(Refine, ours.call("refined")).sampling
    asked = {"prompt": PROMPT["prompt"], "num_frames": 9}
    draft = monolith.text_to_video(drafting, draws, negative_prompt="blurry", height=32, width=64, **asked)
    assert same(ours.made("draft"), draft)
    refined = refine(monolith.refiner, refining, draws, Made(monolith.doubled(draft.video), draft.audio), height=64, width=128, **asked)
    assert torch.equal(ours.made("refined").video, refined.video)


@pytest.mark.parametrize(
    ("version", "image_size"), one_version_each({"its size": (96, 64), "larger": (300, 200), "smaller, odd": (75, 50)})
)
def test_image_to_video_in_one_stage_is_the_same(version: str, image_size: tuple[int, int], split: Split_, monolith_of: MonolithOf) -> None:
    file, size = picture(*image_size), {"num_frames": 17, "height": 64, "width": 96}
    request = {**NEGATIVE, **size, "num_inference_steps": 2, "pipeline": "ti2vid_one_stage", "image": {"picture": InputImage(file)}}
    ours = split(version, request)
    monolith = monolith_of(version)
    theirs = monolith.image_to_video(
        ours.call("draft").sampling, generator(), file, prompt=PROMPT["prompt"], negative_prompt="blurry", **size
    )
    assert same(ours.made("draft"), theirs)
    assert ours.has_bytes(monolith.frames(theirs.video))


@pytest.mark.parametrize(("version", "size"), one_version_each({"wide": (9, 64, 128), "high": (17, 128, 64), "square": (9, 64, 64)}))
def test_two_guided_stages_are_the_same(
    version: str, size: tuple[int, int, int], split: Split_, family_of: FamilyOf, monolith_of: MonolithOf
) -> None:
    family, (frames, height, width) = family_of(version, "dev"), size
    ours = split(version, {**NEGATIVE, "num_frames": frames, "height": height, "width": width, "num_inference_steps": 2})
    monolith, draws = monolith_of(version), generator()
    drafting, refining = cast(Denoise, ours.call("draft")).sampling, cast(Refine, ours.call("refined")).sampling
    asked = {"prompt": PROMPT["prompt"], "num_frames": frames}
    draft = monolith.text_to_video(drafting, draws, negative_prompt="blurry", height=height // 2, width=width // 2, **asked)
    assert same(ours.made("draft"), draft)
    doubled = monolith.doubled(draft.video)
    # Normalized, as stages hand them on: taken back they would be rounded twice more than diffusers' own, which never were.
    normalized = Normalization.of_video(family, device=torch.device("cpu")).normalize(doubled)
    assert torch.equal(ours.results["doubled"].video, normalized)
    refined = refine(monolith.refiner, refining, draws, Made(doubled, draft.audio), height=height, width=width, **asked)
    assert same(Made(ours.made("refined").video, refined.audio), refined)
    assert ours.has_bytes(monolith.frames(refined.video))
    assert torch.equal(ours.sound, monolith.sound(draft.audio)), "the sound of stage 1 is final"


@pytest.mark.parametrize(("version", "variant"), one_version_each({"by its weights": "distilled", "by a LoRA": "dev"}))
def test_two_distilled_stages_are_the_same(version: str, variant: str, split: Split_, monolith_of: MonolithOf) -> None:
    ours = split(version, {**PROMPT, "num_frames": 9, "height": 128, "width": 64, "pipeline": "distilled"}, variant)
    monolith, draws = monolith_of(version, variant, **{"distilled": 1.0} if variant == "dev" else {}), generator()
    drafting, refining = cast(Denoise, ours.call("draft")).sampling, cast(Refine, ours.call("refined")).sampling
    asked = {"prompt": PROMPT["prompt"], "num_frames": 9}
    draft = monolith.text_to_video(drafting, draws, height=64, width=32, **asked)
    assert same(ours.made("draft"), draft)
    doubled = monolith.doubled(draft.video)
    refined = refine(monolith.refiner, refining, draws, Made(doubled, draft.audio), height=128, width=64, **asked)
    assert same(ours.made("refined"), refined)
    assert ours.has_bytes(monolith.frames(refined.video))
    assert torch.equal(ours.sound, monolith.sound(refined.audio)), "the sound of stage 2 is final"


@pytest.mark.parametrize("version", ONE_VERSION)
def test_keyframes_are_the_same(version: str, split: Split_, monolith_of: MonolithOf) -> None:
    first, middle, last = (picture(width, 70, seed) for seed, width in enumerate((96, 130, 64)))
    keyframes = [
        {"picture": InputImage(first), "frame": 0},
        {"picture": InputImage(middle), "frame": 9, "strength": 0.7},
        {"picture": InputImage(last), "frame": 17, "strength": 0.9},
    ]
    request = {**NEGATIVE, "num_frames": 25, "height": 64, "width": 128, "num_inference_steps": 2, "keyframes": keyframes}
    ours = split(version, request)
    monolith, draws = monolith_of(version), generator()
    conditions = [
        LTX2VideoCondition(Image.open(io.BytesIO(file)), index=index, strength=strength)
        for file, index, strength in ((first, 0, 1.0), (middle, 2, 0.7), (last, 3, 0.9))
    ]
    asked = {"prompt": PROMPT["prompt"], "num_frames": 25}
    drafting, refining = cast(Denoise, ours.call("draft")).sampling, cast(Refine, ours.call("refined")).sampling
    draft = monolith.conditioned(drafting, draws, conditions, negative_prompt="blurry", height=32, width=64, **asked)
    assert same(ours.made("draft"), draft)
    doubled = {"latents": monolith.doubled(draft.video), "audio_latents": draft.audio}
    refined = monolith.refiner.conditioned(
        refining, draws, conditions, height=64, width=128, noise_scale=refining.sigmas[0], **doubled, **asked
    )
    assert same(ours.made("refined"), refined)


@pytest.mark.parametrize(("version", "asked"), one_version_each({"edges": ("dev", "edges", 1), "pose": ("distilled", "pose", 2)}))
@pytest.mark.slow
def test_a_reference_video_is_followed_the_same(version: str, asked: tuple[str, str, int], split: Split_, monolith_of: MonolithOf) -> None:
    variant, control, downscale = asked
    size = {"height": 128, "width": 256, "num_frames": 9}
    footage = check_footage(encode_mp4(Frames(moving(**size), 24.0)), field="reference_video")
    reference = {"footage": footage, "strength": 0.8}
    request = {
        "pipeline": "ic_lora",
        "control": control,
        "control_scale": 0.9,
        "reference_video": reference,
        "image": {"picture": InputImage(picture(300, 150))},
    }
    ours = split(version, {**PROMPT, **size, **request}, variant)
    call = cast(EncodeFootage, ours.call("reference"))
    shown = read_control(call, NoProgress(), family=ours.family, device=torch.device("cpu"))[0].numpy()
    assert shown.shape == (9, 64 // downscale, 128 // downscale, 3)
    loras = {use.name: use.scale for use in cast(Denoise, ours.call("draft")).loras}
    monolith, draws = monolith_of(version, variant, **loras), generator()
    conditions = [LTX2ReferenceCondition([Image.fromarray(frame) for frame in shown], strength=0.8)]
    first = [LTX2VideoCondition(Image.open(io.BytesIO(picture(300, 150))).convert("RGB"))]
    theirs = monolith.following(
        cast(Denoise, ours.call("draft")).sampling,
        draws,
        conditions,
        downscale=downscale,
        conditions=first,
        prompt=PROMPT["prompt"],
        num_frames=9,
        height=64,
        width=128,
    )
    assert same(ours.made("draft"), theirs)


def moving(num_frames: int, height: int, width: int) -> torch.Tensor:
    """A square that goes from left to right."""
    frames = torch.full((1, num_frames, height, width, 3), 40, dtype=torch.uint8)
    for number in range(num_frames):
        left = number * (width - 64) // num_frames
        frames[0, number, 32:96, left : left + 64] = torch.tensor([220, 90, 30], dtype=torch.uint8)
    return frames


def refine(monolith: Monolith, sampling: Any, draws: torch.Generator, draft: Made, **asked: Any) -> Made:
    latents = {"latents": draft.video, "audio_latents": draft.audio}
    return monolith.text_to_video(sampling, draws, noise_scale=sampling.sigmas[0], **latents, **asked)
