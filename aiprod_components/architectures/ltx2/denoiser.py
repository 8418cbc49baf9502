"""Run the sampler steps of LTX-2's denoiser (stage 1) and refiner (stage 2).

The transformer predicts video and audio together; each has its own guidance.
"""

from collections.abc import Hashable, Sequence
from dataclasses import replace
from functools import partial

import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.architectures.hf.preview import fit_colour_map, load_colour_map
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.latents import Normalization, audio_grid_of, grid_of
from aiprod_components.architectures.ltx2.network import JointNetwork
from aiprod_components.architectures.ltx2.state import (
    AUDIO_CHANNELS,
    InitialTokens,
    JointState,
    PassInputs,
    Stream,
    draw_initial_tokens,
    placeholder_video,
    start_audio,
    start_joint,
)
from aiprod_components.architectures.ltx2.step import RunningStep, row_of
from aiprod_components.calls import ChooseDraft, Denoise, DenoiseAudio, Pass, Pause, Refine
from aiprod_components.errors import NumericalError
from aiprod_components.families.weight_sizes import arriving_bytes
from aiprod_components.stages.base import Progress, run_steps
from aiprod_components.stages.block_cache import BlockResiduals
from aiprod_components.stages.distributed.rank_group import Ranks, SamplerOnRanks
from aiprod_components.stages.draft_scores import choose_draft
from aiprod_components.stages.guided_step import take_steps
from aiprod_components.stages.prepared_sampling import PreparedSampling, PreparesSampling
from aiprod_components.stages.sampler_checkpoint import make_checkpoint, resume
from aiprod_components.stages.tiny_decoder import load_tiny_decoder
from aiprod_components.tensors import AudioLatents, Latents, TensorTree

# Previews use a linear map from latents to RGB, which is fitted on a few noise images (see `hf/preview.py`).
# PREVIEW_SIDE is the side of those images in pixels. At this size, an image has 8 x 8 latents. The fit uses 6 images,
# so it has 384 samples: three for each of the 128 channels, whose weights are the unknowns.
PREVIEW_SIDE = 256


class _SteppingNetwork(JointNetwork):
    """One rank's transformer, which can also take whole sampler steps.

    So a subgroup of the ranks can sample a request without the other ranks (`stages/distributed/subgroup_steps.py`).
    """

    def step(self, states: Sequence[JointState]) -> list[JointState]:
        self.load_loras(tuple(use for state in states for use in state.loras))
        steps = [RunningStep(state, is_cached=bool(self._family.options.cache)) for state in states]
        return take_steps(steps, partial(self.predict, video=states[0].video))

    def without_step_inputs(self, state: JointState) -> JointState:
        """Return the state without the large tensors that only its next step reads: the residuals cached for step skipping."""
        return replace(state, block_cache={}) if state.block_cache else state


