"""the passes that pipelines ask for -> a denoiser's transformers, with LoRAs, the cache, batches and ranks -> predictions"""

from collections.abc import Hashable, Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple

import torch
import torch.distributed as dist
from torch import Tensor

from aiprod_components.architectures.diffusers.builds import ROWS
from aiprod_components.architectures.diffusers.cache import cached_pass, recorded_pass, route_blocks, skipped_pass
from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.options import SEQUENCE
from aiprod_components.architectures.diffusers.parts import load_part
from aiprod_components.architectures.diffusers.sequence import share_tokens
from aiprod_components.architectures.diffusers.wan_blocks import fuse_blocks, project_padding_once, sharing_first_attention
from aiprod_components.architectures.hf.fuser import make_fuser
from aiprod_components.architectures.hf.prepare import prepare_transformer
from aiprod_components.architectures.hf.token_shares import Shares
from aiprod_components.calls import LoraUse
from aiprod_components.errors import ConfigError
from aiprod_components.families.weight_sizes import StageNetwork
from aiprod_components.kernels.fused import plain_forms
from aiprod_components.models.lora_fuser import LoraFuser
from aiprod_components.stages.block_cache import Computed
from aiprod_components.stages.rank_group import agree
from aiprod_components.stages.shared_networks import load_once
from aiprod_components.stages.stage_loras import StageLoras


@dataclass(frozen=True)
class Asked:
    """A pipeline's call of a transformer: the `number`th of its step.

    With the option `cache`, `computed` is what that remembers of the pass. Without it, a pass that has `computed` is skipped,
    and one that `remembers` returns what its blocks have added.
    """

    transformer: str
    number: int
    args: tuple[Any, ...]
    kwargs: Mapping[str, Any]
    loras: tuple[LoraUse, ...]
    computed: Computed | None = None
    remembers: bool = False

    @property
    def rows(self) -> dict[str, Tensor]:
        return {name: value for name in ROWS if (value := self.kwargs.get(name)) is not None}

    def with_rows(self, rows: Mapping[str, Tensor]) -> "Asked":
        return replace(self, kwargs={**self.kwargs, **rows})


class Predicted(NamedTuple):
    sample: Any  # a tensor; of Z-Image a list
    computed: Computed | None = None


class Transformers:
    """The transformers of a stage, on one device."""

    def __init__(self, family: DiffusersFamily, stage: str, device: torch.device) -> None:
        self._family, options = family, family.options
        self._pair: dist.ProcessGroup | None = None
        self._shares: dict[str, Shares] = {}  # of each transformer whose tokens ranks divide
        self._is_fused = family.build.shares_tokens and not options.reference
        self.modules: dict[str, Any] = {}
        self._loras: dict[str, StageLoras] = {}
        for name in family.networks_of(stage):
            fuser = load_once(StageNetwork(family, stage, name), partial(self._load, name, device), device=device)
            self.modules[name] = fuser.model
            self._loras[name] = StageLoras(family, fuser)

    def _load(self, name: str, device: torch.device) -> LoraFuser:
        options = self._family.options
        transformer = load_part(self._family, name)
        if self._is_fused:
            fuse_blocks(transformer)
            if not options.compile:  # a prompt of another length would be compiled anew
                project_padding_once(transformer)
        fuser = make_fuser(prepare_transformer(transformer, options, device=device), self._family, device=device)
        route_blocks(transformer, self._family.build)
        return fuser

    def share(self, group: dist.ProcessGroup) -> None:
        """Do only this rank's share from now on. Raises ConfigError when this many ranks cannot share the work."""
        if self._family.parallel == SEQUENCE:
            self._shares = {name: share_tokens(module, group) for name, module in self.modules.items()}
        elif group.size() == 2:
            self._pair = group
        else:
            raise ConfigError(f"ranks of {self._family.name} divide the two passes of guidance, and there are {group.size()}; take 2")

    def predict(self, passes: Sequence[Asked]) -> list[Predicted]:
        """Compute the passes of one step of requests that skip alike. Where the model can, the same pass of all is one batch."""
        batches: dict[Hashable, list[int]] = {}
        joins = self._family.build.has_rows and not self._family.options.cache  # else requests would decide together what to skip
        for place, asked in enumerate(passes):
            batches.setdefault((asked.transformer, asked.number) if joins else place, []).append(place)
        joined = [_join([passes[place] for place in places]) for places in batches.values()]
        with plain_forms(self._family.options.reference):
            made = self._compute_in_turn(joined) if self._pair is None else self._compute_in_pairs(joined, self._pair)
        by_place: dict[int, Predicted] = {}
        for places, each in zip(batches.values(), made, strict=True):
            parts = [each] if len(places) == 1 else _divide(each, [passes[place] for place in places])
            by_place |= zip(places, parts, strict=True)
        return [by_place[place] for place in range(len(passes))]

    def _compute_in_turn(self, passes: Sequence[Asked]) -> list[Predicted]:
        """Compute one pass after the other. Neighbours that differ by their prompts alone share what comes before the prompt."""
        groups: list[list[Asked]] = []
        for asked in passes:
            if self._is_fused and groups and _begin_alike(groups[-1][0], asked):
                groups[-1].append(asked)
            else:
                groups.append([asked])
        made: list[Predicted] = []
        for group in groups:
            with sharing_first_attention(self.modules[group[0].transformer]) if len(group) > 1 else nullcontext():
                made += map(self._compute, group)
        return made

    def _compute_in_pairs(self, passes: Sequence[Asked], pair: dist.ProcessGroup) -> list[Predicted]:
        """Return the predictions on rank 0. Each rank computes one of two passes, or half of the rows of one."""
        if any(asked.computed is not None for asked in passes):  # a skipped pass leaves nothing to divide
            return list(map(self._compute, passes))
        if self._family.build.guides_in_rows and all(len(asked.kwargs["hidden_states"]) % 2 == 0 for asked in passes):
            halves = [asked.with_rows({name: rows.chunk(2)[pair.rank()] for name, rows in asked.rows.items()}) for asked in passes]
            return [_as_rows(*_exchange(self._compute(half), pair)) for half in halves]
        if len(passes) == 2 and passes[0].number != passes[1].number:
            own = replace(passes[pair.rank()], remembers=any(asked.remembers for asked in passes))
            return list(_exchange(self._compute(own), pair))
        return list(map(self._compute, passes))

    def _compute(self, asked: Asked) -> Predicted:
        family, module = self._family, self.modules[asked.transformer]
        loras = self._loras[asked.transformer]
        uses = [use for use in asked.loras if family.lora_changes(use.name, asked.transformer)]
        loras.load(uses)
        forward = partial(module, *asked.args, **asked.kwargs, return_dict=True)
        shares = self._shares.get(asked.transformer)  # a request remembers all tokens, so that it can go on with other ranks
        with loras.beside([uses]):
            if family.options.cache:
                with cached_pass(module, family.build, asked.computed, threshold=family.options.cache) as cached:
                    return Predicted(forward().sample, cached.computed)
            if asked.computed is not None:
                (added,) = asked.computed.added
                with skipped_pass(module, family.build, lambda: added if shares is None else shares.of(added, dim=1)):
                    return Predicted(forward().sample)
            if not asked.remembers:
                return Predicted(forward().sample)
            with recorded_pass(module, family.build) as recorded:
                sample = forward().sample
            return Predicted(sample, _as_computed(recorded.added if shares is None else shares.all_tokens(recorded.added)))


