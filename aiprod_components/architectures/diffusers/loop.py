"""Run the denoising loop of a diffusers pipeline one step at a time, so that requests can be batched and preempted.

Between two steps, a request is plain data (`LoopState`). Diffusers offers only the whole loop, so each step calls the
pipeline anew and fast-forwards it. For example, with three steps finished:

- Steps 1 and 2 are skipped, by making the pipeline's `interrupt` property return True.
- Step 3 is replayed without the transformer. Our replacement for `scheduler.step` returns the saved result, and
  restores the states of the scheduler and the random generator.
- Step 4 is computed, and then we abort the pipeline's call.

After the final step, the call is not aborted until it reaches `vae.decode`.
"""

import itertools
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from functools import partial
from inspect import signature
from typing import Any

import torch
from diffusers.models.modeling_outputs import Transformer2DModelOutput
from torch import Tensor

from aiprod_components.architectures.diffusers.family import TRANSFORMER_2
from aiprod_components.architectures.diffusers.network import PassRequest, PassResult
from aiprod_components.architectures.diffusers.pipeline import PartialPipeline, run, stop, take_over
from aiprod_components.calls import Pass, Sample
from aiprod_components.calls.partial_guidance import PASSES, StepGuidance
from aiprod_components.stages.block_cache import BlockResiduals

Predict = Callable[[list[PassRequest]], list[PassResult]]  # computes forward passes of the transformers
PassKey = tuple[str, int]  # identifies a forward pass: its transformer's name, and its number within the step
Arguments = tuple[tuple[Any, ...], dict[str, Any]]  # the positional and keyword arguments of a call
GUIDANCE_PASSES: tuple[Pass, ...] = ("conditional", "unconditional")  # the guidance passes of a step, by number
PROMPT_ARGUMENT = "encoder_hidden_states"  # the argument in which Wan's transformers get the prompt


@dataclass(frozen=True)
class LoopState:
    """The state of a request between two sampler steps.

    Several stages may share one schedule. Steps are numbered over the whole schedule, and this stage runs the steps from
    `begin` up to `end`. A "pass" is one forward pass of a transformer; a guided step has two.

    - `taken`: the number of steps finished so far, including those of an earlier stage.
    - `carried`: what the next step needs from the last step: the transformer's prediction, the scheduler's output and
      state, the random generator's state, and the guidance difference if it is reused.
    - `result`: after the final step, the positional and keyword arguments of `vae.decode`.
    - `predrawn_noise`: before the first step, the initial noise and the generator's state after drawing it. Only Wan's noise is
      drawn ahead like this, on the host. The first step passes the noise to the pipeline as `latents`.
    - `initial_noise`: replaces `predrawn_noise` from the first step on. It has the initial noise from the pipeline's `prepare_latents`,
      and the generator's state after that call. Later steps reuse both instead of drawing the noise again.
    - `predicted_clean`: the clean latents that the last step predicted, for previews and drafts.
    - `block_cache`: the residuals that the transformer's blocks added in earlier passes. Step skipping reuses these residuals
      instead of computing the blocks.
    - `pass_inputs`: the transformer's arguments for each pass in `block_cache`, from which the residuals can be recomputed.
    - `guidance`: how each step is guided, if the request guides only some steps.
    """

    call: Sample
    end: int
    begin: int = 0
    taken: int = 0
    carried: Mapping[str, Any] | None = None
    result: Any = None
    predrawn_noise: tuple[Tensor, Tensor] | None = None
    initial_noise: tuple[Any, Tensor] | None = None
    predicted_clean: Tensor | None = None
    block_cache: Mapping[PassKey, BlockResiduals] = field(default_factory=dict[PassKey, BlockResiduals])
    pass_inputs: Mapping[PassKey, Arguments] = field(default_factory=dict[PassKey, Arguments])
    guidance: tuple[StepGuidance, ...] = ()

    @property
    def done(self) -> int:
        """The number of steps that this stage has finished. Unlike `taken`, it leaves out the steps of an earlier stage."""
        return self.taken - self.begin

    @property
    def total(self) -> int:
        return self.end - self.begin

    @property
    def rows(self) -> int:
        return min(self.call.passes, PASSES[self.guidance_at(self.taken)])

    @property
    def remembered(self) -> Mapping[Pass, Tensor]:
        """What the blocks have added to the video's tokens in the passes that are remembered for skipping."""
        return {GUIDANCE_PASSES[number]: each.other_blocks[0] for (_, number), each in self.block_cache.items()}

    def ask(self, pass_key: PassKey, arguments: Arguments) -> PassRequest:
        """Return a pass of the next step. One that should be skipped is computed if nothing is remembered for it."""
        asked = PassRequest(*pass_key, *arguments, self.call.loras, self.block_cache.get(pass_key))
        if (skips := self.call.schedule.skips) is None:
            return asked
        kind = GUIDANCE_PASSES[asked.number]
        return replace(
            asked,
            residuals=asked.residuals if skips.is_skipped(self.taken, kind) else None,
            caches_residuals=skips.stores_residual(self.taken, kind),
        )

    def guidance_at(self, step: int) -> StepGuidance:
        """Return how a step is guided. By default it computes all passes that the pipeline asks for."""
        return self.guidance[step] if step < len(self.guidance) else "computed"


