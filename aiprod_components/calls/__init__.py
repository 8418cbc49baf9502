"""Define the calls that a pipeline can put into its plan.

A call is a frozen dataclass that names a stage, holds its inputs, and estimates its cost. A two-stage video takes
`EncodePrompt`, `Denoise`, `Upsample`, `Refine` and `DecodeVideo`, in this order. The modules group the calls:

- `prompts`: rewrite and encode prompts.
- `encoding`: turn images, videos, motion tracks and audio into latents. These are pinned in `Denoise` and `Refine`,
  guide them, start the next clip of a long video, or are trained on.
- `denoising`: sample latents with our samplers (`Denoise`) or the model's own (`Sample`), pause for a draft, choose the
  best draft, upsample and refine.
- `decoding`: turn latents into frames, audio and files. `DecodeTiny` is faster than `DecodeVideo`, with less detail.
- `flow`: estimate and draw optical flow.
- `stream`: encode one chunk of a long video for playback.
- `checks`: moderate inputs and results.
- `remote`: request a video from another server.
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
from aiprod_components.calls.decoding import DecodeAudio, DecodeAudioFile, DecodeClip, DecodeTiny, DecodeVideo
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
    "DecodeAudioFile",
    "DecodeClip",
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
