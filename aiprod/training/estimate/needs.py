"""Estimate the time, RAM and disk space of a pretraining run, in total and for each part.

A new model is trained in parts. A part is one network, such as the VAE, or one phase of a
network's training. `pretrain/parts.py` lists the parts. A span is a piece of a clip that serves as one training example.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from math import ceil, inf, prod
from statistics import fmean
from typing import Self

from aiprod.capacity.timing.speeds import COPY_BYTES_PER_SECOND
from aiprod.training.engine.checkpoints import MAX_CHECKPOINTS
from aiprod.training.estimate.host import HostCosts, host_costs
from aiprod.training.estimate.networks import CAPTION_TOKENS, FLOAT32_BYTES, vae_layers
from aiprod.training.estimate.steps import StepNeeds, forward_flops, latent_grid_of, step_needs
from aiprod.training.objectives.backbones import GRID
from aiprod.training.objectives.flow import HELD_OUT_LEVELS
from aiprod.training.objectives.vae import STATISTICS_STRIDE
from aiprod.training.pretrain.encoded import KEYFRAMES, MEASURED_LATENT_FRAMES
from aiprod.training.pretrain.footage import Footage
from aiprod.training.pretrain.part_objectives import FULL_RESOLUTION_TOKEN_FACTOR, MAX_PREFETCHED_BATCHES
from aiprod.training.pretrain.part_recipes import MAX_FITTED_CROPS, MAX_STATISTICS_CROPS, TEACHER_STEPS_PER_STEP
from aiprod.training.pretrain.parts import CAMERA_PARTS, OPTIONAL_CONTROLS, PHASES
from aiprod.training.pretrain.pixels import CROPS_PER_SPAN, FITTED_CROPS_PER_SPAN, FRAME_CACHE_BYTES, HELD_OUT_SPANS, max_cached_spans
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod_components.models.aiprod_v2.specified import TEXT_ENCODER

# The values in this group are assumptions, not measurements.
LAYER_SECONDS = 80e-6  # CPU time to launch the kernels of one layer; no GPU can run a layer faster than this
HOST_UPDATE_SECONDS = 3e-9  # CPU time for the optimizer and EMA update of one parameter that is offloaded to RAM
DISK_SPEED = 300e6  # bytes per second
INTERCONNECT_SPEED = 100e9  # bytes per second between the GPUs of one machine (NVLink)
CAPTION_SECONDS = 0.015  # to encode one caption with T5 and write it to the cache
PROCESS_BYTES = 3e9  # RAM for Python, torch and the clips of one step
TEXT_ENCODER_BYTES = 1.1e9  # RAM for the text encoder, mT5 base in float32

# CPU seconds that `aiprod data split` takes to cut one second of 1080p video into clips. Measured on a 2 GHz Xeon:
# benchmarks/results/splitting.json.
SPLITTING_SECONDS = 1.8

# Groups of parts, by the data that they train on.
CONTROLS = ("canny", "flow", *OPTIONAL_CONTROLS)  # the LoRAs that make a video follow a control video, such as edges
PARTS_WITH_OWN_LATENTS = (*CONTROLS, *CAMERA_PARTS)  # parts that encode their own version of the clips, such as edges
# Parts that train on the cached latents of whole spans. PHASES are the denoiser's phases. The part "sound" learns to
# generate audio, and "listening" learns to follow given audio.
PARTS_ON_LATENTS = (*PHASES, "refiner", "distilled", *PARTS_WITH_OWN_LATENTS, "sound", "listening")
PARTS_ON_CROPS = ("vae", "upsampler", "preview", "tiny_decoder")  # parts that train on small crops of decoded frames
FLOAT16_BYTES = 2  # bytes per cached value (float16)


def resized(recipe: ModelRecipe, **sizes: int) -> ModelRecipe:
    """Return a copy of the recipe with other values in `size`, such as `num_frames`."""
    return recipe.model_copy(update={"size": recipe.size.model_copy(update=sizes)})


@dataclass(frozen=True)
class DataAmount:
    """Describes the amount of training data."""

    spans: float
    num_frames: int  # mean frames per span
    seconds: float  # total duration
    audio_spans: float  # spans that have audio
    captions: float  # distinct captions

    @classmethod
    def of(cls, recipe: ModelRecipe, footage: Footage | None) -> Self:
        """Return the amount of data in `footage`, the user's clips. If `recipe.hours` is set, assume that many hours of video instead."""
        if recipe.hours is not None:
            spans = 3600 * recipe.hours / recipe.video.seconds
            # `recipe.sound` is a bool: either all spans have audio, or none.
            return cls(spans, recipe.size.num_frames, 3600 * recipe.hours, audio_spans=spans * recipe.sound, captions=spans)
        assert footage is not None
        trained = footage.trained
        # The mean length, rounded to a frame count that the VAE accepts.
        frames = 1 + GRID.time * round(fmean(span.video.num_frames - 1 for span in trained) / GRID.time)
        captions = {caption for span in trained for caption in span.captions}
        return cls(len(trained), frames, footage.seconds, sum(span.has_audio for span in trained), len(captions))


