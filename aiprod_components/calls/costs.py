"""What the calls' estimates of their work are made of: the weights of networks, and the sizes of results."""

from aiprod_components.plan import Work
from aiprod_components.values import LatentGrid, VideoShape

FLOAT = 4  # bytes of a number in the latents that travel
EMBED_BYTES = 256 * FLOAT  # of one token of a prompt
PIXELS_PER_BYTE = 50  # in an mp4, roughly
# Measured with the miniature on a CPU core: a token takes 0.17 ms through the denoiser, 0.7 through the VAE, 0.03 through the upsampler.
VAE_WEIGHT, UPSAMPLER_WEIGHT = 4.0, 0.2
TINY_DECODER_WEIGHT = 0.1  # computed for an H100 and Wan 2.2 5B
AUDIO_WEIGHT = 4.0
FLOW_WEIGHT = 6.0
FLOW_BYTES = 2  # of a number in the optical flow that travels
# Of models on other servers, which do not say what a video costs: as those that are served here mostly have it.
USUAL_STEPS, USUAL_TOKEN_PIXELS = 40, 4 * 16 * 16
AUDIO_LATENT_BYTES = 128 * FLOAT
AUDIO_BYTES = 2 * 48_000 * FLOAT  # per second, at most
JUDGING_LEVELS = (0.7, 0.8)  # of the noise on a draft that is judged, each of which takes a pass
AUDIO_FILE_BYTES = {"m4a": 24_000, "wav": 2 * 48_000 * 2}  # per second of an encoded file
# Upper limits for an enhanced prompt, whose length is not known when it is planned, and for the instruction before it.
ENHANCED_BYTES, ENHANCED_TOKENS, INSTRUCTION_BYTES = 4000, 512, 2500


def latent_work(grid: LatentGrid, video: VideoShape, *, network_calls: int = 1) -> Work:
    """Estimate the cost of passing a video's tokens through a network whose result is its latents."""
    tokens = grid.tokens_of(video)
    return Work(network_calls, tokens, tokens * grid.channels * FLOAT)
