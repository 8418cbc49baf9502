"""Run the sampler steps of AIPROD v2's denoiser (stage 1) and refiner (stage 2).

In each step, the video and audio samplers need predicted velocities. Guidance needs several predictions, such as one
with the prompt and one without. Each prediction is one batch row, and all rows go through the networks together.

Requests of the same shape can share a batch. A LoRA that all of these requests use is fused into the weights,
unless the weights are FP8. Any other LoRA is applied unfused, and only to the rows of the requests that use it.
"""

from collections.abc import Hashable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from functools import partial
from typing import cast

import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.architectures.aiprod.family import AiprodFamily
from aiprod_components.architectures.aiprod.network import FlowNetwork, Row, load_audio_stream, load_backbone
from aiprod_components.architectures.aiprod.state import FlowState, first_noise, start_flow
from aiprod_components.architectures.aiprod.step import RunningStep
from aiprod_components.calls import ChooseDraft, Denoise, DenoiseAudio, LoraUse, Pause, Refine
from aiprod_components.devices.matmul_precision import TF32, matmul_precision
from aiprod_components.errors import NumericalError
from aiprod_components.families.options import FLOAT8
from aiprod_components.kernels.fused import plain_forms
from aiprod_components.media.frames import to_bytes
from aiprod_components.models.aiprod_v2.backbone import HybridBackbone
from aiprod_components.models.aiprod_v2.image_layers import PEAK_BYTES_PER_LATENT
from aiprod_components.stages.base import Progress, run_steps
from aiprod_components.stages.block_cache import BlockResiduals, BlockRunner
from aiprod_components.stages.draft_scores import choose_draft
from aiprod_components.stages.guided_step import RowPrediction, take_steps
from aiprod_components.stages.prepared_sampling import PreparedSampling, PreparesSampling, count_token_bytes
from aiprod_components.stages.sampler_checkpoint import make_checkpoint, resume
from aiprod_components.stages.shared_networks import load_shared
from aiprod_components.stages.stage_loras import StageLoras
from aiprod_components.stages.tiny_decoder import load_tiny_decoder
from aiprod_components.tensors import AudioLatents, Latents, TensorTree
from aiprod_components.values import VideoShape

PREVIEW_FRAMES = 9  # max frames in a preview