def _begin_alike(one: Asked, other: Asked) -> bool:
    """Compare the latents and timesteps of two passes by their values: other ranks get copies, and all must decide alike."""
    if one.number == other.number or (one.transformer, one.loras) != (other.transformer, other.loras):
        return False
    return all(torch.equal(one.kwargs[name], other.kwargs[name]) for name in ("timestep", "hidden_states"))


def _join(passes: Sequence[Asked]) -> Asked:
    """Return passes as rows of one. A single one is not copied: another memory layout changes the order in which kernels sum."""
    first = passes[0]
    if len(passes) == 1:
        return first
    joined = first.with_rows({name: torch.cat([each.rows[name] for each in passes]) for name in first.rows})
    return replace(joined, computed=_join_computed([each.computed for each in passes]), remembers=any(each.remembers for each in passes))


def _divide(made: Predicted, passes: Sequence[Asked]) -> list[Predicted]:
    """Return the rows of each joined pass as copies, so that a request does not keep the others' rows alive."""
    parts = [Predicted(rows.clone()) for rows in made.sample.chunk(len(passes))]
    if made.computed is None:
        return parts
    return [
        Predicted(part.sample, _as_computed(added.clone())) if asked.remembers else part
        for asked, part, added in zip(passes, parts, made.computed.added[0].chunk(len(passes)), strict=True)
    ]


def _as_computed(added: Tensor) -> Computed:
    return Computed((), (added,))


def _join_computed(rows: Sequence[Computed | None]) -> Computed | None:
    added = [each.added[0] for each in rows if each is not None]
    return _as_computed(torch.cat(added)) if added else None


def _as_rows(first: Predicted, second: Predicted) -> Predicted:
    return Predicted(torch.cat([first.sample, second.sample]), _join_computed([first.computed, second.computed]))


def _exchange(own: Predicted, pair: dist.ProcessGroup) -> tuple[Predicted, Predicted]:
    """Return this rank's prediction and that of rank 1, each with what it remembers."""
    _, sample = _with_second(own.sample, pair)
    if own.computed is None:
        return own, Predicted(sample)
    _, added = _with_second(own.computed.added[0], pair)
    return own, Predicted(sample, _as_computed(added))


def _with_second(own: Tensor, pair: dist.ProcessGroup) -> tuple[Tensor, Tensor]:
    """Return this rank's tensor and that of rank 1."""
    second = own.clone(memory_format=torch.contiguous_format)
    agree(pair)
    dist.broadcast(second, src=1, group=pair)
    return own, second
