"""Define the constants from which calls estimate their cost: compute per token, and the size of results.

A `*_TOKEN_COST` is a network's time per token, divided by the denoiser's time per token in one forward pass.
For example, 4.0 means that the network takes four times as long as the denoiser for the same tokens.
"""

from aiprod_components.plan import Work
from aiprod_components.values import LatentGrid, VideoShape

FLOAT32_BYTES = 4  # bytes per value of the tensors that stages exchange (float32)
EMBEDDING_BYTES_PER_TOKEN = 256 * FLOAT32_BYTES  # bytes per token of a prompt embedding
PIXELS_PER_MP4_BYTE = 50  # typical compression of an mp4

# Measured with the miniature model on one CPU core: a token takes 0.17 ms in the denoiser, 0.7 ms in the VAE,
# and 0.03 ms in the upsampler.
VAE_TOKEN_COST = 4.0
UPSAMPLER_TOKEN_COST = 0.2

TINY_DECODER_TOKEN_COST = 0.1  # a small, fast substitute for the VAE decoder; calculated for Wan 2.2 5B on an H100
AUDIO_TOKEN_COST = 4.0  # for encoding or decoding audio
FLOW_TOKEN_COST = 6.0  # for the stage `optical_flow`
FLOW_BYTES_PER_VALUE = 2  # bytes per value of the optical flow that stages exchange

# A model on a remote server does not report its cost. So the estimates assume the number of sampler steps and the
# size of a token that most local models have.
TYPICAL_SAMPLER_STEPS = 40
TYPICAL_PIXELS_PER_TOKEN = 4 * 16 * 16  # frames x height x width

AUDIO_LATENT_BYTES = 128 * FLOAT32_BYTES  # bytes per audio latent
WAVEFORM_BYTES_PER_SECOND = 2 * 48_000 * FLOAT32_BYTES  # max bytes per second of a waveform: stereo at 48 kHz

# To choose the best of several drafts, each draft is scored with one forward pass at each of these noise levels.
SCORING_NOISE_LEVELS = (0.7, 0.8)

AUDIO_FILE_BYTES_PER_SECOND = {"m4a": 24_000, "wav": 2 * 48_000 * 2}  # by file format; wav is 2 channels x 48 kHz x 2 bytes

# The prompt enhancer is a language model that rewrites the prompt. The length of its result is unknown when the
# request is planned, so the estimates use these upper limits.
MAX_ENHANCED_BYTES = 4000
MAX_ENHANCED_TOKENS = 512
MAX_INSTRUCTION_BYTES = 2500  # the instruction that the prompt enhancer reads before the prompt


def latent_work(grid: LatentGrid, video: VideoShape, *, network_calls: int = 1) -> Work:
    """Estimate the cost of a call that passes a video's tokens through a network and returns the video's latents."""
    tokens = grid.tokens_of(video)
    output_bytes = tokens * grid.channels * FLOAT32_BYTES
    return Work(network_calls, tokens, output_bytes)
