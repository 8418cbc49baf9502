"""Compute the transformer's forward passes that a diffusers pipeline requests.

This module adds LoRAs, batching, execution on several GPUs, and the skipping of blocks (`stages/block_cache.py`).
"""

import math
from collections.abc import Hashable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple

import torch
import torch.distributed as dist
from torch import Tensor

from aiprod_components.architectures.diffusers.builds import BATCHED_ARGUMENTS
from aiprod_components.architectures.diffusers.cache import route_blocks, running_blocks
from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.parts import load_part
from aiprod_components.architectures.diffusers.sequence import shard_tokens
from aiprod_components.architectures.diffusers.sparse_attention import attend_sparsely
from aiprod_components.architectures.diffusers.wan_blocks import fuse_blocks, project_padding_once, sharing_first_attention
from aiprod_components.architectures.hf.fuser import make_fuser
from aiprod_components.architectures.hf.prepare import prepare_transformer
from aiprod_components.architectures.hf.token_shards import Shards, check_heads
from aiprod_components.calls import LoraUse
from aiprod_components.errors import ConfigError
from aiprod_components.families.division import BOTH_PARALLEL, GUIDANCE_PARALLEL
from aiprod_components.families.weight_sizes import StageNetwork
from aiprod_components.kernels.fused import plain_forms
from aiprod_components.lora.fuser import LoraFuser
from aiprod_components.stages.block_cache import BlockResiduals, BlockRunner
from aiprod_components.stages.distributed.rank_votes import run_on_half_of_ranks, vote_ready
from aiprod_components.stages.distributed.subgroups import computing_subgroup
from aiprod_components.stages.shared_networks import load_once
from aiprod_components.stages.stage_loras import StageLoras


@dataclass(frozen=True)
class PassRequest:
    """One forward pass that a pipeline requests from a transformer.

    A sampler step can have several passes, such as one with the prompt and one with the negative prompt.
    `number` is the index of this pass within its step.

    Two fields serve step skipping. A residual is the output of the transformer's blocks minus their input.

    - `residuals`: those cached in an earlier step, which may be added to the input instead of running the blocks.
      If this is None, all blocks run. Otherwise `BlockRunner` decides.
    - `caches_residuals`: whether to return this pass's residuals, so that a later step can reuse them.
    """

    transformer: str  # the part's name: "transformer" or "transformer_2"
    number: int
    args: tuple[Any, ...]
    kwargs: Mapping[str, Any]
    loras: tuple[LoraUse, ...]
    residuals: BlockResiduals | None = None
    caches_residuals: bool = False

    @property
    def rows(self) -> dict[str, Tensor]:
        """The keyword arguments that have a batch dimension. A "row" is one entry along that dimension."""
        return {name: self.kwargs[name] for name in BATCHED_ARGUMENTS if self.kwargs.get(name) is not None}

    def with_rows(self, rows: Mapping[str, Tensor]) -> "PassRequest":
        return replace(self, kwargs={**self.kwargs, **rows})


class PassResult(NamedTuple):
    """The result of a forward pass: the transformer's output, and what to cache for later steps."""

    sample: Any  # a tensor, or a list for Z-Image
    residuals: BlockResiduals | None = None


