"""Define `Training`, the record that tells `aiprod train` how to train an architecture.

Each trainable architecture creates one such record, in a file such as `architectures/aiprod/training.py`.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor, nn

from aiprod_components.tensors import PromptEmbeds
from aiprod_components.values import VideoShape

LATENTS_KEY = "latents"  # an encoded training clip is a dict of tensors, which has the video latents under this key
NO_EXTRA_INPUTS: Mapping[str, Tensor] = {}  # an empty mapping, as a default argument
ALL_NOISE_LEVELS = (0.0, 1.0)  # the whole range of noise levels


@dataclass(frozen=True)
class Placement:
    """Says where a network's weights are stored during training, and how GPU memory is saved."""

    device: torch.device
    checkpointing: bool = False  # activation checkpointing: blocks are recomputed in the backward pass
    offloaded: bool = False  # the frozen weights stay in RAM
    sharded: bool = False  # weights stay in RAM until FSDP moves them block by block, since they may not fit on one GPU


class TrainedNetwork(Protocol):
    """A denoiser, as the training loop uses it.

    `module` is the whole network. `blocks` are its repeated parts, which have nearly all of its weights.
    """

    module: nn.Module
    blocks: Sequence[nn.Module]

    def predict(
        self,
        noisy: Float[Tensor, "B C T H W"],
        *,
        levels: Float[Tensor, "B 1 T H W"],
        prompts: Sequence[PromptEmbeds],
        video: VideoShape,
        reference: Float[Tensor, "B C T h w"] | None,
        noisy_audio: Float[Tensor, "B L C"] | None = None,
        extra_inputs: Mapping[str, Tensor] = NO_EXTRA_INPUTS,
    ) -> Float[Tensor, "B N C"]:
        """Return the predicted velocity of each token of the latents `noisy`. N is the number of tokens.

        - `levels`: the noise level at each position of `noisy`.
        - `reference`: the clean latents of a reference video, for which nothing is predicted.
        - `noisy_audio`: L noisy audio tokens for each clip. The audio has the highest noise level that `levels` has for
          the clip. In the result, the audio tokens come after the video tokens.
        - `extra_inputs`: the other tensors of the encoded clips, such as image embeddings (see `Codec` below).
        """
        ...


class Codec(Protocol):
    """Converts clips and captions to what a `TrainedNetwork` takes."""

    def encode_clip(self, pixels: UInt8[Tensor, "1 T H W 3"], video: VideoShape) -> dict[str, Tensor]:
        """Return the `LATENTS_KEY` in the family's grid, and by other names whatever else the network needs of the clip."""
        ...

    def encode_prompt(self, text: str) -> PromptEmbeds: ...

    def for_decoder(self, latents: Float[Tensor, "1 C T H W"]) -> Any:
        """Return latents as the stage `vae_decoder` takes them."""
        ...


@dataclass(frozen=True)
class Expert[F]:
    """A denoiser that is trained on its own, at the noise `levels` that it serves. `family` has only this denoiser.

    `noise` tells the two experts of Wan 2.2 A14B apart: high or low.
    """

    family: F
    noise: str | None = None
    levels: tuple[float, float] = ALL_NOISE_LEVELS

    @property
    def label(self) -> str:
        """The name of its folder in a run, which is empty for a model's only denoiser."""
        return "" if self.noise is None else f"{self.noise}_noise"

    def lora_name(self, name: str) -> str:
        return name if self.noise is None else f"{name}_{self.label}"


@dataclass(frozen=True)
class Defaults:
    """The default settings of a run, chosen for a large model. Each clip is seen `repeats_per_clip` times, within a min and
    a max number of steps.
    """

    learning_rate: float = 1e-4
    rank: int = 32
    batch: int = 1
    repeats_per_clip: int = 80
    min_steps: int = 1000
    max_steps: int = 4000
    checkpointing: bool = True
    uses_muon: bool = False
    composition: float = 0.0
    noise_spread: float = 1.0
    sample_steps: int | None = None  # None: as many as requests have by default
    ordinary_prompts: tuple[str, ...] = ()  # that the model follows without a LoRA (empty: scenes of the real world)

    def steps(self, clips: int, *, batch: float) -> int:
        return min(max(int(self.repeats_per_clip * clips / batch), self.min_steps), self.max_steps)


