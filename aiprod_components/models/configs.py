"""Describe networks without loading them: the sizes in NAME.json and the shapes in the header of NAME.safetensors.

Planning reads these, so nothing here imports torch.
"""

import json
from dataclasses import dataclass, field
from math import gcd, prod
from pathlib import Path
from typing import Any, ClassVar

from pydantic import TypeAdapter, ValidationError

from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.files.presence import is_file
from aiprod_components.models.tensor_file import TensorFile

Stride = tuple[int, int, int]  # in time, height and width


@dataclass(frozen=True)
class BackboneConfig:
    """The sizes of a backbone, which is the network that denoises in AIPROD v2."""

    network: ClassVar[str] = "HybridBackbone"  # the network's class, as a key of `NETWORKS` in `aiprod_v2/builder.py`
    latent_channels: int
    width: int
    heads: int
    attention_blocks: int
    convolution_blocks: int
    text_width: int = 256  # the width of the prompt embeddings
    feed_forward: int = 4  # the feed-forward's inner width, as a multiple of `width`
    skip: float = 0.9  # each block multiplies its input by this factor before it adds its update
    # The shortest and the longest wavelength of the rotary embedding.
    periods: tuple[float, float] = (0.25, 20.0)  # in time, in seconds
    pixel_periods: tuple[float, float] = (32.0, 4096.0)  # in space, in pixels
    patch: int = 1  # a token covers this many neighbouring latents of one row
    passes_latents: bool = False  # whether a skip connection leads from the noisy latents to the output, unless `predicts_clean`
    cross_gate: bool = False  # whether cross-attention's output is multiplied by a learnt gate, which starts at zero
    # Tokens are multiplied by this factor before the first block. All blocks normalize their input, so the effect is
    # that every block's update is divided by this factor.
    input_scale: float = 1.0
    initial_gate: float = 0.0  # the first value of each block's gates; at 0, a block passes its input on until it is trained
    pooled_text: bool = False  # whether the mean of the prompt's embeddings modulates all blocks, as the noise level does
    absolute_positions: bool = False  # whether each token is told where it lies, beside the rotary embedding's distances
    image_layers: bool = False  # whether a stem and a head convolve the latents' image; see `aiprod_v2/image_layers.py`
    predicts_clean: bool = False  # whether the velocity follows from predicted clean latents; see `aiprod_v2/clean_prediction.py`


@dataclass(frozen=True)
class AudioStreamConfig:
    """The sizes of the audio stream: a second backbone, which denoises audio alongside the video's backbone.

    The two backbones exchange information through layers called bridges.

    Audio can be denoised later than the video, so that it can adapt to the video. For that, the audio's ratio of noise
    to signal, sigma / (1 - sigma), is `lag` times the video's ratio.
    """

    network: ClassVar[str] = "SoundStream"  # the class in `aiprod_v2/audio_stream.py`
    sound: BackboneConfig  # the audio's backbone, which has no convolution blocks
    video_width: int  # the width of the video's backbone
    bridge_width: int  # the inner width of the bridges
    lag: float = 1.0

    def lagging(self, sigma: Any) -> Any:
        """Return the audio's noise level for a noise level of the video, or for a tensor of them."""
        return self.lag * sigma / (1 + (self.lag - 1) * sigma)


@dataclass(frozen=True)
class VideoVAEConfig:
    """`widths` and `strides` (time, height, width) are those of the encoder's levels; the decoder mirrors them."""

    network: ClassVar[str] = "VideoVAE"
    widths: tuple[int, ...]
    latent_channels: int
    attention_heads: int
    attention_window: int  # latent frames that the temporal attention sees, including the current one
    strides: tuple[Stride, ...] = ((1, 2, 2), (1, 2, 2), (2, 2, 2), (2, 2, 2))
    residual_blocks: tuple[int, ...] = (1, 1, 1, 1)  # at each level; coarse levels are cheap and see the largest area
    linear_code: bool = False  # whether the networks add to a `LinearCode`
    pixel_filter: bool = False  # whether a `PixelFilter` follows that code
    restorer_width: int = 0  # of the `Restorer` that follows that code; 0 for none
    networks: bool = True  # whether there are an encoder and a decoder beside that code

    @property
    def compression(self) -> tuple[int, int]:
        """How many frames, and how many pixels of a side, one latent position covers."""
        time, height, _ = (prod(strides) for strides in zip(*self.strides, strict=True))
        return time, height


