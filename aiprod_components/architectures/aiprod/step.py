"""One sampler step of a request, whose samplers ask for velocities until the step has ended."""

from dataclasses import replace

import torch
from torch import Tensor

from aiprod_components.architectures.aiprod.network import Predicted, Row
from aiprod_components.architectures.aiprod.state import FlowState, Stream
from aiprod_components.calls import Guidance, Pass, Sampling
from aiprod_components.calls.skips import Skips
from aiprod_components.diffusion.guiders import combine
from aiprod_components.diffusion.samplers import Point, Query


class RunningStep:
    """A step of pictures and sound. Both have the same sampler, so they ask together."""

    def __init__(self, state: FlowState, *, is_cached: bool) -> None:
        """`is_cached`: the family has the option `cache`, which remembers every pass."""
        sampling = state.sampling
        self._state = state
        self._block_cache = dict(state.block_cache)
        self._is_cached = is_cached
        self._skips = sampling.skips or Skips()
        self.passes: tuple[Pass, ...] = sampling.passes_at(state.sigma)
        guidance = sampling.guidance if state.pictures is None else sampling.audio_guidance
        self._pictures = None if state.pictures is None else _RunningStream(state.pictures, state.done, sampling, sampling.guidance)
        self._sound = None if state.sound is None else _RunningStream(state.sound, state.done, sampling, guidance)

    @property
    def is_waiting(self) -> bool:
        return any(stream is not None and stream.point is None for stream in (self._pictures, self._sound))

    def rows(self) -> list[Row]:
        """Return one row for each pass that the samplers' question needs."""
        pictures, sound = (None if stream is None else stream.at() for stream in (self._pictures, self._sound))
        guides = self._state.guides if pictures is None else self._state.noisy_guides(pictures.sigma)
        return [self._row(kind, Row(pictures, sound, guides, *self._prompt(kind), loras=self._state.loras)) for kind in self.passes]

    def _row(self, kind: Pass, row: Row) -> Row:
        step = self._state.done
        computed = self._block_cache.get(kind) if self._is_cached or self._skips.has(step, kind) else None
        row = row._replace(computed=computed, group=self._state.group, remembers=self._skips.remembers(step, kind))
        if kind == "perturbed":
            return row._replace(skipped_blocks=self._state.sampling.guidance.stg_blocks)
        return row._replace(is_joined=False) if kind == "isolated" else row

    def _prompt(self, kind: Pass) -> tuple[Tensor, Tensor]:
        prompt = self._state.prompt_embeds
        if kind != "unconditional":
            return prompt.embeds, prompt.mask
        assert prompt.negative_embeds is not None and prompt.negative_mask is not None, "a guided call needs a negative prompt's embeds"
        return prompt.negative_embeds, prompt.negative_mask

    def answer(self, predicted: dict[Pass, Predicted]) -> None:
        """Take the velocities of each pass, and continue to the next question or the end of the step."""
        self._block_cache |= {kind: each.computed for kind, each in predicted.items() if each.computed is not None}
        if not self._is_cached:
            self._block_cache = {kind: self._block_cache[kind] for kind in predicted if self._skips.remembers(self._state.done, kind)}
        if self._pictures is not None:
            self._pictures.answer({kind: each.pictures for kind, each in predicted.items() if each.pictures is not None})
        if self._sound is not None:
            self._sound.answer({kind: each.sound for kind, each in predicted.items() if each.sound is not None})

    def result(self) -> FlowState:
        pictures, sound = (None if stream is None else stream.result() for stream in (self._pictures, self._sound))
        return replace(self._state, pictures=pictures, sound=sound, done=self._state.done + 1, block_cache=self._block_cache)


class _RunningStream:
    """The step of one stream. `point` is where it has arrived, None before."""

    def __init__(self, stream: Stream, step: int, sampling: Sampling, guidance: Guidance) -> None:
        self._stream, self._guidance, self._end = stream, guidance, stream.levels(step + 1)
        self._sampler = stream.start_step(step, sampling=sampling)
        self._query = next(self._sampler)
        self._momentum = stream.momentum
        self._velocity: Tensor | None = None
        self.point: Point | None = None

    def at(self) -> Query:
        """Return the sampler's question, or where the stream waits for the other one: all that is pinned takes a single question."""
        return self._query if self.point is None else Query(self.point.x, self._end)

    def answer(self, velocities: dict[Pass, Tensor]) -> None:
        if self.point is not None:
            return
        velocity = self._guided(velocities)
        if self._velocity is None:
            self._velocity = velocity
        try:
            self._query = self._sampler.send(velocity)
        except StopIteration as end:
            self.point = end.value

    def result(self) -> Stream:
        assert self.point is not None, "the step has not ended"
        return replace(self._stream, x=self.point.x, memory=self.point.memory, momentum=self._momentum, velocity=self._velocity)

    def _guided(self, velocities: dict[Pass, Tensor]) -> Tensor:
        if len(velocities) == 1:
            return velocities["conditional"]
        x, levels = self._query
        denoised: dict[Pass, Tensor] = {kind: x - levels * velocity for kind, velocity in velocities.items()}
        # Always the last step's momentum, however often this step asks: it accumulates over steps, not questions.
        guided = combine(self._guidance, denoised, momentum=self._stream.momentum, free=levels > 0)
        self._momentum = guided.momentum
        return torch.where(levels > 0, (x - guided.denoised) / levels, 0.0)