def take_step(pipelines: PartialPipeline, state: LoopState, predict: Predict) -> LoopState:
    """Return the state after one more step, whose passes `predict` computes. The given state stays as it is."""
    return _run(pipelines, _Step(state, predict))


def passes_of(pipelines: PartialPipeline, state: LoopState) -> list[PassRequest]:
    """Return the passes of a state's next step without computing them. The state must have taken a step."""
    assert state.carried is not None, "only a step tells what predictions look like"
    passes: list[PassRequest] = []
    placeholder = PassResult(state.carried["prediction"])

    def note(asked: list[PassRequest]) -> list[PassResult]:
        passes.extend(asked)
        return [placeholder] * len(asked)

    _run(pipelines, _Step(state, note, only_asks=True))
    return passes


def skip_to_end(pipelines: PartialPipeline, state: LoopState) -> LoopState:
    """Return the state as if the last step of all had arrived where this one is heading. Computes no pass."""
    assert state.carried is not None, "only a step tells where the latents head"
    carried = {**state.carried, "stepped": (state.predicted_clean, *state.carried["stepped"][1:])}
    ended = replace(state, taken=state.end if state.call.high_steps is None else state.call.num_inference_steps, carried=carried)
    return _run(pipelines, _Step(ended, lambda asked: [PassResult(carried["prediction"])] * len(asked)))


def _run(pipelines: PartialPipeline, step: "_Step") -> LoopState:
    state = step.state
    pipeline, arguments = pipelines.sampler(state.call, generator=step.generator, stand_in=partial(_StandIn, step.answer))
    scheduler = pipeline.scheduler
    iterations = itertools.count()
    skipped = state.taken - 1
    type(pipeline).interrupt = property(lambda _: next(iterations) < skipped)  # the class is this call's own
    take_over(pipeline, "prepare_latents", partial(step.prepare, pipeline.prepare_latents))
    take_over(scheduler, "step", partial(step.advance, scheduler, scheduler.step))
    take_over(pipeline.vae, "decode", lambda *args, **kwargs: stop((args, kwargs)))
    if pipelines.pairs_passes:
        take_over(pipeline, "encode_prompt", partial(step.note_negative, pipeline, pipeline.encode_prompt))
    if pipelines.is_wan and state.initial_noise is not None:  # only `prepare_latents` reads the placeholder image
        take_over(pipeline.video_processor, "preprocess", lambda *_, **__: torch.empty(0))
    if state.predrawn_noise is not None:
        arguments = {**arguments, "latents": state.predrawn_noise[0]}
        step.generator.set_state(state.predrawn_noise[1])
    try:
        result = run(pipeline, arguments)
        return replace(step.state, result=result)
    finally:
        # These refer to themselves now, and would hold the step's tensors on the device until Python collects cycles.
        for each in (scheduler, pipeline.vae, pipeline):
            vars(each).clear()


