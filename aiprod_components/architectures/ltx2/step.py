"""Build the batch rows of one LTX-2 sampler step, and apply guidance to their predictions (see `stages/guided_step.py`).

A step runs the network once for each guidance pass, such as the positive and the negative prompt. Each pass is one row
of the batch. The block cache holds what the transformer blocks computed in a pass, so that a later step can skip them.
"""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial

from torch import Tensor

from aiprod_components.architectures.ltx2.network import Row
from aiprod_components.architectures.ltx2.state import JointState, PassInputs, PinnedTokens, Stream
from aiprod_components.calls import Guidance, Pass
from aiprod_components.stages.guided_step import GuidedStep, RowPrediction, StreamStep, Velocities


class RunningStep(GuidedStep):
    """One request's sampler step in progress, for its video and audio streams.

    `is_cached` turns the block cache on.
    """

    def __init__(self, state: JointState, *, is_cached: bool) -> None:
        def start(stream: Stream, pinned: PinnedTokens | None, guidance: Guidance) -> StreamStep:
            """Start the step for one stream. `pinned` holds tokens to given values, such as those of an input image."""
            # `state.done` counts the finished sampler steps, so it is the index of this step.
            sampler = stream.start_step(sampling, state.done, pinned=pinned, generator=self._generator)
            return StreamStep(stream, sampler, guidance, partial(_guide, pinned))

        sampling = state.sampling
        self._state = state
        # The inputs of each pass in the block cache. The cached results are too large for a checkpoint, so a checkpoint
        # stores these inputs, and a resumed request computes the results again.
        self._pass_inputs: dict[Pass, PassInputs] = dict(state.pass_inputs)
        self._generator = state.generator
        self._video = start(state.video_stream, state.pinned, sampling.guidance)
        self._audio = start(state.audio_stream, state.pinned_audio, sampling.audio_guidance)
        super().__init__((self._video, self._audio), sampling, state.done, state.block_cache, is_cached=is_cached)

    @property
    def _query(self) -> tuple[Tensor, Tensor, Tensor]:
        """The point at which the samplers need the next prediction: video tokens, audio tokens and noise level."""
        return self._video.query.x, self._audio.query.x, self._video.query.sigma

    def rows(self) -> list[Row]:
        """Return one batch row for each guidance pass."""
        rows = [row_of(self._state, guidance_pass, *self._query) for guidance_pass in self.passes]
        # `residuals` is the cached result that the row may reuse. `caches_residuals` tells the row to cache its new result.
        return [replace(row, residuals=self.reusable_residuals(row.kind), caches_residuals=self.stores_residual(row.kind)) for row in rows]

    def answer(self, predicted: Mapping[Pass, RowPrediction]) -> None:
        """Give the predictions to the samplers, and record the inputs of each newly cached pass."""
        for kind, prediction in predicted.items():
            # A pass that reused the cache returns the cached object itself. Any other object is a new result.
            if prediction.residuals and prediction.residuals is not self.block_cache.get(kind):
                self._pass_inputs[kind] = self._state.done, *self._query
        super().answer(predicted)

    def result(self) -> JointState:
        x, sigma = self._video.query
        return replace(
            self._state,
            video_stream=self._video.result(),
            audio_stream=self._audio.result(),
            done=self._state.done + 1,
            noise_state=self._generator.get_state(),
            block_cache=self.block_cache,
            pass_inputs={kind: each for kind, each in self._pass_inputs.items() if kind in self.block_cache},
            # The clean video tokens that this step predicts, for previews and drafts.
            predicted_clean=x - sigma * self._video.guided_velocities[-1],
        )


def _guide(pinned: PinnedTokens | None, stream: StreamStep, velocities: Velocities) -> Tensor:
    """Combine the passes' velocities by guidance. All tokens have one noise level; pinned tokens head for their clean value."""
    x, sigma = stream.query
    clean = stream.guided_denoised(velocities)
    if pinned is not None:
        clean = clean * (1 - pinned.strength) + pinned.clean * pinned.strength
    return (x - clean) / sigma


def row_of(state: JointState, kind: Pass, images: Tensor, audio: Tensor, sigma: Tensor) -> Row:
    guidance = state.sampling.guidance
    return Row(
        kind=kind,
        video_input=images,
        audio_input=audio,
        sigma=sigma,
        pinned=state.pinned,
        pinned_audio=state.pinned_audio,
        prompt_embeds=state.prompt_embeds,
        positions=state.positions,
        audio_positions=state.audio_positions,
        skipped_blocks=guidance.stg_blocks if kind == "perturbed" else (),
        residuals=None,
        is_audio_only=state.is_audio_only,
        loras=state.loras,
        isolated=guidance.isolated if kind == "isolated" else "both",
        request=id(state),
    )
