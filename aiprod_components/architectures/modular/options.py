"""Define and validate the config options of models that run as diffusers' modular pipelines, such as MiniMax-H3 ("H3")."""

from dataclasses import dataclass, field
from typing import Annotated, ClassVar

from pydantic import Field

from aiprod_components.architectures.hf.options import OFFLOAD_HELP, ComputeOptions
from aiprod_components.errors import ConfigError
from aiprod_components.families.options import CONDITIONING_OFFLOAD, GROUP_OFFLOAD, MemorySaving

# The descriptions of the options below in the config reference.
WORKFLOW_HELP = "Which transformer of MiniMax-H3 is served: fl2va (text, first and last frames; the default) or ref2va (references)."
REFERENCE_TOKENS_HELP = "Max tokens of a request's reference images, videos and audio. They are added to the generated video's tokens."
TEXT_MODEL_HELP = "A folder or ORG/NAME with the text encoder and its tokenizer, for a model whose folder has none, such as JoyAI-Echo."
AUDIO_VAE_HELP = "A single file with the weights of the audio VAE: a local path, or ORG/NAME/FILE on the Hub."
SPARSITY_HELP = "For FastH3: the fraction of the video's keys that attention skips. 0 is dense. Default: the model's published value."
QKV_LAYOUT_HELP = "The order of the rows of qkv_proj in a single file of H3: stacked (ComfyUI's) or interleaved by head (the official one)."
# Describes the value `conditioning` of the option `offload`. OFFLOAD_HELP describes the other values.
CONDITIONING_HELP = "conditioning keeps only the text encoder and the layers that compute H3's AdaLN modulations in RAM."
# The values of `qkv_layout`.
STACKED = "stacked"
INTERLEAVED = "interleaved"
UNSUPPORTED_OPTIONS = ("tiling", "compile", "transformer_2")  # options of `ComputeOptions` that modular pipelines do not have


@dataclass(frozen=True)
class ModularOptions(ComputeOptions):
    """The options of a modular pipeline. `hub_options` lists those whose values may name something on the Hugging Face Hub."""

    hub_options: ClassVar[tuple[str, ...]] = (*ComputeOptions.hub_options, "audio_vae", "text_model")
    choices: ClassVar[dict[str, tuple[str, ...]]] = {
        **ComputeOptions.choices,
        "offload": ("none", GROUP_OFFLOAD, CONDITIONING_OFFLOAD),
        "qkv_layout": (STACKED, INTERLEAVED),
    }

    offload: Annotated[str, Field(description=f"{OFFLOAD_HELP} {CONDITIONING_HELP}")] = "none"
    workflow: Annotated[str | None, Field(description=WORKFLOW_HELP)] = None
    audio_vae: Annotated[str | None, Field(description=AUDIO_VAE_HELP)] = None
    # The default is enough for twelve references of any kind in 16:9, if the generated video has the default length.
    max_reference_tokens: Annotated[int, Field(description=REFERENCE_TOKENS_HELP, ge=1)] = field(default=270_000, kw_only=True)
    text_model: Annotated[str | None, Field(description=TEXT_MODEL_HELP)] = field(default=None, kw_only=True)
    sparsity: Annotated[float | None, Field(description=SPARSITY_HELP)] = field(default=None, kw_only=True)
    qkv_layout: Annotated[str, Field(description=QKV_LAYOUT_HELP)] = field(default=STACKED, kw_only=True)

    def __post_init__(self) -> None:
        super().__post_init__()
        if type(maximum := self.max_reference_tokens) is not int or maximum < 1:
            raise ConfigError(f"max_reference_tokens must be a whole number from 1 on, got {maximum!r}")
        if self.sparsity is not None and not 0 <= self.sparsity < 1:
            raise ConfigError(f"sparsity {self.sparsity!r} is not a fraction of keys to skip; take one from 0 to below 1, such as 0.8")
        if self.qkv_layout != STACKED and self.transformer is None:
            raise ConfigError(f"qkv_layout {self.qkv_layout} is for a single file; name one as transformer, or leave qkv_layout out")

    def of_network(self, name: str) -> object:
        own = super().of_network(name)
        return (own, self.sparsity, self.qkv_layout) if name.startswith("transformer") else own

    @property
    def files(self) -> dict[str, str]:
        return super().files | ({} if self.audio_vae is None else {"audio_vae": self.audio_vae})

    @classmethod
    def names(cls) -> tuple[str, ...]:
        return tuple(name for name in super().names() if name not in UNSUPPORTED_OPTIONS)

    def savings(self) -> list[MemorySaving]:
        return [each for each in super().savings() if each.option not in UNSUPPORTED_OPTIONS]
