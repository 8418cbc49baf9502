"""Run the denoiser stage of a diffusers model step by step, with the loop, scheduler and guidance of its diffusers pipeline."""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, cast

import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.loop import LoopState, Predict, passes_of, skip_to_end, take_step
from aiprod_components.architectures.diffusers.network import PassRequest, PassResult, Transformers
from aiprod_components.architectures.diffusers.parts import outline_parts
from aiprod_components.architectures.diffusers.pipeline import PartialPipeline
from aiprod_components.architectures.hf.preview import ColourMap, as_grid, fit_colour_map, load_colour_map, normalize
from aiprod_components.calls import Pause, Sample, SampleRest
from aiprod_components.errors import InvalidRequestError, NumericalError
from aiprod_components.families.weight_sizes import arriving_bytes
from aiprod_components.stages.base import Progress, run_steps
from aiprod_components.stages.distributed.rank_group import Ranks, SamplerOnRanks
from aiprod_components.stages.distributed.subgroups import computing_subgroup
from aiprod_components.stages.prepared_sampling import PreparedSampling, PreparesSampling, count_token_bytes
from aiprod_components.stages.tiny_decoder import load_tiny_decoder
from aiprod_components.tensors import TensorTree


class _SteppingTransformers(Transformers):
    """One rank's transformers, together with a diffusers pipeline that drives them.

    A replica's ranks can split into subgroups, which work on different requests. Each rank has its own pipeline, so
    that a subgroup can take whole sampler steps without the other ranks.
    """

    def __init__(self, family: DiffusersFamily, stage: str, device: torch.device) -> None:
        super().__init__(family, stage, device)
        # The pipeline gets the real transformers, and placeholders without weights for other stages' networks, such as the VAE.
        parts = outline_parts(family, self.modules, device=device)
        self.pipeline = PartialPipeline(family, parts, device=device)

    def step(self, states: Sequence[LoopState]) -> list[LoopState]:
        """Take one sampler step for each request in `states`."""
        subgroup = computing_subgroup()
        # Whether the two guidance passes run side by side, each on half of the subgroup's ranks.
        divides_passes = subgroup is not None and self.parallelism.divides_passes(subgroup.group.size())
        return _take_steps(self.pipeline, states, self.predict, divides_passes=divides_passes)

    def without_step_inputs(self, state: LoopState) -> LoopState:
        """Return the state without the large tensors that only the next step reads: the results cached for step skipping."""
        return replace(state, block_cache={}) if state.block_cache else state