class _StandIn:
    """What a pipeline gets as a transformer: it looks the same, and hands its calls to `answer`."""

    def __init__(self, answer: Callable[[str, tuple[Any, ...], dict[str, Any]], Any], name: str, transformer: Any) -> None:
        self._answer = answer
        self._name = name
        self._transformer = transformer

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transformer, name)

    def cache_context(self, *_: Any, **__: Any) -> AbstractContextManager[None]:
        """Skip the search of all modules for diffusers' own caches, which are never used."""
        return nullcontext()

    def __call__(self, *args: Any, return_dict: bool = True, **kwargs: Any) -> Any:
        sample = self._answer(self._name, args, kwargs)
        return Transformer2DModelOutput(sample=sample) if return_dict else (sample,)


class _Step:
    """Answers a pipeline at the places where it is taken over. `state` is the new one in the end."""

    def __init__(self, state: LoopState, predict: Predict, *, only_asks: bool = False) -> None:
        self.state = state
        self._predict = predict
        self._only_asks = only_asks
        self.generator = torch.Generator().manual_seed(state.call.seed)  # on the CPU, so that its noise is the same on every machine
        self._replayed = state.carried  # until the last finished iteration has been repeated
        self._guidance = state.guidance_at(state.taken)
        self._numbers = itertools.count()  # of the passes that the pipeline asks for
        self._negative: Callable[[], Tensor | None] = lambda: None
        self._predicted: dict[PassKey, PassResult] = {}
        self._pass_inputs: dict[PassKey, Arguments] = {}
        self._fresh: dict[str, Any] = {}  # the scheduler's attributes before its first step

    def prepare(self, prepare: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        prepared = self.state.initial_noise or (_at_first_level(prepare(*args, **kwargs), self.state.call), self.generator.get_state())
        self.state = replace(self.state, initial_noise=prepared, predrawn_noise=None)
        latents, noise = prepared
        self.generator.set_state(noise)
        return latents.clone() if isinstance(latents, Tensor) else latents  # Kandinsky writes into them

    def note_negative(self, pipeline: Any, encode: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        """Remember Wan's negative prompt. Its second pass differs from the first in nothing else, so both can be computed at once."""
        prompt, negative = encode(*args, **kwargs)
        self._negative = lambda: negative if pipeline.do_classifier_free_guidance else None
        return prompt, negative

    def answer(self, transformer: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        if self._replayed is not None:
            return self._replayed["prediction"]
        if self._guidance != "computed":
            return self._answer_with_one_pass(transformer, (args, kwargs))
        pass_key = transformer, next(self._numbers)
        if pass_key not in self._predicted:
            passes = {pass_key: (args, kwargs)}
            if (negative := self._negative()) is not None:
                passes[transformer, 1] = args, kwargs | {PROMPT_ARGUMENT: negative.to(kwargs[PROMPT_ARGUMENT].dtype)}
            self._compute(passes)
        return self._predicted[pass_key].sample

    def _answer_with_one_pass(self, transformer: str, arguments: Arguments) -> Tensor:
        """Answer both passes with the step's final prediction. The pipeline's guidance then adds exactly zero."""
        pass_key = transformer, 0
        if pass_key not in self._predicted:
            self._compute({pass_key: arguments})
        prediction = self._predicted[pass_key].sample
        if self._guidance == "none":
            return prediction
        scale = self.state.call.scales[transformer == TRANSFORMER_2]
        return prediction + (scale - 1) * self._difference()

    def _difference(self) -> Tensor:
        """Return the prediction with the prompt less that with the negative one: this step's, or the last that was computed."""
        if self._guidance == "computed":
            conditional, unconditional = self._predicted.values()
            return conditional.sample - unconditional.sample
        assert self.state.carried is not None, "a first step reuses nothing"
        return self.state.carried["difference"]

    def _compute(self, passes: Mapping[PassKey, Arguments]) -> None:
        state = self.state
        asked = [state.ask(pass_key, arguments) for pass_key, arguments in passes.items()]
        for pass_key, each, made in zip(passes, asked, self._predict(asked), strict=True):
            is_planned = state.call.schedule.skips is not None
            predicted = (
                PassResult(made.sample, (each.residuals or made.residuals) if each.caches_residuals else None) if is_planned else made
            )
            self._predicted[pass_key] = predicted
            if predicted.residuals is not None:
                is_known = predicted.residuals is state.block_cache.get(pass_key)
                self._pass_inputs[pass_key] = state.pass_inputs[pass_key] if is_known else _copied(*passes[pass_key])

    def advance(self, scheduler: Any, step: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        if getattr(scheduler, "begin_index", 0) is None:
            scheduler.set_begin_index(0)  # else it looks the first timestep up, and skips a step where a high shift makes two equal
        self._fresh = self._fresh or _attributes(scheduler)
        if (carried := self._replayed) is not None:
            self._replayed = None
            vars(scheduler).update({name: list(value) if isinstance(value, list) else value for name, value in carried["memory"].items()})
            self.generator.set_state(carried["noise"].cpu())
            return carried["stepped"]
        if self._only_asks:  # Kandinsky would write the step into the tensors of its passes
            stop()
        state = self.state
        taken = self.state.taken + 1
        steps = len(scheduler.timesteps)
        stepped = step(*args, **kwargs | ({"generator": self.generator} if state.call.schedule.sampler == "lcm" else {}))
        memory = {
            name: each for name, each in _attributes(scheduler).items() if isinstance(each, list) or each is not self._fresh.get(name)
        }
        *_, last = self._predicted.values()
        carried = {"prediction": last.sample, "stepped": stepped, "memory": memory, "noise": self.generator.get_state()}
        if state.guidance_at(taken) == "reused":
            carried["difference"] = self._difference()
        self.state = replace(
            state,
            taken=taken,
            end=steps if state.call.high_steps is None else state.end,
            carried=carried,
            predicted_clean=_predict_clean(scheduler, signature(step).bind(*args, **kwargs).arguments, stepped, step=state.taken),
            block_cache={pass_key: each.residuals for pass_key, each in self._predicted.items() if each.residuals is not None},
            pass_inputs=self._pass_inputs,
        )
        return stepped if taken == steps else stop()


def _at_first_level(prepared: Any, call: Sample) -> Any:
    """Scale a pipeline's first noise to the level at which the call begins. Pipelines that take an image return that after the noise."""
    if call.schedule.sigmas is None or (level := call.schedule.sigmas[0]) == 1:
        return prepared
    return level * prepared if isinstance(prepared, Tensor) else (level * prepared[0], *prepared[1:])


def _predict_clean(scheduler: Any, given: Mapping[str, Any], stepped: Sequence[Tensor], *, step: int) -> Tensor:
    """Return the clean latents that a step predicted. CogVideoX's schedulers return them; with all others the network gives a velocity."""
    if len(stepped) > 1 or not hasattr(scheduler, "sigmas"):
        return stepped[-1]
    return (given["sample"] + (scheduler.sigmas[-1] - scheduler.sigmas[step]) * given["model_output"]).to(stepped[0].dtype)


def _copied(args: tuple[Any, ...], kwargs: dict[str, Any]) -> Arguments:
    """Copy the tensors among a pass's arguments, since Kandinsky writes into them. Expanded ones become dense, so they can be saved."""

    def copy(value: Any) -> Any:
        if not isinstance(value, Tensor):
            return value
        return value.clone(memory_format=torch.contiguous_format if 0 in value.stride() else torch.preserve_format)

    return tuple(map(copy, args)), {name: copy(value) for name, value in kwargs.items()}


def _attributes(scheduler: Any) -> dict[str, Any]:
    """Schedulers have no public state. Their steps set attributes, and change lists in place."""
    return {name: value for name, value in vars(scheduler).items() if not callable(value)}
