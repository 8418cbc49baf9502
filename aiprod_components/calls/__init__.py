"""Define the calls that a pipeline can put into its plan.

A call is a frozen dataclass that names a stage, holds its inputs, and estimates its cost. A two-stage video takes
`EncodePrompt`, `Denoise`, `Upsample`, `Refine` and `DecodeVideo`, in this order. The modules group the calls:

- `prompts`: rewrite and encode prompts.
- `encoding`: turn images, videos, motion tracks and audio into latents. `Denoise` and `Refine` can hold such latents
  fixed in the video (`Pin`), or see them as a reference (`Guide`). Latents also start the next clip of a long video,
  and serve as training data.
- `denoising`: sample latents, with our samplers (`Denoise`) or with the model's own (`Sample`). Further calls pause for
  a draft, choose the best draft, upsample and refine.
- `decoding`: turn latents into frames, audio and files. `DecodeTiny` is faster than `DecodeVideo`, with less detail.
- `flow`: estimate and draw optical flow.
- `stream`: encode one chunk of a long video for playback.
- `checks`: moderate inputs and results.
- `generic`: run a diffusers pipeline that we have not tuned.
- `remote`: request a video from another server.
"""

from aiprod_components.calls.costs import (
    AUDIO_FILE_BYTES_PER_SECOND,
    AUDIO_LATENT_BYTES,
    AUDIO_TOKEN_COST,
    EMBEDDING_BYTES_PER_TOKEN,
    FLOAT32_BYTES,
    FLOW_BYTES_PER_VALUE,
    FLOW_TOKEN_COST,
    MAX_ENHANCED_BYTES,
    MAX_ENHANCED_TOKENS,
    MAX_INSTRUCTION_BYTES,
    PIXELS_PER_MP4_BYTE,
    SCORING_NOISE_LEVELS,
    TINY_DECODER_TOKEN_COST,
    TYPICAL_PIXELS_PER_TOKEN,
    TYPICAL_SAMPLER_STEPS,
    UPSAMPLER_TOKEN_COST,
    VAE_TOKEN_COST,
    WAVEFORM_BYTES_PER_SECOND,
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
from aiprod_components.calls.sampling import (
    EVALUATIONS_PER_STEP,
    AudioPin,
    Guidance,
    Guide,
    LoraUse,
    Pass,
    Pin,
    Projection,
    Sampling,
    Schedule,
)

__all__ = [
    "AUDIO_FILE_BYTES_PER_SECOND",
    "AUDIO_LATENT_BYTES",
    "AUDIO_TOKEN_COST",
    "EMBEDDING_BYTES_PER_TOKEN",
    "EVALUATIONS_PER_STEP",
    "FLOAT32_BYTES",
    "FLOW_BYTES_PER_VALUE",
    "FLOW_TOKEN_COST",
    "MAX_ENHANCED_BYTES",
    "MAX_ENHANCED_TOKENS",
    "MAX_INSTRUCTION_BYTES",
    "PIXELS_PER_MP4_BYTE",
    "SCORING_NOISE_LEVELS",
    "TINY_DECODER_TOKEN_COST",
    "TYPICAL_PIXELS_PER_TOKEN",
    "TYPICAL_SAMPLER_STEPS",
    "UPSAMPLER_TOKEN_COST",
    "VAE_TOKEN_COST",
    "WAVEFORM_BYTES_PER_SECOND",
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
