"""Estimate how long sampling and decoding take on several GPUs (ranks), including the communication between them.

With sequence parallelism, the ranks exchange queries, keys and values before each self-attention, and exchange the
attention's output afterwards. Each exchange is a collective (an operation in which all ranks take part).

A "pass" is one forward pass of the transformer. A "vote" is a small collective on the CPUs, in which the ranks confirm
that none of them has failed, so that all can go on.

The section "Several GPUs for one video" of benchmarks/gpu-times.md gives the sources of the constants.
"""

import math
from dataclasses import dataclass, replace
from typing import Any

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.rehearsal.runner import StageNeeds, outlined
from aiprod.capacity.simulation.graph import sampling_of
from aiprod_components.calls import Pause, Sample
from aiprod_components.families.base import Family
from aiprod_components.families.division import GUIDANCE_PARALLEL, ParallelConfig
from aiprod_components.plan import Call, Work
from aiprod_components.values import VideoShape

TYPICAL_STAGE = "denoiser"  # the stage whose transformer is taken as typical for all sampling stages
MAX_RANKS = 8  # GPUs in a typical machine
TENSORS_PER_ATTENTION = 4  # tensors exchanged per self-attention: queries, keys, values and the result
COLLECTIVES_PER_ATTENTION = 2  # one before and one after a self-attention; attention from audio to video needs two more
# Each exchanged byte is read and written in GPU memory twice: to pack it for sending, and to reorder it on arrival.
ACCESSES_PER_BYTE = 4
GRAPH_ACCESSES_PER_BYTE = 2  # with CUDA graphs, one more read and write copy the byte into the graph's fixed buffer
LINK_EFFICIENCY = 0.8  # fraction of NVLink's bandwidth that collectives reach
VOTE_SECONDS = 225e-6  # the CPU time of a vote is VOTE_SECONDS * (1 + log2(ranks))
STEP_VOTES = 4  # votes per sampler step; each pass adds one more
PARALLEL_GUIDANCE_VOTES = 3  # further votes per step when each half of the ranks runs one guidance pass
STEP_DISPATCH_SECONDS = 5e-3  # assumed time to send a step to the ranks and collect its result
# The assumed factor by which a decode on several GPUs does more work in total than on one GPU. The tiles overlap, and
# do not divide evenly among the GPUs.
TILED_DECODE_FACTOR = 1.5


@dataclass(frozen=True)
class TransformerSizes:
    """Holds the sizes that decide a transformer's sequence-parallel traffic.

    `token_bytes` is the size of one token's query in self-attention. Its key and its value have the same size.
    If audio attends to video, the ranks also exchange one more key and value for every video token. `audio_attention_bytes` is the
    size of each of those two, and 0 for a model without such attention.
    """

    blocks: int
    token_bytes: int
    audio_attention_bytes: int = 0

    @property
    def collectives_per_pass(self) -> int:
        """The number of collectives in one pass, including a last one that gathers the result."""
        return self.blocks * COLLECTIVES_PER_ATTENTION * (2 if self.audio_attention_bytes else 1) + 1

    @property
    def exchanged_bytes(self) -> int:
        """The bytes that one pass exchanges for each token."""
        return self.blocks * (TENSORS_PER_ATTENTION * self.token_bytes + 2 * self.audio_attention_bytes)


