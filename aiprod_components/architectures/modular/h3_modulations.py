"""Precompute MiniMax-H3's AdaLN modulations for all sampler steps, so that the AdaLN weights can stay off the GPU.

Two fifths of H3's weights are in the blocks' `adaln_proj` layers, whose only input is the noise level. With the
option `offload: conditioning`, these weights stay in RAM. They are copied to the GPU only once for each
combination of a noise schedule and LoRAs.
"""

from collections.abc import Hashable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.func import functional_call

from aiprod_components.architectures.modular.inputs import Values
from aiprod_components.byte_cache import ByteCache
from aiprod_components.kernels.graphs import outside_graphs

CACHE_BYTES = 4e9  # RAM for cached modulations; the default schedule takes 1 GB

# One block's modulation in one step. The 6 rows are a shift, a scale and a gate, for attention and for the
# feed-forward layer. G is the number of token groups, each with its own modulation, and D is the model's width.
Modulation = Float[Tensor, "6 G D"]
Table = Sequence[Sequence[Modulation]]  # a whole schedule's modulations: table[block][step]


class PrecomputedProjection(nn.Module):
    """Replaces a block's `adaln_proj`, and returns the `modulation` that `Modulations.for_step` has set for the step."""

    def __init__(self, projection: Any) -> None:
        super().__init__()
        self.linear: nn.Module = projection.linear  # kept under this name, by which LoRAs address the layer
        self._projection = (projection,)  # in a tuple: as a submodule, its weights would be listed twice
        self.modulation: Modulation | None = None

    @outside_graphs
    def forward(self, _: Tensor) -> tuple[Tensor, ...]:
        assert self.modulation is not None, "a pass runs inside of Modulations.for_step"
        return self.modulation.unbind()

    def compute(self, embeddings: Sequence[Float[Tensor, "T E"]]) -> list[Modulation]:
        """Return the modulation for each step's timestep embedding, in RAM.

        A step's embedding has a row of width E for each of the T timesteps that the step's tokens have.
        Steps are computed one by one, because a single matmul for all would round differently from diffusers.
        """
        (projection,) = self._projection
        tensors = (*projection.named_parameters(), *projection.named_buffers())
        weights = {name: each.to(embeddings[0].device) for name, each in tensors}
        return [torch.stack(functional_call(projection, weights, (each,))).cpu() for each in embeddings]


class Modulations:
    """Caches the modulations of a transformer's blocks for the most recently used schedules."""

    def __init__(self, transformer: Any, device: torch.device) -> None:
        """Move the transformer from RAM to the device, except for the blocks' `adaln_proj` layers."""
        blocks = list(transformer.transformer_blocks)
        self._projections = [PrecomputedProjection(block.adaln_proj) for block in blocks]
        # Detach the projections while the transformer moves, so that their weights stay in RAM.
        for block in blocks:
            block.adaln_proj = None
        transformer.to(device)
        for block, projection in zip(blocks, self._projections, strict=True):
            block.adaln_proj = projection
        self._embedding: tuple[Any, Any] = transformer.time_proj, transformer.time_embedder
        self._tables = ByteCache[Hashable, Table](CACHE_BYTES)

    @contextmanager
    def for_step(self, values: Values, *, step: int, loras: Hashable) -> Iterator[None]:
        """Give the blocks the modulations of a step. The `loras` must be active."""
        times = [each for each, _ in values["row_timestep_plan"]]
        table = self._table_of(times, loras)
        try:
            for projection, by_step in zip(self._projections, table, strict=True):
                projection.modulation = by_step[step].to(times[step].device)
            yield
        finally:
            for projection in self._projections:
                projection.modulation = None

    def _table_of(self, times: Sequence[Tensor], loras: Hashable) -> Table:
        key = tuple(map(len, times)), tuple(torch.cat(list(times)).tolist()), loras
        if (table := self._tables.get(key)) is None:
            table = self._compute(times)
            size = sum(each.nbytes for by_step in table for each in by_step)
            self._tables.put(key, table, nbytes=size, needed=[key])
        return table

    def _compute(self, times: Sequence[Tensor]) -> Table:
        project, embed = self._embedding
        dtype = next(embed.parameters()).dtype
        embeddings = [embed(project(each).to(dtype)) for each in times]
        return [projection.compute(embeddings) for projection in self._projections]
