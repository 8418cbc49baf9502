"""Define `Family`, the description of a served model: how it maps pixels to latents, its limits, sampling defaults and LoRAs.

Each architecture has a subclass that knows its weights. Planning needs only this description, so torch is not imported
until a stage loads its first network.
"""

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, fields, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Self

from aiprod_components.calls import Denoise, Guidance, Sample, Schedule
from aiprod_components.calls.images import Images
from aiprod_components.calls.partial_guidance import PartialGuidance
from aiprod_components.devices.vae_memory import MemoryBudget
from aiprod_components.diffusion.schedulers import TokenShift
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.architecture import Architecture
from aiprod_components.families.chunks import UNCHAINED as UNCHAINED
from aiprod_components.families.chunks import Chaining as Chaining
from aiprod_components.families.chunks import chained_limits
from aiprod_components.families.components import NetworkDescription
from aiprod_components.families.content import NetworkContent
from aiprod_components.families.division import ParallelConfig
from aiprod_components.families.fingerprint import files_below, files_of_package, fingerprint_of, hash_files
from aiprod_components.families.limits import Limits as Limits
from aiprod_components.families.magnitudes import Magnitudes
from aiprod_components.families.options import FLOAT8_FRACTIONS, Options
from aiprod_components.families.signature import Signature
from aiprod_components.files.file_changes import FileSnapshot
from aiprod_components.files.presence import is_dir, is_file, list_matches
from aiprod_components.hub.repositories import HubName, fetch_model, repository_of
from aiprod_components.lora.description import LORA_STAGES
from aiprod_components.lora.lookup import LoraLookup
from aiprod_components.lora.lookup import listing_loras_once as listing_loras_once
from aiprod_components.media.output.options import Encoding
from aiprod_components.models.flow.raft_published import PublishedRAFT
from aiprod_components.models.text.token_counts import count_tokens
from aiprod_components.models.tiny_decoder_file import TinyLatents
from aiprod_components.plugins import Plugins
from aiprod_components.plugins.entry_points import digest_of_plugin
from aiprod_components.stage_table import RESIDENT_FRACTIONS
from aiprod_components.values import LatentGrid, VideoShape

if TYPE_CHECKING:
    from torch import nn


RANDOM_WEIGHTS = "random"  # the value of `weights` that selects random weights, for measurements only
# The values of a request's `acceleration`. "regular" trades some quality for speed, for example by step skipping.
NO_ACCELERATION = "none"
REGULAR_ACCELERATION = "regular"
ACCELERATIONS = (NO_ACCELERATION, REGULAR_ACCELERATION)
# Glob patterns of the files that the reward model VideoReward needs.
VIDEO_REWARD_FILES = ("model_config.json", "checkpoint-*/model.pth", "prompt_template.py", "base/config.json", "base/tokenizer.json")
REFINING_STAGES = ("upsampler", "refiner")  # stages that only some pipelines use; a family can be served without their weights
FLOW_STAGE = "optical_flow"  # the name of the optical flow stage
# A helper model is an optional extra network, such as a depth estimator. This maps the config key that names one to the
# stage that runs it.
HELPER_MODEL_STAGES = {
    "prompt_enhancer": "prompt_enhancer",
    "depth_estimator": "vae_encoder",
    "pose_estimator": "vae_encoder",
    "reward": "reward",
}
# A placeholder for the noise schedule's shift, for models that use their own scheduler instead of AIPROD's.
# A `TokenShift` is a line through two points (token count, shift). These two points give 1 for every token count.
PLACEHOLDER_SHIFT = TokenShift(few_tokens=1, few_shift=1.0, many_tokens=2, many_shift=1.0)