@dataclass(frozen=True)
class Parallelism:
    """Describes how a family's samplers divide a step among ranks."""

    division: ParallelConfig | None = None  # by tokens, by guidance passes, or both; None: the family cannot use several ranks
    transformer: TransformerSizes | None = None  # set only if the ranks can divide tokens
    uses_cuda_graphs: bool = False  # whether the family uses CUDA graphs

    @property
    def rank_counts(self) -> tuple[int, ...]:
        """The numbers of ranks that a group can have."""
        return tuple(count for count in range(2, MAX_RANKS + 1) if self.division is not None and self.division.allows_ranks(count))

    @property
    def guidance_parallel_rank_counts(self) -> tuple[int, ...]:
        """The `rank_counts` at which each half of the ranks runs one guidance pass."""
        return tuple(count for count in self.rank_counts if self.division is not None and self.division.divides_passes(count))

    def seconds(self, call: Call[Any], work: Work, needs: StageNeeds, gpu: GPUKind, *, ranks: int) -> float:
        """Return how long a sampling takes on this many ranks."""
        assert self.division is not None, "only a family that takes ranks is priced on them"
        has_halves = self.division.divides_passes(ranks)
        passes = _passes_at_once(call, work) if has_halves else 1.0
        steps = sampling_of(call)[0]
        # The ranks that divide a pass, with the fraction of all passes that they compute one after the other.
        in_pairs = self.division.ranks_per_guided_pass(ranks), (passes - 1) / passes
        alone = self.division.ranks_per_unguided_pass(ranks), (2 - passes) / passes
        on_gpu = 0.0
        on_host = steps * (STEP_VOTES + has_halves * PARALLEL_GUIDANCE_VOTES) * vote_seconds(ranks)
        for tokens, fraction in (in_pairs, alone):
            on_gpu += fraction * needs.gpu_seconds(gpu) / tokens
            on_host += fraction * needs.launch_seconds(gpu)  # a fraction of the tokens takes as many kernels as all
            if self.transformer is not None and tokens > 1 and fraction:
                count = fraction * work.network_calls
                own = count * self.transformer.exchanged_bytes * work.tokens / tokens
                moves = ACCESSES_PER_BYTE + self.uses_cuda_graphs * GRAPH_ACCESSES_PER_BYTE
                on_gpu += _sending_seconds(own * (1 - 1 / tokens), gpu) + gpu.seconds(flops=0, moved_bytes=moves * own)
                on_host += count * (vote_seconds(tokens) + self.transformer.collectives_per_pass * self._exchange_seconds(gpu))
        return max(on_gpu, on_host) + steps * STEP_DISPATCH_SECONDS

    def _exchange_seconds(self, gpu: GPUKind) -> float:
        """An exchange is taken to cost its host as much as a fused function. It cuts a CUDA graph, whose next piece costs that again."""
        assert gpu.speeds is not None, "only GPUs of known speed get ranks"
        return (1 + self.uses_cuda_graphs) * gpu.speeds.host_seconds(is_fused=True)


def vote_seconds(ranks: int) -> float:
    """Return how long the hosts of this many ranks take to agree that all can go on."""
    return VOTE_SECONDS * (1 + math.log2(ranks))


def decoding_seconds(video: VideoShape, needs: StageNeeds, gpu: GPUKind, *, ranks: int) -> float:
    """Return how long a decoder's ranks take. Each is taken to launch as many kernels as one GPU, and sends its pixels in 16 bits."""
    sending = _sending_seconds(TILED_DECODE_FACTOR * 3 * 2 * video.pixels * (1 - 1 / ranks), gpu)
    return max(TILED_DECODE_FACTOR * needs.gpu_seconds(gpu) / ranks + sending, needs.launch_seconds(gpu)) + STEP_DISPATCH_SECONDS


def parallelism_of(family: Family) -> Parallelism:
    """Return what the ranks of a family divide; nothing if it takes none."""
    if family.sharing_error(TYPICAL_STAGE) is not None:
        return Parallelism()
    if family.parallelism.parallel == GUIDANCE_PARALLEL:
        return Parallelism(family.parallelism)
    network: Any = outlined(family).load(family.networks_of(TYPICAL_STAGE)[0])
    config = network.config
    heads = math.gcd(config.num_attention_heads, config.get("audio_num_attention_heads", 0))
    number_bytes = 4 if family.options.dtype_name == "float32" else 2
    token_bytes = config.num_attention_heads * config.attention_head_dim * number_bytes
    audio_attention_bytes = config.get("audio_num_attention_heads", 0) * config.get("audio_attention_head_dim", 0) * number_bytes
    transformer = TransformerSizes(config.num_layers, token_bytes, audio_attention_bytes)
    return Parallelism(
        replace(family.parallelism, heads=heads), transformer, uses_cuda_graphs=getattr(family.options, "cuda_graphs", False)
    )


def _passes_at_once(call: Call[Any], work: Work) -> float:
    """Return how many passes an average step gives to the two halves of the ranks."""
    whole = call.call if isinstance(call, Pause) else call
    if isinstance(whole, Sample) and whole.schedule.partial_guidance is None:
        return min(whole.passes, 2)
    return min(max(work.network_calls / max(sampling_of(call)[0], 1), 1), 2)


def _sending_seconds(size: float, gpu: GPUKind) -> float:
    """Without NVLink, bytes go to RAM and from there to the other GPU."""
    return size / (LINK_EFFICIENCY * gpu.nvlink * 1e9) if gpu.nvlink else 2 * gpu.copy_seconds(size)