@dataclass(frozen=True)
class Time:
    """Holds the duration of some work: wall-clock `seconds`, seconds in which the device is `busy`, and `host` CPU seconds."""

    seconds: float = 0.0
    busy: float = 0.0
    host: float = 0.0

    def __add__(self, other: "Time") -> "Time":
        return Time(self.seconds + other.seconds, self.busy + other.busy, self.host + other.host)

    def __rmul__(self, times: float) -> "Time":
        return Time(times * self.seconds, times * self.busy, times * self.host)


@dataclass(frozen=True)
class RunNeeds:
    """Estimates what a run needs on a device that reaches `speed` FLOP/s (nan: unknown).

    `steps` has each part's step with the longest clips, which decides its memory. `mean_steps` has its step with clips of mean
    length, which decides its time. Each of the `workers` has one device, and they share the recipe's threads. `is_timed` says
    that `host` was measured on the run's own clips.
    """

    recipe: ModelRecipe
    amount: DataAmount
    speed: float
    steps: Mapping[str, StepNeeds]
    mean_steps: Mapping[str, StepNeeds]
    host: HostCosts
    is_timed: bool
    workers: int
    is_on_cpu: bool

    @classmethod
    def of(cls, recipe: ModelRecipe, footage: Footage | None, *, speed: float, workers: int = 1, is_on_cpu: bool = False) -> Self:
        amount = DataAmount.of(recipe, footage)
        steps = {part: step_needs(recipe, part, workers=workers) for part in recipe.trained_parts}
        mean = resized(recipe, num_frames=amount.num_frames)
        mean_steps = steps | {part: step_needs(mean, part) for part in steps if part in PARTS_ON_LATENTS}
        return cls(recipe, amount, speed, steps, mean_steps, host_costs(recipe, footage), footage is not None, workers, is_on_cpu)

    @cached_property
    def epochs(self) -> float:
        """The number of epochs: how often the denoiser's five phases see each clip, on average."""
        return sum(self.recipe.parts[phase].steps * self.steps[phase].clips for phase in PHASES) / self.amount.spans

    @cached_property
    def seconds(self) -> float:
        return self.left_seconds(self.recipe.trained_parts)

    def seconds_of(self, part: str) -> float:
        return self.time_of(part).seconds

    def time_of(self, part: str) -> Time:
        """Return the time of a part's steps and checkpoints, and of what it alone prepares."""
        step = self._step(part)
        checkpoints = min(1, step.seconds / self.recipe.save_every_seconds) * self._checkpoint(part)
        return self.recipe.parts[part].steps * (step + checkpoints) + self._preparing(part)

    def checkpoint_seconds(self, part: str) -> float:
        """Return how long a part takes to write a checkpoint, and to measure its loss on held-out clips."""
        return self._checkpoint(part).seconds

    @property
    def encoding_seconds(self) -> float:
        return self.encoding.seconds

    @cached_property
    def encoding(self) -> Time:
        """The time in which all spans and captions are read and encoded, some spans at both sizes."""
        half = self._seen * self._encoding(is_half=True, view=self.host.halving)
        full = self._subset("refiner", self.recipe.preset.full_spans) * self._encoding(is_half=False, view=0.0)
        return half + full + Time(self.amount.captions * self._seen / self.amount.spans * CAPTION_SECONDS / self.workers)

    @property
    def checking(self) -> Time:
        """The time that the first start takes to decode each clip and its audio."""
        amount = self.amount
        return self._overlapped(0.0, ahead=amount.num_frames * (amount.spans * self.host.checking + amount.audio_spans * self.host.sound))

    @property
    def splitting_seconds(self) -> float:
        return self.amount.seconds * SPLITTING_SECONDS / self.recipe.threads

    @property
    def clip_bytes(self) -> float:
        return self.amount.spans * self.amount.num_frames * self.host.clip_bytes

    @cached_property
    def ram_bytes(self) -> float:
        """The peak RAM in bytes, when training on a GPU. A network is in RAM twice while it is loaded or saved."""
        loading = 2 * FLOAT32_BYTES * self.steps["simple"].trained + TEXT_ENCODER_BYTES
        frames = min(1.5 * FRAME_CACHE_BYTES, 3 * self._mean.video.pixels * self.amount.spans)  # cached frames, and those being decoded
        rows = max(self.recipe.parts["simple"].micro_batch, FULL_RESOLUTION_TOKEN_FACTOR * self.recipe.parts["refiner"].micro_batch)
        prefetched = 3 * (MAX_PREFETCHED_BATCHES + 1) * rows * self._latent_bytes  # as read, stacked, and their noise
        return self.workers * (PROCESS_BYTES + frames + prefetched + max(loading, *(step.on_host for step in self.steps.values())))

    @cached_property
    def disk(self) -> Mapping[str, float]:
        """The bytes of each kind of file in the folders of the run and the model."""
        recipe = self._mean
        size = self.recipe.preset
        amount = self.amount
        frames, height, width = latent_grid_of(recipe, is_half=True)
        frame = FLOAT16_BYTES * size.vae.latent_channels * height * width
        with_stills = amount.spans + 4 * self._subset("refiner", size.full_spans)
        controls = sum(self._subset(part, size.spans_of(part)) for part in PARTS_WITH_OWN_LATENTS if part in recipe.parts)
        lessons = self._trajectories * len(size.model.distilled_sigmas)
        audio = amount.audio_spans * recipe.video.seconds * size.audio_vae.sample_rate * 2 * FLOAT16_BYTES
        denoiser = FLOAT32_BYTES * self.steps["simple"].trained
        return {
            "latents": frame * (with_stills * (frames + KEYFRAMES) + (controls + lessons) * frames),
            "captions and audio": amount.captions * CAPTION_TOKENS * TEXT_ENCODER.hidden * FLOAT32_BYTES + audio,
            "checkpoints": MAX_CHECKPOINTS * max(step.checkpoint for step in self.steps.values()),
            # Each part stores its own weights, and the model's folder has a copy of the final ones.
            "weights": FLOAT32_BYTES * sum(step.trained for step in self.steps.values()) + 1.5 * denoiser + 3 * TEXT_ENCODER_BYTES,
        }

    def left_seconds(self, parts: Sequence[str]) -> float:
        return self.time_left(parts).seconds

    def time_left(self, parts: Sequence[str]) -> Time:
        """Return the time of these parts. Clips are checked for the VAE, and encoded for the first phase."""
        first = {"vae": self.checking, "simple": self.encoding}
        return sum((self.time_of(part) + first.get(part, Time()) for part in parts), Time())

    @cached_property
    def _mean(self) -> ModelRecipe:
        """The recipe for clips of the mean length."""
        return resized(self.recipe, num_frames=self.amount.num_frames)

    @cached_property
    def _pass_seconds(self) -> Mapping[bool, float]:
        """The time of the denoiser's forward pass over a clip, at half resolution (True) and at full resolution (False)."""
        return {is_half: forward_flops(self._mean, is_half=is_half) / self.speed for is_half in (False, True)}

    @property
    def _trajectories(self) -> int:
        distilled = self.recipe.parts["distilled"]
        return min(self.recipe.preset.trajectories, distilled.steps * distilled.batch)

    def _subset(self, part: str, limit: float) -> float:
        settings = self.recipe.parts[part]
        return min(limit, settings.steps * settings.batch, self.amount.spans)

    @property
    def _seen(self) -> float:
        """The spans that the phases encode."""
        return min(self.amount.spans, sum(self.recipe.parts[phase].steps * self.recipe.parts[phase].batch for phase in PHASES))

    @cached_property
    def _latent_bytes(self) -> int:
        """The bytes of a span's latents in a batch, at half resolution."""
        return FLOAT32_BYTES * self.recipe.preset.vae.latent_channels * prod(latent_grid_of(self._mean, is_half=True))

    def _overlapped(self, busy: float, *, ahead: float, threads: float = inf) -> Time:
        """Return the time of work in which each device is `busy`, while up to `threads` threads per worker prefetch data."""
        fetching = ahead / min(self.recipe.threads, threads * self.workers)
        if self.is_on_cpu:  # the workers share the cores with the prefetching
            return Time(busy * self.workers + fetching, busy, ahead)
        return Time(max(busy, fetching), busy, ahead)

    def _checkpoint(self, part: str) -> Time:
        passes = HELD_OUT_SPANS * len(HELD_OUT_LEVELS) if part in PARTS_ON_LATENTS else 0
        measuring = passes * self._pass_seconds[part != "refiner"]
        return Time(self.steps[part].checkpoint / DISK_SPEED + measuring, measuring / self.workers)

    def _step(self, part: str) -> Time:
        step = self.mean_steps[part]
        settings = self.recipe.parts[part]
        batches = settings.batch // settings.micro_batch
        workers = 1 if part == "preview" else self.workers
        fraction = ceil(batches / workers) / batches  # the slowest worker's fraction of the batches
        busy = fraction * max(step.flops / self.speed, step.layers * LAYER_SECONDS)
        unused = busy * (1 - 1 / fraction / self.workers)  # mean idle time of the workers that have fewer batches
        waiting = Time(
            fraction * step.copied / COPY_BYTES_PER_SECOND + step.trained * HOST_UPDATE_SECONDS * self.recipe.offloaded, busy=-unused
        )
        waiting += Time(2 * (1 - 1 / workers) * FLOAT32_BYTES * step.trained / INTERCONNECT_SPEED)
        if part in PARTS_ON_CROPS:  # each worker decodes the same spans
            decoded = self._decoded(settings.steps * settings.batch, FITTED_CROPS_PER_SPAN if part == "preview" else CROPS_PER_SPAN)
            return self._decoding(workers * decoded / settings.steps, busy=busy) + waiting
        read = self._latents_read(part)
        uploading = Time(fraction * 2 * read * self._latent_bytes / COPY_BYTES_PER_SECOND)  # latents and their noise
        return (
            self._overlapped(busy, ahead=read * self.amount.num_frames * self.host.drawing, threads=MAX_PREFETCHED_BATCHES)
            + uploading
            + waiting
        )

    def _latents_read(self, part: str) -> float:
        """Count the latents that a step reads, in half-resolution spans. A phase's full-resolution batch has as many."""
        each = {"refiner": FULL_RESOLUTION_TOKEN_FACTOR + 1, **dict.fromkeys(CONTROLS, 2)}.get(part, part in PARTS_ON_LATENTS)
        return each * self.recipe.parts[part].batch

    def _decoded(self, windows: float, windows_a_span: int) -> float:
        """Count the spans that are decoded for so many windows. Those that all fit in RAM count once, for the VAE."""
        return 0.0 if self._all_stay_decoded else min(windows, max_cached_spans(self.recipe.video.pixels)) + windows / windows_a_span

    @property
    def _all_stay_decoded(self) -> bool:
        return 3 * self._mean.video.pixels * self.amount.spans <= FRAME_CACHE_BYTES

    def _decoding(self, spans: float, *, busy: float = 0.0) -> Time:
        threads = max(max_cached_spans(self.recipe.video.pixels) // 2, 1)
        return self._overlapped(busy, ahead=spans * self.amount.num_frames * self.host.decoding, threads=threads)

    def _preparing(self, part: str) -> Time:
        size = self.recipe.preset
        settings = self.recipe.parts[part]
        if part == "vae":  # two passes fit its linear code, and one finds its statistics
            fitted, measured = (min(maximum, settings.steps * settings.batch) for maximum in (MAX_FITTED_CROPS, MAX_STATISTICS_CROPS))
            windows = (fitted, fitted, STATISTICS_STRIDE * measured)
            once = self.amount.spans if self._all_stay_decoded else 0
            return self._decoding(once + sum(self._decoded(each, FITTED_CROPS_PER_SPAN) for each in windows))
        if part in PARTS_WITH_OWN_LATENTS:
            view = self.host.edges if part == "canny" else self.host.halving
            return self._subset(part, size.spans_of(part)) * self._encoding(is_half=True, view=view)
        if part == "distilled":
            passes = 2 * TEACHER_STEPS_PER_STEP * (len(size.model.distilled_sigmas) - 1)  # with guidance
            return self._overlapped(self._trajectories * passes * self._pass_seconds[True] / self.workers, ahead=0.0)
        if part == "audio_vae":
            return self._overlapped(0.0, ahead=self._subset(part, self.amount.audio_spans) * self.amount.num_frames * self.host.sound)
        return Time()

    def _encoding(self, *, is_half: bool, view: float) -> Time:
        """Return the time to encode a span and its keyframes. At half resolution, a few frames are also decoded again.

        `view` is the CPU time per frame that preprocessing takes after decoding.
        """
        size = self._mean.size
        scale = 2 if is_half else 1
        sides = (size.height // scale, size.width // scale)
        encoder, decoder = vae_layers(self.recipe.preset.vae, (size.num_frames, *sides), number=FLOAT32_BYTES)
        decoded = is_half * min(MEASURED_LATENT_FRAMES / latent_grid_of(self._mean, is_half=is_half)[0], 1)
        flops = encoder.flops * (1 + KEYFRAMES / size.num_frames) + decoder.flops * decoded
        ahead = size.num_frames * (view + (0 if self._all_stay_decoded else self.host.decoding))
        storing = size.num_frames * self.host.storing * (1 if is_half else FULL_RESOLUTION_TOKEN_FACTOR)
        encoding = self._overlapped(flops / self.speed / self.workers, ahead=ahead, threads=max_cached_spans(self.recipe.video.pixels))
        return encoding + Time(storing / self.workers, host=storing)