@dataclass(frozen=True)
class SamplingDefaults:
    """Sampling settings for requests that leave them out."""

    num_inference_steps: int
    guidance: Guidance
    shift: TokenShift = PLACEHOLDER_SHIFT  # how the noise schedule is shifted, depending on the video's token count
    refinement_sigmas: tuple[float, ...] = ()  # the noise levels of stage 2; without any, the decoder enlarges the drafts
    distilled_sigmas: tuple[float, ...] = ()  # the noise levels of stage 1 in the pipeline `distilled`
    audio_guidance: Guidance = Guidance()
    scheduler: str = "shifted_flow"
    draft_shift: float | None = None  # a fixed shift that replaces `shift` in stage 1, if stage 2 refines the result
    negative_prompt: str = ""


@dataclass(frozen=True, kw_only=True)
class Family(LoraLookup):
    """Everything that stages and pipelines need to know about a model."""

    architecture: ClassVar[Architecture[Any]]
    # Whether a prompt's embeddings would change if it were encoded in one batch with the negative prompt.
    encodes_prompts_separately: ClassVar[bool] = False
    antialiases_keyframes: ClassVar[bool] = True  # whether keyframes are downscaled with antialiasing, as in training

    name: str
    title: str
    licence: str
    grid: LatentGrid
    limits: Limits
    sampling: SamplingDefaults
    video: VideoShape  # the default video, and the shape at which the model drafts best
    options: Options
    weights: Path | None = None  # the folder of weights; None: random weights, or none
    chaining: Chaining = UNCHAINED  # how long videos are split into chunks
    attention_blocks: int = 0  # the number of denoiser blocks among which skip guidance (STG) can choose
    frame_rates: tuple[float, ...] = ()  # the frame rates that the model was trained at (empty: any)
    refined: VideoShape | None = None  # the default video of pipelines that refine a draft (None: `video`)
    prompt_enhancer: Path | None = None  # a `transformers` folder with a causal language model; None: prompts are not enhanced
    # A `transformers` folder with a depth model; None: control `depth` needs ready-made depth maps.
    depth_estimator: Path | None = None
    pose_estimator: Path | None = None  # a `transformers` folder with ViTPose, for control `pose`
    flow_estimator: PublishedRAFT | None = None  # None: the network `raft` estimates optical flow
    has_flat_world: bool = False  # whether its videos show flat shapes, whose depth and poses are found without a model
    reward: Path | None = None  # a folder of VideoReward; None: the network `reward` of the weights scores drafts, if they have it
    tiny_decoder: Path | None = None  # a file of TAEHV, for accelerated requests, drafts and previews
    lora_folder: Path | None = None  # NAME.safetensors in PEFT's or diffusers' format
    lora_gpu_bytes: int = 2_000_000_000  # max bytes of LoRAs that each transformer caches on its device
    lora_host_bytes: int = 4_000_000_000  # max bytes of LoRAs that each process caches in RAM
    watermark: str | None = None  # a name that `make_watermark` knows; None: no watermark
    acceleration: str = NO_ACCELERATION  # the default for requests that do not set it
    magnitudes: tuple[Magnitudes, ...] = ()  # the operator's MagCache tables, for step skipping
    plugins: Plugins = field(default_factory=Plugins)
    encoding: Encoding = field(default_factory=Encoding)
    has_one_size: bool = False  # whether it generates only the frame size of `video`
    has_one_rate: bool = False  # whether it generates only the frame rate of `video`
    # Max width and height of its position embeddings, in addition to `limits`.
    largest_size: tuple[int, int] | None = None
    own_shift: float | None = None  # the flow shift in the config of the model's own scheduler, if it samples with that
    is_distilled: bool = False  # whether the denoiser samples in a few predefined steps without a LoRA
    warning: str | None = None  # shown to the operator at startup
    # The folders of networks that are not in `weights`, by network.
    replaced_folders: Mapping[str, Path] = field(default_factory=dict[str, Path])
    # The Hub names of those paths above that come from the Hub. A node downloads their tensors only if its stages use
    # them.
    hub_names: Mapping[Path, HubName] = field(default_factory=dict[Path, HubName])
    vae_budget: MemoryBudget | None = None  # the stage's memory budget for VAE tiles; None: it is measured on the device

    @property
    def unsupported_fields(self) -> Mapping[str, str]:
        """Request fields that this model does not support, each with advice. They are refused, and not described to
        clients.
        """
        return {}

    @property
    def required_fields(self) -> frozenset[str]:
        """Request fields that this model requires, although they are optional in its pipelines."""
        return frozenset()

    @property
    def signature(self) -> Signature | None:
        """The signature of its pipeline, if its request fields come from that (the generic path)."""
        return None

    @property
    def embeds_guidance(self) -> bool:
        """Whether the network takes the guidance scale as an input, and so needs no unconditional pass."""
        return False

    @property
    def takes_true_cfg_scale(self) -> bool:
        """Whether diffusers and other servers call its `guidance_scale` by that name."""
        return False

    @property
    def hub_name(self) -> str | None:
        """ORG/NAME of weights from the hub, or None."""
        return None if self.weights is None else repository_of(self.weights)

    @property
    def always_encodes(self) -> bool:
        """Whether sampling needs the VAE encoder's result even without an input image."""
        return False

    @property
    def max_references(self) -> Mapping[str, int]:
        """The max length of each list of references that the model takes, by field."""
        return {"reference_images": 5}

    @property
    def crops_references(self) -> bool:
        """Whether reference images are cropped to the video's frame, instead of being shown whole."""
        return False

    def check_images(self, images: Images) -> None:
        """Raise InvalidRequestError for input media that the model cannot read."""

    def warn_of_images(self, images: Images) -> list[str]:
        """Return warnings for references that the model can read, but was not trained on."""
        return []

    @property
    def prompt_form(self) -> str | None:
        """The name of the sectioned format that its prompts should have (see `prompt_sections.py`). None: plain
        sentences.
        """
        return None

    def image_tokens(self, images: Images) -> int:
        """Estimate the latent tokens of the input media, if the model encodes each separately. Otherwise return 0."""
        return 0

    def seen_tokens(self, images: Images) -> int:
        """Estimate the tokens that the input media add in the text encoder."""
        return 0

    def published_settings(self, pixels: float) -> Mapping[str, Any]:
        """Return request defaults in addition to those of `sampling`, for frames of this size."""
        return {}

    @property
    def trained_settings(self) -> Mapping[str, float]:
        """The fields of a request that give a distilled model's schedule, where it has no fixed noise levels."""
        return {}

    def pull(self) -> None:
        """Fetch all weights that stages would fetch when they start. Raises CheckpointError."""
        for stage in self.architecture.stages:
            self.pull_helpers(stage)
        if self.tiny_decoder is not None:
            self.fetch_tiny_decoder()

    @property
    def tiny_decoder_format(self) -> TinyLatents | None:
        """The kind of latents that a tiny decoder would read. None: the family cannot use one."""
        return None

    def fetch_tiny_decoder(self) -> Path:
        """Return the file of the tiny decoder, which is fetched if it is on the hub. Raises CheckpointError."""
        assert self.tiny_decoder is not None, "only families with one ask for it"
        return self.tiny_decoder if (name := self.hub_names.get(self.tiny_decoder)) is None else name.fetch([""])

    def pull_helpers(self, stage: str) -> None:
        """Fetch the helper models and the LoRAs that a stage computes with. Raises CheckpointError."""
        for arg, user in HELPER_MODEL_STAGES.items():
            if user == stage and (name := self.hub_names.get(getattr(self, arg))):
                fetch_model(name)
        if stage == FLOW_STAGE and self.flow_estimator is not None:
            self.flow_estimator.fetch()
        may_use_hub_loras = self.hub_names and stage.startswith(LORA_STAGES)
        for file in self.lora_files.values() if may_use_hub_loras else ():
            if name := self.hub_names.get(file):
                name.fetch([""])

    def hub_of(self, network: str) -> HubName | None:
        """Return the name of the folder on the hub from which a network is fetched when it is loaded, or None."""
        return self.hub_names.get(self.replaced_folders[network]) if network in self.replaced_folders else None

    def count_weights(self, name: str) -> int:
        """Count a network's parameters from the headers of its files."""
        return sum(map(math.prod, self.describe(name, self.folder_of(name)).shapes.values()))

    def content_of(self, name: str) -> NetworkContent:
        """Return what a network is made of, without fetching or reading its weights."""
        if (folder := self.folder_of(name)) is None:
            return NetworkContent((RANDOM_WEIGHTS, self.name))
        return NetworkContent(self.describe(name, folder).config, (self.file_of(name, folder),))

    def quantized_bytes(self, name: str) -> int | None:
        """Return the size of a network that stays quantized in memory, or None."""
        return None

    @property
    def makes_audio(self) -> bool:
        return self.grid.audio_rate > 0

    def without_audio(self) -> "Family":
        """Return the family without audio, for weights or pools that lack the audio stages."""
        return replace(self, grid=replace(self.grid, audio_rate=0.0))

    @cached_property
    def has_reward(self) -> bool:
        """Whether a reward model scores drafts. Without one, the denoiser does."""
        return self.reward is not None or self.has("reward")

    def without_reward(self) -> "Family":
        """Return the family as it is planned for pools that have no stage `reward`."""
        return replace(self, reward=None)

    def chained_by_frames(self, *, overlap: int) -> Self:
        """Return the family with long videos, if it can begin with a first frame alone. Its max length becomes that of a chunk."""
        if "image" in self.unsupported_fields or "last_frame" in self.required_fields or self.limits.max_frames == 1:
            return self
        limits = chained_limits(self.limits, self.grid, frame_rate=self.video.frame_rate)
        return replace(self, limits=limits, chaining=Chaining(window=self.limits.max_frames, overlap=overlap))

    @property
    def max_chunk_frames(self) -> int:
        """The max number of frames that the model samples at once."""
        return min(self.limits.max_frames, self.chaining.window)

    def recast[F: Family](self, kind: type[F], **changes: Any) -> F:
        """Return the family as an instance of a subclass, with these fields changed."""
        return kind(**{each.name: getattr(self, each.name) for each in fields(self)} | changes)

    @property
    def float8_fractions(self) -> Mapping[str, float]:
        """Each stage's size in float8, as a fraction of its size in bfloat16. Stages that do not shrink are left out."""
        return FLOAT8_FRACTIONS

    @property
    def offload_fractions(self) -> Mapping[str, float]:
        """The fraction of each stage's weights that is on the GPU at a time with `offload: group`."""
        return RESIDENT_FRACTIONS

    @cached_property
    def precomputed_fraction(self) -> float:
        """The fraction of the denoiser's weights that `offload: conditioning` leaves in RAM."""
        return 0.0

    @property
    def can_precompute(self) -> bool:
        """Whether it has `offload: conditioning`, and offloads nothing yet."""
        return self.precomputed_fraction > 0 and getattr(self.options, "offload", None) == "none"

    def replicas_error(self, stage: str) -> str | None:
        """Return why a stage cannot have several replicas, or None."""
        return None

    def high_steps(self, schedule: Schedule, *, steps: int) -> int | None:
        """Estimate how many steps the first of two transformers takes, where each is a stage of its own (None: they are not)."""
        return None

    def step_passes(self, call: Sample, partial: PartialGuidance) -> tuple[int, ...]:
        """Estimate the passes through the network in each step of a call, if it had this guidance."""
        return (call.passes,) * call.num_inference_steps

    def first_transformer_steps(self, call: Sample) -> int:
        """Estimate how many steps of a call's whole schedule the first of two transformers takes, or the only one."""
        return call.num_inference_steps

    @property
    def can_skip_passes(self) -> bool:
        """Whether its denoiser follows a call's `Skips`."""
        return True

    @property
    def batches_guidance(self) -> bool:
        """Whether both guidance passes run as one batch, so that neither can be skipped alone."""
        return False

    def shipped_magnitudes(self, call: Denoise | Sample) -> tuple[Magnitudes, ...]:
        """Return the tables of magnitudes that come with the model or this package, for a call."""
        return ()

    def sharing_error(self, stage: str) -> str | None:
        """Return why several processes cannot share a stage's work, or None."""
        if stage in self.architecture.stages and self.architecture.stages[stage].can_shard:
            return None
        return f"stage {stage} of {self.name} works in one process; leave placement_group_bundles out"

    @property
    def parallelism(self) -> ParallelConfig:
        """How the ranks of a sampling stage divide a step."""
        return ParallelConfig()

    @property
    def unshared_error(self) -> str | None:
        """The error in its options if no denoiser has several ranks, or None."""
        return None

    def language_model(self) -> Path:
        """Return the folder of the prompt enhancer. Raises InvalidRequestError when the family has none."""
        if self.prompt_enhancer is None:
            raise InvalidRequestError(
                f"enhance_prompt needs a language model, and {self.name} is served without one; leave it out, or name the folder of one "
                "as prompt_enhancer in the family's args, or have one fetched: aiprod serve MODEL --arg prompt_enhancer=default",
                field="enhance_prompt",
            )
        return self.prompt_enhancer

    def describe_watermark(self) -> str | None:
        """Hash its watermark's name and key, and the code of an operator's own. None: it has no watermark."""
        if self.watermark is None:
            return None
        from aiprod_components.watermarks import WATERMARKS, read_key

        package = "" if self.watermark in WATERMARKS else self.watermark.partition(":")[0].partition(".")[0]
        key = None if self.watermark == "visible" else read_key()
        return fingerprint_of({"name": self.watermark, "key": key}, files_of_package(package))

    def hash_helpers(self) -> dict[str, str]:
        """Hash the plugins, and the files of the helper models. One on the hub counts by its commit, whatever this node has of it."""
        named = {
            arg: str(self.hub_names[folder])
            for arg in (*HELPER_MODEL_STAGES, "tiny_decoder")
            if (folder := getattr(self, arg)) in self.hub_names
        }
        named |= {} if self.flow_estimator is None else {"flow_estimator": self.flow_estimator.name}
        for use in self.plugins:
            named[f"plugin {use.name}"] = f"{digest_of_plugin(use.name)} {use.options_without_paths}"
        return named | hash_files(self._helper_files())

    def _helper_files(self) -> list[tuple[str, Path]]:
        folders: dict[str, Path | None] = {arg: getattr(self, arg) for arg in HELPER_MODEL_STAGES}
        files = [file for arg, folder in folders.items() if folder not in self.hub_names for file in files_below(arg, folder, "")]
        for option, path in (each for use in self.plugins for each in use.paths.items()):
            files += files_below(option, path, "") if is_dir(path) else [(option, path)]
        return files if self.tiny_decoder is None or self.tiny_decoder in self.hub_names else [*files, ("tiny_decoder", self.tiny_decoder)]

    def hashed_files(self) -> list[Path]:
        """Return the user's files that the fingerprint covers."""
        return [file for _, file in self._helper_files()]

    @cached_property
    def seen_files(self) -> FileSnapshot:
        """The state of the `hashed_files` at the first access of this property."""
        return FileSnapshot(self.hashed_files())

    def depth_model(self) -> Path:
        """Return the folder of the depth estimation model. Raises InvalidRequestError when the family has none."""
        if self.depth_estimator is None:
            raise InvalidRequestError(
                f"control depth needs a model that finds it, and {self.name} is served without one; send depth maps as "
                "reference_video, with reference_shows=control, or name the folder of one as depth_estimator in the family's args",
                field="control",
            )
        return self.depth_estimator

    @property
    def lora_files(self) -> dict[str, Path]:
        """The files of all LoRAs by name, as they are now. One in `lora_folder` replaces one of the same name beside the weights."""
        if "loras" in self.unsupported_fields:
            return {}
        folders = [] if self.weights is None else [self.weights / "loras"]
        if self.lora_folder is not None:
            folders.append(self.lora_folder)
        found = dict[str, Path]()
        for folder in folders:
            files = sorted(list_matches(folder, "*.safetensors"), key=str)
            is_from_hub = folder in self.hub_names  # the Hub's cache may hold other files than those that were asked for
            found |= {file.stem: file for file in files if not is_from_hub or file in self.hub_names}
        if (run := self.lora_run) is not None and any(half in found for half in run.halves):  # a step's folder may have one of a pair
            found = {half: file for half in run.halves if is_file(file := run.folder / f"{half}.safetensors")} | found
        return found

    @property
    def has_two_transformers(self) -> bool:
        """Whether one transformer denoises high noise, and another low noise."""
        return False

    @property
    def can_split(self) -> bool:
        """Whether it takes the option `split`, which makes a stage of each of two transformers."""
        return False

    @cached_property
    def fingerprint(self) -> str:
        """Hash everything that results depend on (`fingerprint.py`)."""
        raise NotImplementedError

    def folder_of(self, name: str) -> Path | None:
        """Return the folder that holds the network `name` (None: random weights)."""
        return self.replaced_folders.get(name, self.weights)

    def file_of(self, name: str, folder: Path) -> Path:
        """Return the file that exists in a folder when it holds the network `name`."""
        return folder / f"{name}.safetensors"

    def networks_of(self, stage: str) -> tuple[str, ...]:
        """Return the networks that a stage loads from the family's folder, the required one first."""
        if stage == FLOW_STAGE and self.flow_estimator is not None:
            return ()
        return self.architecture.stages[stage].networks if stage in self.architecture.stages else ()

    def has(self, name: str) -> bool:
        """Return whether there are weights for the network `name`."""
        return False

    def describe(self, name: str, folder: Path | None) -> NetworkDescription:
        """Read the config and shapes of the network `name` in a folder. Raises CheckpointError when it is missing or damaged."""
        raise NotImplementedError

    def load(self, name: str) -> "nn.Module":
        """Load the network `name` for inference. Raises CheckpointError naming the file and the fix."""
        raise NotImplementedError

    @cached_property
    def text_window(self) -> tuple[str, int] | None:
        """The tokenizer ("bytes" or a folder), and how many tokens of a prompt are read.

        None: the text encoder cannot be read, or a program that is not ours reads the prompt, and cuts it in its own way.
        """
        return None

    @property
    def template_tokens(self) -> int:
        """The max number of template tokens that the model's pipeline puts before a prompt. They count against
        `text_window`.
        """
        return 0

    def truncation(self, text: str) -> str | None:
        """Return a warning if the prompt is too long and would be truncated, or None."""
        # A text has at most one token per byte, plus two special tokens, so a short one need not be tokenized.
        if self.text_window is None or len(text.encode()) + 2 <= self.text_window[1] - self.template_tokens:
            return None
        tokenizer = self.text_window[0]
        maximum = self.text_window[1] - self.template_tokens
        tokens = count_tokens(text.strip(), tokenizer)
        return f"{self.name} reads {maximum} tokens of a prompt, and this has {tokens}" if tokens > maximum else None

    @cached_property
    def missing_weights(self) -> Mapping[str, str]:
        """What `REFINING_STAGES` stages lack, and the way to get it. Stages that lack nothing are left out."""
        required = {stage: self.networks_of(stage)[0] for stage in REFINING_STAGES if stage in self.architecture.stages}
        return {
            stage: f"weights of {network}, which {self.name} lacks; train them, or name a folder that has them"
            for stage, network in required.items()
            if not self.has(network)
        }

    def missing_for(self, stages: Iterable[str]) -> str:
        """Describe the weights that these stages lack and how to get them. Returns an empty string if none are missing."""
        return ", and ".join(self.missing_weights[stage] for stage in stages if stage in self.missing_weights)
