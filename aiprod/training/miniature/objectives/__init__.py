"""List the components of the miniature (the demo model), each with its recipe class and the builder of its objective.

A component is a network or a LoRA. A recipe has its training settings. An objective is a network with its loss.

The miniature trains on synthetic clips, which a renderer draws. Most objectives come from `training/objectives`.
This package defines the objectives that also need the renderer's ground truth, such as a clip's true camera move.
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
    # The next six are control LoRAs, which follow a reference video. In "flow", the reference shows optical flow.
    "canny": (RenderedFlowRecipe, flow_objective),
    "controls": (RenderedFlowRecipe, flow_objective),
    "flow": (RenderedFlowRecipe, flow_objective),
    "depth": (RenderedFlowRecipe, flow_objective),
    "detail": (RenderedFlowRecipe, flow_objective),
    "pose": (RenderedFlowRecipe, flow_objective),
    # The camera LoRAs of stage 1 and stage 2.
    "patterns": (CameraRecipe, CameraObjective),
    "patterns_refiner": (CameraRecipe, CameraObjective),
    "distilled": (RenderedDistillationRecipe, distillation_objective),  # the LoRA for sampling in few steps
    "temporal_upsampler": (ResamplerRecipe, upsampler_objective),
    "upsampler_3_2": (ResamplerRecipe, upsampler_objective),
    "upsampler_3_4": (ResamplerRecipe, upsampler_objective),
    "upsampler_4_1": (ResamplerRecipe, upsampler_objective),
    "raft": (RAFTRecipe, RAFTObjective),
    "reward": (RewardRecipe, RewardObjective),
    "preview": (RenderedPreviewRecipe, preview_objective),
}
