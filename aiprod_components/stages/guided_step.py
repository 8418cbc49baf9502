"""Run one sampler step with guidance, for all architectures.

A sampler is a generator that yields queries (latents and a noise level). Each query becomes one batch row for each guidance pass,
such as the positive and the negative prompt. The network's velocities are combined and sent back, until the sampler ends the step.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from torch import Tensor

from aiprod_components.calls import Guidance, Pass, Sampling
from aiprod_components.calls.skips import Skips
from aiprod_components.diffusion.guiders import combine
from aiprod_components.diffusion.samplers import Point, Query, Step
from aiprod_components.stages.block_cache import BlockResiduals

Velocities = Mapping[Pass, Tensor]  # the network's prediction for each guidance pass


class RowPrediction(NamedTuple):
    """The network's output for one batch row."""

    video_velocity: Tensor | None
    audio_velocity: Tensor | None
    residuals: BlockResiduals | None = None  # the blocks' residuals, if step skipping caches them


class StreamStep:
    """One sampler step of one stream: the video or the audio.

    - `before` is the stream's state before the step. Each architecture has its own dataclass for it, with the fields `x` (the
      latents), `memory` (what the sampler keeps between steps) and `momentum` (of adaptive projected guidance).
    - `guidance` has the request's guidance settings.
    - `apply_guidance` is the architecture's function that combines the velocities of all guidance passes into one velocity.
    - `query` is the sampler's latest query, and `guided_velocities` lists the velocities that were sent to the sampler.
    - `end_point` is the sampler's result (the new latents and memory), or None until the step has ended.
    """

    def __init__(
        self, before: Any, sampler: Step, guidance: Guidance, apply_guidance: Callable[["StreamStep", Velocities], Tensor]
    ) -> None:
        self.before = before
        self._sampler = sampler
        self._guidance = guidance
        self._apply_guidance = apply_guidance
        self._momentum: Tensor | None = before.momentum
        self.query: Query = next(sampler)
        self.guided_velocities: list[Tensor] = []
        self.end_point: Point | None = None

    def guided_denoised(self, velocities: Velocities, *, generated_mask: Tensor | None = None) -> Tensor:
        """Return the guided estimate of the clean latents.

        `generated_mask` marks the positions that are being generated (None: all). It excludes a given first frame, for example.
        """
        x, sigma = self.query
        denoised: Velocities = {kind: x - sigma * velocity for kind, velocity in velocities.items()}
        # Always use the previous step's momentum: it accumulates over steps, not over the queries within a step.
        guided = combine(self._guidance, denoised, momentum=self.before.momentum, is_generated=generated_mask, sigma=sigma)
        self._momentum = guided.momentum
        return guided.denoised

    def answer(self, velocities: Velocities) -> None:
        """Send the sampler the guided velocity for its query, and store its next query or its result."""
        self.guided_velocities.append(self._apply_guidance(self, velocities))
        try:
            self.query = self._sampler.send(self.guided_velocities[-1])
        except StopIteration as end:
            self.end_point = end.value

    def result(self, **more: Tensor) -> Any:
        """Return the stream's state after the step, with the fields in `more` replaced too."""
        assert self.end_point is not None, "the step has not ended"
        return replace(self.before, x=self.end_point.x, memory=self.end_point.memory, momentum=self._momentum, **more)


class GuidedStep(ABC):
    """One sampler step of one request. Its video and audio use the same sampler, so their queries go through the network together.

    `is_cached` means that the option `cache` is on, so the residuals of every pass are stored in `block_cache`.
    """

    def __init__(
        self,
        streams: Sequence[StreamStep | None],
        sampling: Sampling,
        step: int,
        block_cache: Mapping[Pass, BlockResiduals],
        *,
        is_cached: bool,
    ) -> None:
        self._streams = streams
        self._step = step
        self._skips = sampling.skips or Skips()
        self._is_cached = is_cached
        self.passes = sampling.passes_at(sampling.sigmas[step])
        self.block_cache = dict(block_cache)

    @abstractmethod
    def rows(self) -> list[Any]:
        """Return a row of the network's batch for each of the `passes`."""

    @abstractmethod
    def result(self) -> Any:
        """Return the request's state after the step."""

    @property
    def is_waiting(self) -> bool:
        return any(stream and stream.end_point is None for stream in self._streams)

    def reusable_residuals(self, kind: Pass) -> BlockResiduals | None:
        """Return the last full pass of a kind, if it may replace this one."""
        return self.block_cache.get(kind) if self._is_cached or self._skips.is_skipped(self._step, kind) else None

    def stores_residual(self, kind: Pass) -> bool:
        return self._skips.stores_residual(self._step, kind)

    def answer(self, predicted: Mapping[Pass, RowPrediction]) -> None:
        """Take a prediction for each pass, and continue to the next query or the end of the step."""
        self.block_cache |= {kind: each.residuals for kind, each in predicted.items() if each.residuals}
        if not self._is_cached:
            self.block_cache = {kind: self.block_cache[kind] for kind in predicted if self.stores_residual(kind)}
        video, audio, _ = zip(*predicted.values(), strict=True)
        for stream, velocities in zip(self._streams, (video, audio), strict=True):
            if stream and stream.end_point is None:
                stream.answer(dict(zip(predicted, velocities, strict=True)))


def take_steps(steps: Sequence[GuidedStep], predict: Callable[[list[Any]], Iterable[RowPrediction]]) -> list[Any]:
    """Take the steps of several requests together: what their samplers ask goes through the network as rows of one batch."""
    while waiting := [step for step in steps if step.is_waiting]:
        predicted = iter(predict([row for step in waiting for row in step.rows()]))
        for step in waiting:
            step.answer({kind: next(predicted) for kind in step.passes})
    return [step.result() for step in steps]
