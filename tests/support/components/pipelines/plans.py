"""The plan that each pipeline must make."""

from dataclasses import replace
from typing import Any

from aiprod_components.architectures import make_family
from aiprod_components.families.base import Family
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import Plan
from tests.support.components.pipelines.planning import needed
from tests.support.flow_weights import with_flow

FAMILY = with_flow(make_family("miniature"))
SOUNDING = replace(FAMILY, grid=replace(FAMILY.grid, audio_rate=25.0))  # as finely as LTX-2: enough for a plan
SILENT = replace(FAMILY, grid=replace(FAMILY.grid, audio_rate=0.0))
TWO_STAGES = "prompt:text_encoder() draft:denoiser(prompt) doubled:upsampler(draft) refined:refiner(prompt doubled) "
GOLDEN = {
    "ti2vid_two_stages": TWO_STAGES + "sound:audio_decoder(draft) video:vae_decoder(refined sound)",
    "ti2vid_one_stage": "prompt:text_encoder() draft:denoiser(prompt) sound:audio_decoder(draft) video:vae_decoder(draft sound)",
    "distilled": TWO_STAGES + "sound:audio_decoder(refined) video:vae_decoder(refined sound)",
    "ic_lora": (
        "prompt:text_encoder() reference:vae_encoder() draft:denoiser(prompt reference) doubled:upsampler(draft) "
        "refined:refiner(prompt doubled) sound:audio_decoder(refined) video:vae_decoder(refined sound)"
    ),
    "retake": "prompt:text_encoder() source:vae_encoder() draft:denoiser(prompt source) video:vae_decoder(draft)",
    "audio_to_video": (
        "prompt:text_encoder() heard:audio_encoder() draft:denoiser(prompt heard) doubled:upsampler(draft) "
        "refined:refiner(prompt doubled heard) sound:audio_encoder() video:vae_decoder(refined sound)"
    ),
    "native": "prompt:text_encoder() draft:denoiser(prompt) video:vae_decoder(draft)",
    "remote": "video:engine()",
    "optical_flow": "flow:optical_flow() video:optical_flow(flow)",
    "text_to_audio": "prompt:text_encoder() draft:denoiser(prompt) sound:audio_decoder(draft)",
    "keyframe_interpolation": (
        "prompt:text_encoder() keyframe_half_1:vae_encoder() keyframe_half_2:vae_encoder() "
        "keyframe_1:vae_encoder() keyframe_2:vae_encoder() "
        "draft:denoiser(prompt keyframe_half_1 keyframe_half_2) doubled:upsampler(draft) "
        "refined:refiner(prompt doubled keyframe_1 keyframe_2) sound:audio_decoder(draft) video:vae_decoder(refined sound keyframe_1)"
    ),
}
NEEDED = needed()


def plan_of(family: Family = FAMILY, /, **record: Any) -> Plan:
    return parse_request({"prompt": "a big red ball bounces", "seed": 1, **record}, family=family).plan(family)


def line(plan: Plan) -> str:
    return " ".join(f"{step.name}:{step.call.stage}({' '.join(step.inputs)})" for step in plan.steps)
