"""Map each of the miniature's components to its recipe class and to the function that builds its objective.

An objective is a network with its loss. Most are those of `training/objectives`, fed with synthetic clips. Those defined here
need the renderer's ground truth.
"""

from typing import Any

from aiprod.training.miniature.objectives.audio import RenderedAudioVAERecipe, RenderedVocoderRecipe, audio_vae_objective, vocoder_objective
from aiprod.training.miniature.objectives.backbones import (
    RenderedAudioStreamRecipe,
    RenderedDistillationRecipe,
    RenderedFlowRecipe,
    audio_stream_objective,
    distillation_objective,
    flow_objective,
)
from aiprod.training.miniature.objectives.camera import CameraObjective, CameraRecipe
from aiprod.training.miniature.objectives.pairs import DoublingRecipe, ResamplerRecipe, upsampler_objective
from aiprod.training.miniature.objectives.pixels import RenderedPreviewRecipe, RenderedVAERecipe, preview_objective, vae_objective
from aiprod.training.miniature.objectives.raft import RAFTObjective, RAFTRecipe
from aiprod.training.miniature.objectives.reward import RewardObjective, RewardRecipe
from aiprod.training.miniature.objectives.text import TextObjective, TextRecipe

COMPONENTS: dict[str, tuple[Any, Any]] = {
    "text_encoder": (TextRecipe, TextObjective),
    "vae": (RenderedVAERecipe, vae_objective),
    "audio_vae": (RenderedAudioVAERecipe, audio_vae_objective),
    "vocoder": (RenderedVocoderRecipe, vocoder_objective),
    "sound_stream": (RenderedAudioStreamRecipe, audio_stream_objective),
    "denoiser": (RenderedFlowRecipe, flow_objective),
    "upsampler": (DoublingRecipe, upsampler_objective),
    "refiner": (RenderedFlowRecipe, flow_objective),
    "canny": (RenderedFlowRecipe, flow_objective),
    "controls": (RenderedFlowRecipe, flow_objective),
    "flow": (RenderedFlowRecipe, flow_objective),
    "depth": (RenderedFlowRecipe, flow_objective),
    "detail": (RenderedFlowRecipe, flow_objective),
    "pose": (RenderedFlowRecipe, flow_objective),
    "patterns": (CameraRecipe, CameraObjective),
    "patterns_refiner": (CameraRecipe, CameraObjective),
    "distilled": (RenderedDistillationRecipe, distillation_objective),
    "temporal_upsampler": (ResamplerRecipe, upsampler_objective),
    "upsampler_3_2": (ResamplerRecipe, upsampler_objective),
    "upsampler_3_4": (ResamplerRecipe, upsampler_objective),
    "upsampler_4_1": (ResamplerRecipe, upsampler_objective),
    "raft": (RAFTRecipe, RAFTObjective),
    "reward": (RewardRecipe, RewardObjective),
    "preview": (RenderedPreviewRecipe, preview_objective),
}
