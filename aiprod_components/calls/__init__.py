"""Every call that a pipeline can make.

prompt --EncodePrompt--> prompt embeds --Denoise--> latents --Upsample--> latents --Refine--> latents --DecodeVideo--> video
latents --DecodeTiny--> a video with less detail, in a fraction of DecodeVideo's time
latents --DecodeAudio--> waveform, for DecodeVideo
latents of drafts --ChooseByReward--> latents of the best; --ChooseDraft--> the same, in families without a reward model
prompt, earlier prompts --EnhancePrompt--> prompt
picture --EncodeImage--> latents of one frame: pinned in Denoise and Refine, or a guide for them
footage --EncodeFootage--> latents of a reference video: a guide; tracks --EncodeTracks--> the same, of drawn motion
picture, tracks --EncodeMoved--> latents of one frame, in which things have moved: a guide
frames --EncodeFrames--> latents to train on
latents --EncodeTail--> latents of a clip's last frames, pinned at the start of the next clip
latents --DecodeClip--> a decoded clip, for DecodeVideo; --EncodeDecodedTail--> the same as EncodeTail, without decoding it again
sound, footage --EncodeAudio--> audio latents, pinned in Denoise and Refine; --ReadAudio--> waveform, for DecodeVideo
prompt embeds --DenoiseAudio--> audio latents --DecodeSound--> a sound alone
prompt embeds, picture --EncodeFirstFrame--> latents, for Sample: prompt embeds --Sample--> latents, where a model has its own schedule
Denoise, Sample --Pause--> the latents that their first steps head for, for the DecodeVideo of a draft
footage --EstimateFlow--> optical flow --DrawFlow--> a video of the motion, to be shown or for EncodeFootage
prompt, picture --RequestVideo--> a video from another server
"""

from aiprod_components.calls.costs import (
    AUDIO_BYTES,
    AUDIO_FILE_BYTES,
    AUDIO_LATENT_BYTES,
    AUDIO_WEIGHT,
    EMBED_BYTES,
    ENHANCED_BYTES,
    ENHANCED_TOKENS,
    FLOAT,
    FLOW_BYTES,
    FLOW_WEIGHT,
    INSTRUCTION_BYTES,
    JUDGING_LEVELS,
    PIXELS_PER_BYTE,
    TINY_DECODER_WEIGHT,
    UPSAMPLER_WEIGHT,
    USUAL_STEPS,
    USUAL_TOKEN_PIXELS,
    VAE_WEIGHT,
)
from aiprod_components.calls.decoding import DecodeAudio, DecodeClip, DecodeSound, DecodeTiny, DecodeVideo
from aiprod_components.calls.denoising import (
    ChooseByReward,
    ChooseDraft,
    Denoise,
    DenoiseAgain,
    DenoiseAudio,
    Pause,
    Refine,
    Sample,
    SampleRest,
    Upsample,
)
from aiprod_components.calls.encoding import (
    EncodeAudio,
    EncodeDecodedTail,
    EncodeFirstFrame,
    EncodeFlow,
    EncodeFootage,
    EncodeFrames,
    EncodeImage,
    EncodeMoved,
    EncodeTail,
    EncodeTracks,
    ReadAudio,
)
from aiprod_components.calls.flow import DrawFlow, EstimateFlow
from aiprod_components.calls.prompts import EncodePrompt, EnhancePrompt
from aiprod_components.calls.remote import RequestVideo
from aiprod_components.calls.sampling import EVALUATIONS, AudioPin, Guidance, Guide, LoraUse, Pass, Pin, Projection, Sampling, Schedule

__all__ = [
    "AUDIO_BYTES",
    "AUDIO_FILE_BYTES",
    "AUDIO_LATENT_BYTES",
    "AUDIO_WEIGHT",
    "EMBED_BYTES",
    "ENHANCED_BYTES",
    "ENHANCED_TOKENS",
    "EVALUATIONS",
    "FLOAT",
    "FLOW_BYTES",
    "FLOW_WEIGHT",
    "INSTRUCTION_BYTES",
    "JUDGING_LEVELS",
    "PIXELS_PER_BYTE",
    "TINY_DECODER_WEIGHT",
    "UPSAMPLER_WEIGHT",
    "USUAL_STEPS",
    "USUAL_TOKEN_PIXELS",
    "VAE_WEIGHT",
    "AudioPin",
    "ChooseByReward",
    "ChooseDraft",
    "DecodeAudio",
    "DecodeClip",
    "DecodeSound",
    "DecodeTiny",
    "DecodeVideo",
    "Denoise",
    "DenoiseAgain",
    "DenoiseAudio",
    "DrawFlow",
    "EncodeAudio",
    "EncodeDecodedTail",
    "EncodeFirstFrame",
    "EncodeFlow",
    "EncodeFootage",
    "EncodeFrames",
    "EncodeImage",
    "EncodeMoved",
    "EncodePrompt",
    "EncodeTail",
    "EncodeTracks",
    "EnhancePrompt",
    "EstimateFlow",
    "Guidance",
    "Guide",
    "LoraUse",
    "Pass",
    "Pause",
    "Pin",
    "Projection",
    "ReadAudio",
    "Refine",
    "RequestVideo",
    "Sample",
    "SampleRest",
    "Sampling",
    "Schedule",
    "Upsample",
]