class DiffusersDenoiser(SamplerOnRanks, PreparesSampling):
    """The denoiser stage, which runs on one GPU or on several ranks."""

    stage = Sample.stage
    starts_with_latents = False  # the pipeline creates the latents in its first step

    def __init__(self, family: DiffusersFamily, *, device: torch.device, ranks: Ranks | None = None) -> None:
        """Load the transformers. If `ranks` is given, the replica's other processes each compute a shard of every pass."""
        self._family = family
        self._device = device
        # Previews come from the tiny decoder if there is one, and otherwise from a map of latents to colours.
        self._tiny_decoder = load_tiny_decoder(family, device=device)
        self._colour_map = None if self._tiny_decoder else load_colour_map(family, _fit_colours)
        self._transformers: _SteppingTransformers = self._build_on_ranks(
            partial(_SteppingTransformers, family, self.stage), ranks, device=device
        )
        self._pipeline = self._transformers.pipeline
        # Sizes for the estimate of a call's working memory.
        self._token_bytes = count_token_bytes(self._transformers.modules.values())
        self._incoming_weight_bytes = arriving_bytes(family, self.stage)  # offloaded weights that are on the GPU during a pass

    def run(self, call: Sample | Pause | PreparedSampling, progress: Progress) -> TensorTree:
        return run_steps(self, call, progress)

    def _rows_at_once(self, call: Sample) -> int:
        """Return how many guidance passes of a call are in memory at once. Wan computes them one after the other."""
        return 1 if self._pipeline.is_wan else call.passes

    def _draw_noise(self, call: Sample) -> tuple[Tensor, Tensor] | None:
        """Draw the initial noise as Wan's pipelines do, and return the generator's state too. Others draw it in their first step."""
        if not self._pipeline.is_wan:
            return None
        _, frames, height, width = self._family.grid.shape_of(call.video)
        config = next(iter(self._transformers.modules.values())).config
        _, down, across = config.patch_size
        shape = (1, config.out_channels, frames + call.references, down * height, across * width)
        generator = torch.Generator().manual_seed(call.seed)
        return torch.randn(shape, generator=generator), generator.get_state()

    def start(self, call: Sample | PreparedSampling) -> LoopState:
        prepared = PreparedSampling.of(call)
        return replace(self._start(prepared.call), predrawn_noise=prepared.initial_noise)

    def _start(self, call: Sample) -> LoopState:
        state = LoopState(call, end=call.num_inference_steps, guidance=self._pipeline.guidance_by_step(call))
        if not isinstance(call, SampleRest):
            return state if call.high_steps is None else replace(state, end=self._pipeline.high_steps(call))
        state = self.resume(state, cast(TensorTree, call.begun))
        return replace(state, begin=state.taken)

    def kind(self, state: LoopState) -> Hashable:
        call = state.call
        images = call.first_frame is None, call.has_last_frame, call.references, call.control_strength
        return call.video, state.rows, call.loras, images

    @torch.inference_mode()
    def step(self, states: Sequence[LoopState]) -> list[LoopState]:
        """Take one step for each state. Raises ValueError unless all are of one kind."""
        if len({self.kind(state) for state in states}) != 1:
            raise ValueError("states of one step must have one video shape, the same kind of images and guidance, and the same LoRAs")
        divides_passes = self._ranks is not None and self._transformers.parallelism.divides_passes(self._ranks.count)
        return _take_steps(self._pipeline, states, self._predict, divides_passes=divides_passes)

    def _predict(self, passes: list[PassRequest]) -> list[PassResult]:
        return self._call_ranks("predict", passes) if passes else []

    def finish(self, state: LoopState) -> TensorTree:
        """Return the input of the VAE decoder, or of `denoiser_2`. Raises NumericalError after an overflow, which gives a black video."""
        if state.call.high_steps is not None and not isinstance(state.call, SampleRest):
            return _as_checkpoint(state)
        return _to_decode(state)

    @torch.inference_mode()
    def predict_result(self, before: LoopState, after: LoopState) -> TensorTree:
        if after.predicted_clean is None:
            raise InvalidRequestError(
                "draft needs a step of the first transformer; lower boundary_ratio, or leave draft out", field="draft"
            )
        return _to_decode(skip_to_end(self._pipeline, after))

    def save_checkpoint(self, state: LoopState) -> TensorTree:
        """Return a sampler checkpoint. Of the cached passes it holds only the arguments, since their results take gigabytes."""
        return _as_checkpoint(state, asked=list(state.pass_inputs.items()))

    @torch.inference_mode()
    def resume(self, state: LoopState, checkpoint: TensorTree) -> LoopState:
        """Restore a state from a checkpoint. With `cache` or before a skipped pass, recomputing the cached passes takes up to one step."""
        values = checkpoint.open(self._device)
        asked = dict(values.pop("asked", ()))
        passes = [
            PassRequest(name, number, args, kwargs, state.call.loras, caches_residuals=True)
            for (name, number), (args, kwargs) in asked.items()
        ]
        predicted = self._predict(passes)
        cached = {pass_key: each.residuals for pass_key, each in zip(asked, predicted, strict=True) if each.residuals is not None}
        return replace(state, **values, block_cache=cached, pass_inputs=asked)

    def preview(self, before: LoopState, after: LoopState) -> UInt8[Tensor, "T h w 3"] | None:
        if self._tiny_decoder is not None and after.predicted_clean is not None:
            with torch.inference_mode():
                latents = skip_to_end(self._pipeline, after).result[0][0]  # with a given first frame, which later frames depend on
            return self._tiny_decoder.preview(normalize(self._pipeline.vae, latents.cpu()))
        if self._colour_map is None or after.predicted_clean is None:
            return None
        _, *shape = self._family.grid.shape_of(after.call.video)
        order = self._family.kind.latent_layout
        channels = self._colour_map.channels
        grid = as_grid(after.predicted_clean, order=order, channels=channels, shape=(shape[0], shape[1], shape[2]))
        return self._colour_map.frames(grid[:, :, after.call.references :])


class SecondDenoiser(DiffusersDenoiser):
    stage = SampleRest.stage


def _take_steps(pipeline: PartialPipeline, states: Sequence[LoopState], predict: Predict, *, divides_passes: bool) -> list[LoopState]:
    """Take one step for each state.

    Passes that are computed together, as a batch or by two halves of the ranks, are collected first.
    A request's first step cannot be among them.
    """
    collects = len(states) > 1 or (divides_passes and not pipeline.pairs_passes)
    asked = {number: passes_of(pipeline, state) for number, state in enumerate(states) if collects and state.taken}
    answers = _predict_together(asked, predict)
    return [take_step(pipeline, state, answers.get(number, predict)) for number, state in enumerate(states)]


def _predict_together(asked: Mapping[int, list[PassRequest]], predict: Predict) -> dict[int, Predict]:
    """Compute the passes of several requests, and return for each a function that hands out its predictions.

    Only requests with the same passes go together: two passes that share work or ranks must have the same rows.
    """
    groups: dict[Hashable, list[int]] = {}
    for number, passes in asked.items():
        groups.setdefault(tuple((each.transformer, each.residuals is None) for each in passes), []).append(number)
    answers: dict[int, Predict] = {}
    for numbers in groups.values():
        passes = [each for number in numbers for each in asked[number]]
        answers |= dict.fromkeys(numbers, partial(_hand_out, iter(predict(passes) if passes else ())))
    return answers


def _hand_out(predicted: Iterator[PassResult], passes: list[PassRequest]) -> list[PassResult]:
    return [next(predicted) for _ in passes]


def _to_decode(state: LoopState) -> TensorTree:
    if not state.result[0][0].isfinite().all():
        raise NumericalError("the latents are not finite after the last step; lower guidance_scale or the scales of loras")
    return TensorTree.of(state.result)


def _as_checkpoint(state: LoopState, **more: Any) -> TensorTree:
    return TensorTree.of({"taken": state.taken, "carried": state.carried, "result": state.result, **more})


def _fit_colours(vae: Any) -> ColourMap | None:
    return None if hasattr(vae, "bn") else fit_colour_map(vae.float())  # FLUX.2 normalizes each place of a token by itself
