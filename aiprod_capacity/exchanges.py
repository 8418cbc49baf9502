"""a sampling on one card -> its seconds on several ranks, with what they exchange

Ranks that divide the tokens exchange queries, keys and values before each self-attention, and its result after it.
docs/capacity-benchmarks.md, "Several cards for one video", has the sources of the constants.
"""

import math
from dataclasses import dataclass, replace
from typing import Any

from aiprod_capacity.cards import CardKind
from aiprod_capacity.graph import sampling_of
from aiprod_capacity.rehearsal import StageNeeds, outlined
from aiprod_components.calls import Pause, Sample
from aiprod_components.families.base import Family
from aiprod_components.families.division import GUIDANCE, Division
from aiprod_components.plan import Call, Work
from aiprod_components.values import VideoShape

STAGE = "denoiser"  # whose transformer stands for those of all samplers
MOST_RANKS = 8  # the cards of a usual machine
TENSORS = 4  # that a self-attention exchanges
EXCHANGES = 2  # in which it does so
MOVES = 4  # of each exchanged byte in the card's own memory: it is read and written to join it, and again to order it
OF_LINK = 0.8  # of NVLink's bandwidth, which collectives reach
VOTE_SECONDS = 300e-6  # of the hosts before each exchange; assumed
ORDER_SECONDS = 5e-3  # to send the ranks a step and to collect it; assumed
TILE_WORK = 1.5  # of a decoder's ranks together, beside one GPU: their tiles overlap, and do not divide evenly; assumed


@dataclass(frozen=True)
class Transformer:
    """A transformer whose tokens ranks can divide: its blocks, and the bytes of a token."""

    blocks: int
    token_bytes: int


@dataclass(frozen=True)
class Sharing:
    """How the ranks of a family's samplers divide a step (None: they take no ranks), and the `transformer` if they divide its tokens."""

    division: Division | None = None
    transformer: Transformer | None = None

    @property
    def sizes(self) -> tuple[int, ...]:
        """The numbers of ranks that a group can have."""
        return tuple(count for count in range(2, MOST_RANKS + 1) if self.division is not None and self.division.takes(count))

    def seconds(self, call: Call[Any], work: Work, needs: StageNeeds, card: CardKind, *, ranks: int) -> float:
        """Return how long a sampling takes on so many ranks."""
        assert self.division is not None, "only a family that takes ranks is priced on them"
        passes = _passes_at_once(call, work) if self.division.divides_passes(ranks) else 1.0
        # The ranks that divide a pass, with the share of all passes that they compute one after the other.
        in_pairs = self.division.ranks_of_pair(ranks), (passes - 1) / passes
        alone = self.division.ranks_of_single(ranks), (2 - passes) / passes
        on_card = 0.0
        on_host = 0.0
        for tokens, share in (in_pairs, alone):
            on_card += share * needs.card_seconds(card) / tokens
            on_host += share * needs.launch_seconds(card)  # a share of the tokens takes as many kernels as all
            if self.transformer is not None and tokens > 1 and share:
                attentions = share * self.transformer.blocks * work.network_calls
                own = attentions * TENSORS * self.transformer.token_bytes * work.tokens / tokens
                on_card += _sending_seconds(own * (1 - 1 / tokens), card) + card.seconds(flops=0, moved=MOVES * own)
                on_host += attentions * EXCHANGES * VOTE_SECONDS
        return max(on_card, on_host) + sampling_of(call)[0] * ORDER_SECONDS


def decoding_seconds(video: VideoShape, needs: StageNeeds, card: CardKind, *, ranks: int) -> float:
    """Return how long a decoder's ranks take. Each is taken to launch as many kernels as one GPU, and sends its pixels in 16 bits."""
    sending = _sending_seconds(TILE_WORK * 3 * 2 * video.pixels * (1 - 1 / ranks), card)
    return max(TILE_WORK * needs.card_seconds(card) / ranks + sending, needs.launch_seconds(card)) + ORDER_SECONDS


def sharing_of(family: Family) -> Sharing:
    """Return what the ranks of a family divide; nothing if it takes none."""
    if family.sharing_fault(STAGE) is not None:
        return Sharing()
    if family.division.parallel == GUIDANCE:
        return Sharing(family.division)
    network: Any = outlined(family).load(family.networks_of(STAGE)[0])
    config = network.config
    heads = math.gcd(config.num_attention_heads, config.get("audio_num_attention_heads", 0))
    number_bytes = 4 if family.options.dtype_name == "float32" else 2
    token_bytes = config.num_attention_heads * config.attention_head_dim * number_bytes
    return Sharing(replace(family.division, heads=heads), Transformer(config.num_layers, token_bytes))


def _passes_at_once(call: Call[Any], work: Work) -> float:
    """Return how many passes an average step gives to the two halves of the ranks."""
    whole = call.call if isinstance(call, Pause) else call
    if isinstance(whole, Sample) and whole.schedule.partial_guidance is None:
        return min(whole.passes, 2)
    return min(max(work.network_calls / max(sampling_of(call)[0], 1), 1), 2)


def _sending_seconds(size: float, card: CardKind) -> float:
    """Without NVLink, bytes go to main memory and from there to the other card."""
    return size / (OF_LINK * card.nvlink * 1e9) if card.nvlink else 2 * card.copy_seconds(size)
