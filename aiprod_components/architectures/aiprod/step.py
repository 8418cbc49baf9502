"""Run one sampler step of AIPROD v2: build the network's inputs, and combine its predictions by guidance.

Guidance needs several forward passes, such as one with the prompt and one with the negative prompt. Each pass is one row
of a batch. The logic that all architectures share is in `stages/guided_step.py`.
"""

from dataclasses import replace

import torch
from torch import Tensor

from aiprod_components.architectures.aiprod.network import Row
from aiprod_components.architectures.aiprod.state import FlowState, Stream
from aiprod_components.calls import Guidance, Pass
from aiprod_components.diffusion.samplers import Query
from aiprod_components.stages.guided_step import GuidedStep, StreamStep, Velocities


class RunningStep(GuidedStep):
    """One request's sampler step in progress.

    A request has up to two streams of latents, video and audio. A missing one is None.
    `state.done` is the number of finished sampler steps.
    With `is_cached`, a pass may skip transformer blocks and reuse their earlier result (`stages/block_cache.py`).
    """

    def __init__(self, state: FlowState, *, is_cached: bool) -> None:
        def start(stream: Stream | None, guidance: Guidance) -> StreamStep | None:
            if stream is None:
                return None
            sampler_step = stream.start_step(state.done, sampling=sampling)  # `sampling` is assigned below, before the first call
            return StreamStep(stream, sampler_step, guidance, _guide)  # `_guide` combines the predictions of all passes into one

        sampling = state.sampling
        # A request for audio alone applies its main guidance to the audio.
        audio_guidance = sampling.guidance if state.video_stream is None else sampling.audio_guidance
        video_step = start(state.video_stream, sampling.guidance)
        audio_step = start(state.audio_stream, audio_guidance)
        super().__init__((video_step, audio_step), sampling, state.done, state.block_cache, is_cached=is_cached)
        self._state = state

    def _query(self, step: StreamStep) -> Query:
        """Return the latents and noise levels at which a stream's sampler needs the next prediction.

        A sampler may need several predictions in one step, so one stream can finish before the other. A finished stream
        has its result in `step.end_point`. The network still needs both streams, so it gets that result as input.
        """
        return step.query if step.end_point is None else Query(step.end_point.x, step.before.levels(self._state.done + 1))

    def rows(self) -> list[Row]:
        """Return one batch row for each guidance pass."""
        state = self._state
        video_query, audio_query = (None if step is None else self._query(step) for step in self._streams)
        # Guides are extra tokens that condition the video. They get noise to match the video's noise level.
        guides = state.guides if video_query is None else state.noisy_guides(video_query.sigma)
        # Below, `kind` is the kind of pass: "conditional", "unconditional", "perturbed" or "isolated".
        return [
            Row(
                video_query,
                audio_query,
                guides,
                *self._prompt(kind),
                skipped_blocks=state.sampling.guidance.stg_blocks if kind == "perturbed" else (),  # for skip guidance (STG)
                has_cross_attention=kind != "isolated",  # an isolated pass predicts video and audio separately
                loras=state.loras,
                residuals=self.reusable_residuals(kind),
                tokens_per_level=state.tokens_per_level,
                caches_residuals=self.stores_residual(kind),
            )
            for kind in self.passes
        ]

    def _prompt(self, kind: Pass) -> tuple[Tensor, Tensor]:
        prompt = self._state.prompt_embeds
        if kind != "unconditional":
            return prompt.embeds, prompt.mask
        assert prompt.negative_embeds is not None and prompt.negative_mask is not None, "a guided call needs a negative prompt's embeds"
        return prompt.negative_embeds, prompt.negative_mask

    def result(self) -> FlowState:
        video, audio = (step and step.result(velocity=step.guided_velocities[0]) for step in self._streams)
        return replace(self._state, video_stream=video, audio_stream=audio, done=self._state.done + 1, block_cache=self.block_cache)


def _guide(stream: StreamStep, velocities: Velocities) -> Tensor:
    """Combine the passes' velocities by guidance. Each position has its own noise level; at level 0 (pinned), the velocity is 0."""
    if len(velocities) == 1:
        return velocities["conditional"]
    x, levels = stream.query
    return torch.where(levels > 0, (x - stream.guided_denoised(velocities, generated_mask=levels > 0)) / levels, 0.0)