@dataclass(frozen=True)
class AudioTokens[F]:
    """Converts the audio VAE's latents to the tokens that the denoiser sees, and back."""

    of_latents: Callable[[F, Tensor], Tensor]
    to_latents: Callable[[F, Tensor], Tensor]


@dataclass(frozen=True)
class Training[F]:
    """How the denoiser of an architecture is trained. `F` is the class of its families.

    - `layers`: groups of layers, as patterns of their names. The first three are trained by default.
    - `network`: loads the denoiser.
    - `save`: writes a network with these unsharded weights, laid out as in the family's folder.
    - `defaults`: returns the settings for a family, given whether the run teaches a new word.
    - `warning`: returns why a family will not learn the clips that these frames come from, or None.
    - `experts`: the denoisers of a family, which are trained one after the other.
    - `codec`: encodes clips and captions. None: the serving stages do.
    - `shift`: the mean log-odds of the noise levels at which a video is trained.
    - `pins_first_frame`: whether a first frame can be given as tokens without noise.
    - `saved_activations`: the values that a block saves for the backward pass, per token and unit of width.
    - `activations`: for a network whose sums stay in float32, the bytes of a whole pass per token and unit of width,
      given the precision, whether all weights are trained, and checkpointing. Otherwise None.
    - `patch`: the latents that share one token of the network, beyond the family's grid.
    - `offloads`: whether its weights can be stored in float8 and offloaded, by the options `precision` and `offload`.
    - `sound`: converts audio latents; `layers` then has the groups `video`, `sound` and `both`. None: only video is
      trained.
    - `reader`: the layer through which the whole network sees a prompt's embeddings, if there is one.
    - `frozen`: the suffix of the names of layers that are never trained.
    - `untrained`: returns a denoiser with random weights, with which a curriculum begins (None: its sizes are unknown).
    - `file_name`: returns a layer's name in a LoRA file, by which ComfyUI knows it.
    - `names_family`: whether that file is only for the family of this name, or for any whose shapes fit.
    - `check_lora`: raises CheckpointError if other programs would not load a LoRA file.
    - `repository`: the base model on the Hugging Face Hub, whose LoRAs diffusers and ComfyUI load.
    """

    layers: Mapping[str, str]
    network: Callable[[F, Placement], TrainedNetwork]
    save: Callable[[Any, Mapping[str, Tensor], Path], None]
    defaults: Callable[[F, bool], Defaults] = lambda family, teaches_word: Defaults()
    warning: Callable[[F, Iterable[UInt8[np.ndarray, "H W 3"]]], str | None] = lambda family, frames: None
    experts: Callable[[F], Sequence[Expert[F]]] = lambda family: (Expert(family),)
    codec: Callable[[F, torch.device], Codec] | None = None
    shift: Callable[[Any, VideoShape], float] = lambda family, video: family.sampling.shift.at(family.grid.tokens_of(video))
    pins_first_frame: Callable[[F], bool] = lambda family: True
    saved_activations: Callable[[F], int] = lambda family: 34
    activations: Callable[[F, str, bool, bool], float] | None = None
    patch: Callable[[F], int] = lambda family: 1
    offloads: bool = False
    sound: AudioTokens[F] | None = None
    reader: str | None = None
    frozen: str | None = None
    untrained: Callable[[F], nn.Module | None] = lambda family: None
    file_name: Callable[[str], str] = lambda layer: layer
    names_family: bool = True
    check_lora: Callable[[F, Path], None] = lambda family, file: None
    repository: Callable[[F], str | None] = lambda family: None