class LTX2FlowStage(SamplerOnRanks, PreparesSampling):
    """The sampler that the denoiser and the refiner share: it samples video and audio latents with one LTX-2 transformer."""

    stage = Denoise.stage  # the stage's name; the refiner overrides it

    def __init__(
        self, family: LTX2Family, *, transformer: str, device: torch.device, fused: str | None = None, ranks: Ranks | None = None
    ) -> None:
        """Load the transformer from the subfolder `transformer`. If `fused` names a LoRA, fuse it into the weights.

        With `ranks`, the tokens are divided among several processes (sequence parallelism).
        """
        self._family = family
        self._device = device
        # Previews come from the tiny decoder if there is one, and otherwise from a map of latents to colours.
        self._tiny_decoder = load_tiny_decoder(family, device=device)
        self._colour_map = None
        if self._tiny_decoder is None:  # the fit needs the VAE on the GPU, so it runs before the transformer is loaded
            self._colour_map = load_colour_map(family, lambda vae: fit_colour_map(vae.to(device, torch.float32), side=PREVIEW_SIDE))
        # An audio-only request still gives the transformer dummy video tokens, one for each rank.
        self._placeholder_tokens = 1 if ranks is None else ranks.count
        self._network: JointNetwork = self._build_on_ranks(
            partial(_SteppingNetwork, family, transformer, fused=fused), ranks, device=device
        )
        # Two sizes for estimating a call's GPU memory: the bytes per token, and the bytes of offloaded weights that
        # come to the GPU only while the stage computes.
        self._token_bytes = self._network.token_bytes
        self._incoming_weight_bytes = arriving_bytes(family, self.stage)
        self._normalization = Normalization.of_audio(family, device=torch.device("cpu"))  # states start and finish on the CPU

    def run(
        self, call: Denoise | DenoiseAudio | Refine | Pause | ChooseDraft | PreparedSampling, progress: Progress
    ) -> Latents | AudioLatents:
        bare_call = PreparedSampling.of(call).call  # a prepared call wraps the call together with its initial noise
        if isinstance(bare_call, ChooseDraft):
            return choose_draft(self, bare_call, progress)
        return run_steps(self, call, progress)

    def _draw_noise(self, call: Denoise | Refine) -> InitialTokens:
        """Draw the noisy tokens that a call starts from."""
        return draw_initial_tokens(call, grid=self._family.grid, normalization=self._normalization)

    @torch.inference_mode()
    def start(self, call: Denoise | DenoiseAudio | Refine | PreparedSampling) -> JointState:
        prepared = PreparedSampling.of(call)
        bare_call = prepared.call
        grid = self._family.grid
        tokens = self._placeholder_tokens
        if isinstance(bare_call, DenoiseAudio):
            positions, audio_positions = self._network.positions(placeholder_video(bare_call.video, grid=grid, tokens=tokens))
            return start_audio(bare_call, grid=grid, positions=positions, audio_positions=audio_positions, tokens=tokens)
        positions, audio_positions = self._network.positions(bare_call.video)
        drawn = prepared.initial_noise or self._draw_noise(bare_call)
        return start_joint(bare_call, drawn, grid=grid, positions=positions, audio_positions=audio_positions)

    def kind(self, state: JointState) -> Hashable:
        loras = state.loras if self._family.options.compile else ()  # each set of rows would compile the blocks anew
        lengths = state.positions.shape, state.audio_stream.x.shape
        return state.video, *lengths, state.is_audio_only, state.pinned is None, state.pinned_audio is None, loras

    @torch.inference_mode()
    def step(self, states: Sequence[JointState]) -> list[JointState]:
        """Take one sampler step for each state. Raises ValueError unless all are of one kind."""
        if len({self.kind(state) for state in states}) != 1:
            raise ValueError("states of one step must have one video shape, as many guide tokens, and if compiled the same LoRAs")
        self._call_ranks("load_loras", tuple(use for state in states for use in state.loras))
        steps = [RunningStep(state, is_cached=bool(self._family.options.cache)) for state in states]
        return take_steps(steps, partial(self._call_ranks, "predict", video=states[0].video))

    @torch.inference_mode()
    def finish(self, state: JointState) -> Latents | AudioLatents:
        """Return the latents. Raises NumericalError when numbers overflowed, which would show as a black video."""
        wanted = (state.audio_stream,) if state.is_audio_only else (state.video_stream, state.audio_stream)
        if not all(stream.x.isfinite().all() for stream in wanted):
            raise NumericalError("the latents are not finite after the last step; lower guidance_scale or the scales of loras")
        audio = audio_grid_of(self._normalization.denormalize(state.audio_stream.x.cpu()), channels=AUDIO_CHANNELS)
        if state.is_audio_only:
            return AudioLatents(audio)
        _, *shape = self._family.grid.shape_of(state.video)
        return Latents(grid_of(state.video_stream.x, shape=(shape[0], shape[1], shape[2])).cpu(), audio, state.noise_state)

    def predict_result(self, before: JointState, after: JointState) -> Latents | AudioLatents:
        assert after.predicted_clean is not None, "a step was taken"
        return self.finish(replace(after, video_stream=Stream(after.predicted_clean)))

    def save_checkpoint(self, state: JointState) -> TensorTree:
        """Return a sampler checkpoint. It holds the block cache's inputs, not its results, which can take gigabytes."""
        return make_checkpoint(state, noise=state.noise_state, asked=state.pass_inputs)

    @torch.inference_mode()
    def resume(self, state: JointState, checkpoint: TensorTree) -> JointState:
        """Restore a state from a checkpoint. With `cache` or before a skipped pass, this recomputes each cached pass once."""
        resumed, more = resume(state, checkpoint, device=self._device)
        pass_inputs: dict[Pass, PassInputs] = more.get("asked", {})
        passes: dict[Pass, BlockResiduals] = {}
        for step in {each[0] for each in pass_inputs.values()}:  # in the original batches, since rounding depends on them
            rows = [row_of(state, kind, *given) for kind, (then, *given) in pass_inputs.items() if then == step]
            rows = [replace(row, caches_residuals=state.sampling.skips is not None) for row in rows]
            self._call_ranks("load_loras", state.loras)
            predicted = zip(rows, self._call_ranks("predict", rows, video=state.video), strict=True)
            passes |= {row.kind: each.residuals for row, each in predicted if each.residuals is not None}
        return replace(resumed, noise_state=more["noise"].cpu(), block_cache=passes, pass_inputs=pass_inputs)

    @torch.inference_mode()
    def preview(self, before: JointState, after: JointState) -> UInt8[Tensor, "T h w 3"] | None:
        """Return small frames of the latents that the step heads for: the tiny decoder's, or else a pixel for each."""
        if after.is_audio_only or after.predicted_clean is None:
            return None
        _, frames, height, width = self._family.grid.shape_of(after.video)
        latents = grid_of(after.predicted_clean, shape=(frames, height, width))
        if self._tiny_decoder is not None:
            return self._tiny_decoder.preview(latents)
        return None if self._colour_map is None else self._colour_map.frames(latents)


class LTX2Denoiser(LTX2FlowStage):
    def __init__(self, family: LTX2Family, *, device: torch.device, ranks: Ranks | None = None) -> None:
        super().__init__(family, transformer=family.transformer, device=device, ranks=ranks)


class LTX2Refiner(LTX2FlowStage):
    """Stage 2. A guided checkpoint needs the distilled LoRA, which is fused: 8 GB per request would take longer than the steps."""

    stage = Refine.stage

    def __init__(self, family: LTX2Family, *, device: torch.device, ranks: Ranks | None = None) -> None:
        lora = family.refiner_lora
        super().__init__(family, transformer="transformer", device=device, fused=None if lora is None else lora.name, ranks=ranks)