@dataclass(frozen=True)
class UpsamplerConfig:
    """Sizes of a latent upsampler, and its factor: numerator / denominator in space, 2 in time if `temporal`."""

    network: ClassVar[str] = "LatentUpsampler"
    latent_channels: int
    width: int
    blocks: int  # residual blocks before the resizing, and as many after it
    numerator: int = 2
    denominator: int = 1
    temporal: bool = False  # T latent frames become 2T - 1, since the first one stands for a single frame
    linear_map: bool = False  # whether the network adds to a fitted linear map, instead of to repeated latents
    vae: VideoVAEConfig | None = None  # if set, the network adds to latents that this VAE has decoded, enlarged and encoded again

    def size_of(self, frames: int, height: int, width: int) -> tuple[int, int, int]:
        """Return latent frames, height and width of the result. Raises InvalidRequestError when a side would not be whole."""
        multiple = self.denominator // gcd(self.numerator, self.denominator)
        for name, side in (("height", height), ("width", width)):
            if side % multiple:
                raise InvalidRequestError(
                    f"latents of height {height} and width {width} have no whole size at {self.numerator}/{self.denominator}; "
                    f"the latent {name} must be a multiple of {multiple}, got {side}",
                    field=name,
                )
        new_height, new_width = (side * self.numerator // self.denominator for side in (height, width))
        return 2 * frames - 1 if self.temporal else frames, new_height, new_width


@dataclass(frozen=True)
class TextEncoderConfig:
    """A T5 encoder with gated GELU feed-forwards; `tokenizer` is "bytes" or the path of a `transformers` folder.

    `neighbours` is the kernel width of a convolution before the transformer. Bytes need it to form words; subwords do not (0).
    `known_words` is the number of words that have an embedding of their own, `word_width` its size.
    With `late_terms`, the embeddings of video terms are added after the transformer, so they can be trained without running it.
    `published` is the `config.json` of another model of `transformers`, which then takes the T5's place, and needs `late_terms`.
    """

    network: ClassVar[str] = "TextEncoder"
    tokenizer: str
    vocabulary: int
    hidden: int
    layers: int
    heads: int
    head_width: int
    feed_forward: int
    max_tokens: int
    output_width: int = 256
    neighbours: int = 0
    known_words: int = 0
    word_width: int = 64
    late_terms: bool = False
    published: dict[str, Any] | None = field(default=None, hash=False)


@dataclass(frozen=True)
class AudioVAEConfig:
    """The spectrogram (`window` and `hop` in samples), and the sizes of the network that compresses it."""

    network: ClassVar[str] = "AudioVAE"
    sample_rate: int
    window: int
    hop: int
    bands: int
    latent_channels: int
    width: int
    halvings: int  # how often the spectrogram's frame rate is halved

    @property
    def compression(self) -> int:
        """Return the number of spectrogram frames per latent."""
        return 2**self.halvings

    @property
    def latent_rate(self) -> float:
        """Latents per second."""
        return self.sample_rate / self.hop / self.compression


@dataclass(frozen=True)
class VocoderConfig:
    """The spectrogram that is read, as in `AudioVAEConfig`, and the size of the network that sharpens it."""

    network: ClassVar[str] = "Vocoder"
    sample_rate: int
    window: int
    hop: int
    bands: int
    width: int
    blocks: int


@dataclass(frozen=True)
class PreviewConfig:
    """`patch` is the side in preview pixels of a latent position; an even number."""

    network: ClassVar[str] = "LatentPreview"
    latent_channels: int
    patch: int


@dataclass(frozen=True)
class RewardConfig:
    """Sizes of a reward model: the widths of its three levels, the height at which it sees frames, and how many shapes it knows."""

    network: ClassVar[str] = "RewardHead"
    widths: tuple[int, int, int]
    rows: int
    shapes: int


@dataclass(frozen=True)
class RAFTConfig:
    """Sizes of RAFT, by default those of torchvision's `raft_large`.

    The widths of an encoder are those of its first layer, its three levels and its output.
    """

    network: ClassVar[str] = "RAFT"
    feature_widths: tuple[int, int, int, int, int] = (64, 64, 96, 128, 256)
    context_widths: tuple[int, int, int, int, int] = (64, 64, 96, 128, 256)
    bottleneck: bool = False
    context_norm: bool = True  # whether the context encoder has batch norms
    levels: int = 4  # levels of the correlation pyramid
    radius: int = 4  # radius of the lookup window around the current flow, in positions
    correlation_widths: tuple[int, ...] = (256, 192)
    flow_widths: tuple[int, int] = (128, 64)
    motion_width: int = 128
    hidden: int = 128
    kernels: tuple[tuple[int, int], ...] = ((1, 5), (5, 1))  # of the recurrent units, (height, width)
    head_width: int = 256
    mask_width: int = 256  # 0: the flow is enlarged without learned weights

    @property
    def context(self) -> int:
        """The part of the context encoder's output that stays the same in all updates."""
        return self.context_widths[-1] - self.hidden


RAFT_LARGE = RAFTConfig()
RAFT_SMALL = RAFTConfig(
    feature_widths=(32, 32, 64, 96, 128),
    context_widths=(32, 32, 64, 96, 160),
    bottleneck=True,
    context_norm=False,
    radius=3,
    correlation_widths=(96,),
    flow_widths=(64, 32),
    motion_width=82,
    hidden=96,
    kernels=((3, 3),),
    head_width=128,
    mask_width=0,
)


def shapes_in(weights: Path) -> dict[str, tuple[int, ...]]:
    """Read the shape of every tensor from the file's header. Raises CheckpointError when it is missing or truncated."""
    if not is_file(weights):
        raise CheckpointError(f"{weights} does not exist; put it there, or name another folder")
    return TensorFile(weights).shapes


def read_config(config_class: Any, description: Path) -> Any:
    """Read the config in NAME.json. Raises CheckpointError when it is missing or describes another network."""
    network = config_class.network
    try:
        record = json.loads(description.read_text())
        if record["model"] != network:
            raise CheckpointError(f"{description} describes a {record['model']}, not a {network}; name another folder")
        return TypeAdapter(config_class).validate_python(record["config"])
    except FileNotFoundError as error:
        raise CheckpointError(f"{description} does not exist; put it there, or name another folder") from error
    except (json.JSONDecodeError, KeyError, TypeError, ValidationError) as error:
        raise CheckpointError(f"{description} is not a description of a {network}: {error}") from error