class Transformers:
    """The transformers of a stage, on one device."""

    def __init__(self, family: DiffusersFamily, stage: str, device: torch.device) -> None:
        self._family = family
        options = family.options
        self._shards: dict[str, Shards] = {}  # for each transformer with sequence parallelism, how its tokens are sharded
        self._is_fused = family.transformer_layout.has_wan_layers and not options.reference
        self.modules: dict[str, Any] = {}
        self._loras: dict[str, StageLoras] = {}
        for name in family.networks_of(stage):
            fuser = load_once(StageNetwork(family, stage, name), partial(self._load, name, device), device=device)
            self.modules[name] = fuser.model
            self._loras[name] = StageLoras(family, fuser)
        self.parallelism = family.parallelism  # how ranks divide the work: by tokens, by guidance passes, or both
        if family.transformer_layout.has_wan_layers:
            # Ask the loaded networks for their number of heads, since a config file may omit it.
            head_counts = [module.config.num_attention_heads for module in self.modules.values()]
            self.parallelism = replace(self.parallelism, heads=math.gcd(*head_counts))

    def _load(self, name: str, device: torch.device) -> LoraFuser:
        options = self._family.options
        transformer = load_part(self._family, name)
        if self._family.sparse is not None:
            attend_sparsely(transformer, self._family.sparse)
        if self._is_fused:
            fuse_blocks(transformer)
            if not (options.compile or options.cuda_graphs):  # a prompt of another length would be compiled or captured anew
                project_padding_once(transformer)
        fuser = make_fuser(prepare_transformer(transformer, options, device=device), self._family, device=device)
        route_blocks(transformer, self._family.transformer_layout)
        return fuser

    def share(self, group: dist.ProcessGroup) -> None:
        """Compute only this rank's shard from now on. Raises ConfigError if the work cannot be divided among this many ranks."""
        family = self._family
        parallelism = self.parallelism
        count = group.size()
        if parallelism.parallel == GUIDANCE_PARALLEL:
            if not parallelism.allows_ranks(count):
                raise ConfigError(f"ranks of {family.name} divide the two passes of guidance, and there are {count}; take 2")
            return
        if parallelism.parallel == BOTH_PARALLEL and count % 2:
            raise ConfigError(f"parallel: both gives each pass of guidance half of the ranks, and there are {count}; take an even number")
        check_heads(parallelism.heads, ranks=parallelism.ranks_per_guided_pass(count))
        self._shards = {name: shard_tokens(module, group) for name, module in self.modules.items()}

    def predict(self, passes: Sequence[PassRequest]) -> list[PassResult]:
        """Compute the passes of one step of requests that skip alike. Where the model can, the same pass of all is one batch."""
        batches: dict[Hashable, list[int]] = {}
        # With the option `cache`, passes are not batched, since each request must decide by itself what to skip.
        can_batch = self._family.transformer_layout.can_batch and not self._family.options.cache
        for index, request in enumerate(passes):
            batches.setdefault((request.transformer, request.number) if can_batch else index, []).append(index)
        joined = [_join([passes[index] for index in indices]) for indices in batches.values()]
        subgroup = computing_subgroup()
        with plain_forms(self._family.options.reference):
            if subgroup is not None and self.parallelism.divides_passes(subgroup.group.size()):
                made = self._compute_in_halves(joined, subgroup.group)
            else:
                made = self._compute_sequentially(joined)
        by_index: dict[int, PassResult] = {}
        for indices, each in zip(batches.values(), made, strict=True):
            parts = [each] if len(indices) == 1 else _divide(each, [passes[index] for index in indices])
            by_index |= zip(indices, parts, strict=True)
        return [by_index[index] for index in range(len(passes))]

    def _compute_sequentially(self, passes: Sequence[PassRequest]) -> list[PassResult]:
        """Compute one pass after the other. Neighbours that differ by their prompts alone share what comes before the prompt."""
        groups: list[list[PassRequest]] = []
        for request in passes:
            if self._is_fused and groups and _begin_alike(groups[-1][0], request):
                groups[-1].append(request)
            else:
                groups.append([request])
        made: list[PassResult] = []
        for group in groups:
            with sharing_first_attention(self.modules[group[0].transformer]) if len(group) > 1 else nullcontext():
                made += map(self._compute, group)
        return made

    def _compute_in_halves(self, passes: Sequence[PassRequest], group: dist.ProcessGroup) -> list[PassResult]:
        """Let each half of the ranks compute one of two passes, or half of the rows of one."""
        half = 2 * group.rank() // group.size()

        def compute(own: PassRequest) -> tuple[PassResult, PassResult]:
            return _exchange(run_on_half_of_ranks(partial(self._compute, own)), group)

        if all(request.residuals is None for request in passes):  # a skipped pass leaves nothing to divide
            batches_guidance = self._family.transformer_layout.batches_guidance
            if batches_guidance and all(len(request.kwargs["hidden_states"]) % 2 == 0 for request in passes):
                halves = [request.with_rows({name: rows.chunk(2)[half] for name, rows in request.rows.items()}) for request in passes]
                return [_as_rows(*compute(own)) for own in halves]
            if len(passes) == 2 and passes[0].number != passes[1].number:
                return list(compute(replace(passes[half], caches_residuals=any(request.caches_residuals for request in passes))))
        if self.parallelism.can_split_tokens(group.size()):
            return self._compute_sequentially(passes)
        return run_on_half_of_ranks(lambda: list(map(self._compute, passes)))

    def _compute(self, request: PassRequest) -> PassResult:
        family = self._family
        module = self.modules[request.transformer]
        loras = self._loras[request.transformer]
        uses = [use for use in request.loras if family.lora_changes(use.name, request.transformer)]
        loras.load(uses)
        shards = self._shards.get(request.transformer)
        runner = BlockRunner([request.residuals], threshold=family.options.cache, caches_residuals=request.caches_residuals, shards=shards)
        with loras.apply_unfused([uses]), running_blocks(runner, module, family.transformer_layout):
            sample = module(*request.args, **request.kwargs, return_dict=True).sample
        return PassResult(sample, None if runner.is_skipped else runner.residuals[0])


