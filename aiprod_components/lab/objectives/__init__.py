"""The recipe and the objective of every component."""

from typing import Any

from aiprod_components.lab.objectives.camera import CameraObjective, CameraRecipe
from aiprod_components.lab.objectives.distillation import DistillationObjective, DistillationRecipe
from aiprod_components.lab.objectives.flow import FlowObjective, FlowRecipe
from aiprod_components.lab.objectives.preview import PreviewObjective, PreviewRecipe
from aiprod_components.lab.objectives.raft import RAFTObjective, RAFTRecipe
from aiprod_components.lab.objectives.reward import RewardObjective, RewardRecipe
from aiprod_components.lab.objectives.sound import AudioVAEObjective, AudioVAERecipe, VocoderObjective, VocoderRecipe
from aiprod_components.lab.objectives.sound_stream import SoundStreamObjective, SoundStreamRecipe
from aiprod_components.lab.objectives.text import TextObjective, TextRecipe
from aiprod_components.lab.objectives.upsampler import ResamplerRecipe, UpsamplerObjective, UpsamplerRecipe
from aiprod_components.lab.objectives.vae import VAEObjective, VAERecipe

COMPONENTS: dict[str, tuple[Any, Any]] = {
    "text_encoder": (TextRecipe, TextObjective),
    "vae": (VAERecipe, VAEObjective),
    "audio_vae": (AudioVAERecipe, AudioVAEObjective),
    "vocoder": (VocoderRecipe, VocoderObjective),
    "sound_stream": (SoundStreamRecipe, SoundStreamObjective),
    "denoiser": (FlowRecipe, FlowObjective),
    "upsampler": (UpsamplerRecipe, UpsamplerObjective),
    "refiner": (FlowRecipe, FlowObjective),
    "canny": (FlowRecipe, FlowObjective),
    "controls": (FlowRecipe, FlowObjective),
    "flow": (FlowRecipe, FlowObjective),
    "depth": (FlowRecipe, FlowObjective),
    "detail": (FlowRecipe, FlowObjective),
    "pose": (FlowRecipe, FlowObjective),
    "patterns": (CameraRecipe, CameraObjective),
    "patterns_refiner": (CameraRecipe, CameraObjective),
    "distilled": (DistillationRecipe, DistillationObjective),
    "temporal_upsampler": (ResamplerRecipe, UpsamplerObjective),
    "upsampler_3_2": (ResamplerRecipe, UpsamplerObjective),
    "upsampler_3_4": (ResamplerRecipe, UpsamplerObjective),
    "upsampler_4_1": (ResamplerRecipe, UpsamplerObjective),
    "raft": (RAFTRecipe, RAFTObjective),
    "reward": (RewardRecipe, RewardObjective),
    "preview": (PreviewRecipe, PreviewObjective),
}