class FlowStage(PreparesSampling):
    """The flow-matching sampler that the denoiser and the refiner share.

    `component` names the video network (the backbone) to load. If `audio_network` names a network too, the stage
    also samples audio latents.
    """

    def __init__(self, family: AiprodFamily, *, component: str, audio_network: str | None = None, device: torch.device) -> None:
        fuser = load_backbone(family, component, device=device)  # holds the network, and fuses LoRAs into it
        self._family = family
        self._device = device
        self._audio = None
        if audio_network is not None and family.makes_audio:
            self._audio = load_audio_stream(family, audio_network, device=device)
        backbone = cast(HybridBackbone, fuser.model)
        self._patch = backbone.config.patch  # the size of the patch of latents that one token covers
        # For estimates of working memory. In a narrow backbone, the image layers need more than a block.
        self._token_bytes = max(count_token_bytes([backbone]), backbone.config.image_layers * PEAK_BYTES_PER_LATENT)
        self._network = FlowNetwork(backbone, self._audio, grid=family.grid, device=device)
        self._loras = StageLoras(family, fuser)
        # Previews come from the tiny decoder if the model has one, and otherwise from its preview network.
        self._tiny_decoder = load_tiny_decoder(family, device=device)
        self._preview = load_shared(family, component, "preview", device=device) if family.has("preview") else None

    def run(
        self, call: Denoise | DenoiseAudio | Refine | Pause | ChooseDraft | PreparedSampling, progress: Progress
    ) -> Latents | AudioLatents:
        # A PreparedSampling is a call together with the initial noise that was drawn for it in advance.
        bare_call = PreparedSampling.of(call).call
        if isinstance(bare_call, ChooseDraft):  # this call picks the best of several drafts, by the denoiser's error on each
            return choose_draft(self, bare_call, progress)
        return run_steps(self, call, progress)

    def _draw_noise(self, call: Denoise | Refine) -> Tensor:
        """Draw a call's initial noise."""
        return first_noise(call, grid=self._family.grid)

    def start(self, call: Denoise | DenoiseAudio | Refine | PreparedSampling) -> FlowState:
        prepared = PreparedSampling.of(call)
        audio_config = None if self._audio is None or isinstance(prepared.call, Refine) else self._audio.config
        state = start_flow(
            prepared.call,
            grid=self._family.grid,
            audio_config=audio_config,
            noise=prepared.initial_noise,
            patch=self._patch,
            device=self._device,
        )
        # With the option `reference`, tokens are not grouped by noise level: each is modulated separately.
        return replace(state, tokens_per_level=1) if self._family.options.reference else state

    def kind(self, state: FlowState) -> Hashable:
        """Return the batching key: states with equal keys can take a step together."""
        loras = state.loras if self._family.options.compile else ()  # compiled blocks ignore unfused LoRAs
        return state.video, state.video_stream is None, state.follows_audio, state.guides.values.shape, loras

    @torch.inference_mode()
    def step(self, states: Sequence[FlowState]) -> list[FlowState]:
        """Take one sampler step for each state. Raises ValueError unless all have the same `kind`."""
        if len({self.kind(state) for state in states}) != 1:
            raise ValueError(
                "states of one step need one video shape, as many guide tokens, all or none given audio, and if compiled the same LoRAs"
            )
        first = states[0]
        common = [use for use in first.loras if all(state.loras.count(use) == first.loras.count(use) for state in states)]
        fused = [] if self._family.options.precision == FLOAT8 else common  # float8 would round a small change away
        self._loras.load([use for state in states for use in state.loras])
        with self._precision():
            self._loras.fuse(fused)
        with plain_forms(self._family.options.reference), self._precision():
            steps = [RunningStep(state, is_cached=bool(self._family.options.cache)) for state in states]
            return take_steps(steps, partial(self._predict, fused=fused, video=first.video))

    def _precision(self) -> AbstractContextManager[None]:
        """Let tensor cores multiply the float32 weights as TF32, which is many times faster."""
        uses_tf32 = self._device.type in ("cuda", "meta") and not self._family.options.reference
        return matmul_precision(TF32) if uses_tf32 else nullcontext()

    def _predict(self, rows: Sequence[Row], *, fused: Sequence[LoraUse], video: VideoShape) -> list[RowPrediction]:
        def loras_of(numbers: Sequence[int]) -> AbstractContextManager[None]:
            return self._loras.apply_unfused([[use for use in rows[number].loras if use not in fused] for number in numbers])

        caches_residuals = any(row.caches_residuals for row in rows)
        runner = BlockRunner([row.residuals for row in rows], threshold=self._family.options.cache, caches_residuals=caches_residuals)
        if not runner.is_inactive:
            return self._network.predict_cached(rows, runner, video=video, loras_of=loras_of)
        with loras_of(range(len(rows))):
            return self._network.predict(rows, video=video)

    def finish(self, state: FlowState) -> Latents | AudioLatents:
        """Return the latents. Raises NumericalError when numbers overflowed, which would show as a black video."""
        if not all(stream.x.isfinite().all() for stream in (state.video_stream, state.audio_stream) if stream is not None):
            raise NumericalError(
                "the latents are not finite after the last step; lower guidance_scale or the scales of loras and skip_guidance"
            )
        audio = state.made_audio if state.audio_stream is None else state.audio_stream.x.cpu()
        if state.video_stream is not None:
            return Latents(state.video_stream.x.cpu(), audio)
        assert audio is not None, "a request without video is for audio"
        return AudioLatents(audio)

    def predict_result(self, before: FlowState, after: FlowState) -> Latents | AudioLatents:
        assert after.video_stream is not None, "audio has no draft"
        return self.finish(replace(after, video_stream=replace(after.video_stream, x=_heading(before, after))))

    def save_checkpoint(self, state: FlowState) -> TensorTree:
        """Keep the block cache too: without it the request would go on to another video."""
        return make_checkpoint(state, block_cache={kind: (each.first_block, each.other_blocks) for kind, each in state.block_cache.items()})

    def resume(self, state: FlowState, checkpoint: TensorTree) -> FlowState:
        resumed, more = resume(state, checkpoint, device=self._device)
        return replace(resumed, block_cache={kind: BlockResiduals(*each) for kind, each in more["block_cache"].items()})

    @torch.inference_mode()
    def preview(self, before: FlowState, after: FlowState) -> UInt8[Tensor, "T h w 3"] | None:
        """Return small frames of the clean latents that the step predicted, evenly spaced from the first to the last."""
        if before.video_stream is None or after.video_stream is None:
            return None
        if self._tiny_decoder is not None:
            return self._tiny_decoder.preview(_heading(before, after))
        if self._preview is None:
            return None
        data = _heading(before, after)
        count = data.shape[2]
        chosen = torch.linspace(0, count - 1, min(count, PREVIEW_FRAMES)).round().long()
        return to_bytes(self._preview(data[:, :, chosen.to(data.device)]).cpu())[0]


def _heading(before: FlowState, after: FlowState) -> Float[Tensor, "1 C T H W"]:
    """Return the clean latents that a step predicted."""
    assert before.video_stream is not None and after.video_stream is not None, "only video has previews"
    velocity = None if after.done == after.total else after.video_stream.velocity
    return after.video_stream.x if velocity is None else before.video_stream.x - before.video_stream.levels(before.done) * velocity


class Denoiser(FlowStage):
    """Stage 1: generates video latents from noise, and audio latents if the model has audio."""

    def __init__(self, family: AiprodFamily, *, device: torch.device) -> None:
        super().__init__(family, component="denoiser", audio_network="sound_stream", device=device)


class Refiner(FlowStage):
    """Stage 2: adds detail to upsampled video latents, and leaves the audio unchanged."""

    def __init__(self, family: AiprodFamily, *, device: torch.device) -> None:
        super().__init__(family, component="refiner", device=device)