def _begin_alike(one: PassRequest, other: PassRequest) -> bool:
    """Compare the latents and timesteps of two passes by their values: other ranks get copies, and all must decide alike."""
    if one.number == other.number or (one.transformer, one.loras) != (other.transformer, other.loras):
        return False
    return all(torch.equal(one.kwargs[name], other.kwargs[name]) for name in ("timestep", "hidden_states"))


def _join(passes: Sequence[PassRequest]) -> PassRequest:
    """Return passes as rows of one. A single one is not copied: another memory layout changes the order in which kernels sum."""
    first = passes[0]
    if len(passes) == 1:
        return first
    joined = first.with_rows({name: torch.cat([each.rows[name] for each in passes]) for name in first.rows})
    return replace(
        joined,
        residuals=_join_residuals([each.residuals for each in passes]),
        caches_residuals=any(each.caches_residuals for each in passes),
    )


def _divide(made: PassResult, passes: Sequence[PassRequest]) -> list[PassResult]:
    """Return the rows of each joined pass as copies, so that a request does not keep the others' rows alive."""
    parts = [PassResult(rows.clone()) for rows in made.sample.chunk(len(passes))]
    if made.residuals is None:
        return parts
    return [
        PassResult(part.sample, _as_residuals(added.clone())) if request.caches_residuals else part
        for request, part, added in zip(passes, parts, made.residuals.other_blocks[0].chunk(len(passes)), strict=True)
    ]


def _as_residuals(added: Tensor) -> BlockResiduals:
    return BlockResiduals((), (added,))


def _join_residuals(rows: Sequence[BlockResiduals | None]) -> BlockResiduals | None:
    added = [each.other_blocks[0] for each in rows if each is not None]
    return _as_residuals(torch.cat(added)) if added else None


def _as_rows(first: PassResult, second: PassResult) -> PassResult:
    return PassResult(torch.cat([first.sample, second.sample]), _join_residuals([first.residuals, second.residuals]))


def _exchange(own: PassResult, group: dist.ProcessGroup) -> tuple[PassResult, PassResult]:
    """Return the predictions of both halves of the ranks, each with what it remembers."""
    samples = _of_both_halves(own.sample, group)
    residuals = (None, None) if own.residuals is None else map(_as_residuals, _of_both_halves(own.residuals.other_blocks[0], group))
    first, second = map(PassResult, samples, residuals, strict=True)
    return first, second


def _of_both_halves(own: Tensor, group: dist.ProcessGroup) -> list[Tensor]:
    """Return the tensor of the first half of the ranks, and that of the second."""
    half = group.size() // 2
    both = [own.clone(memory_format=torch.contiguous_format) for _ in range(2)]
    vote_ready(group)
    for number, tensor in enumerate(both):
        dist.broadcast(tensor, group=group, group_src=number * half)
    if group.rank() < half:
        both[0] = own  # its layout in memory decides the order of later sums
    return both
