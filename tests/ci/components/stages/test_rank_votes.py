"""Ranks vote once for a pass that they know, and still leave it together when one of them fails in its middle."""

import os
import signal
from itertools import product
from unittest.mock import patch

import pytest
import torch
import torch.distributed as dist

from aiprod_components.architectures.hf.token_shards import Shards
from aiprod_components.errors import InvalidRequestError, RankRefusalError, UnavailableError
from aiprod_components.stages.distributed.rank_group import RankGroup, Ranks
from aiprod_components.stages.distributed.rank_votes import run_on_half_of_ranks
from tests.support.components.architectures.ltx2.rank_processes import CPU, RankProcess

BLOCKS = 3
OF_A_CALL = 2  # votes: before its arguments are sent, and at its end


def blocks_of(tokens, mix, *, blocks, fail=lambda block: None):
    for block in range(blocks):
        fail(block)
        tokens = mix(tokens) / 2
    fail(blocks)
    return tokens


def running_sum(tokens):
    return tokens.cumsum(dim=1)


class Mixer:
    """A network whose blocks need the tokens of all ranks, as attention does."""

    def __init__(self, device):
        pass

    def share(self, group):
        self._rank = group.rank()
        self._shards = Shards(group)

    def mix(self, tokens, *, blocks, faults):
        def fail(block):
            match faults.get((self._rank, block)):
                case "full":
                    raise torch.OutOfMemoryError("no room")
                case "refuses":
                    raise InvalidRequestError("not this one")
                case "dies":
                    os.kill(os.getpid(), signal.SIGKILL)

        shards = self._shards
        shards.divide(tokens.shape[1])
        made = blocks_of(shards.local_shard(tokens, dim=1), lambda own: shards.over_all_tokens(running_sum, own), blocks=blocks, fail=fail)
        return shards.all_tokens(made.flatten(2))

    def mix_and_halve(self, tokens, *, blocks, faults):
        self.mix(tokens, blocks=blocks, faults=faults)
        return run_on_half_of_ranks(lambda: self.mix(tokens, blocks=blocks, faults={}))


def start(count):
    return RankGroup(Mixer, Ranks(count, lambda *given: RankProcess(*given, modules=(__name__,)), 60.0), device=CPU)


@pytest.fixture
def group(request):
    group = start(getattr(request, "param", 2))
    yield group
    group.close()


def votes_of(group, *, length=7, blocks=BLOCKS, faults=None, method="mix"):
    """Make a pass, check it against one process, and return the votes that it took. Seven tokens give shares of different sizes."""
    tokens = torch.randn(1, length, 4, 2, generator=torch.Generator().manual_seed(length))
    with patch.object(dist, "all_reduce", wraps=dist.all_reduce) as votes:
        made = group.call(method, tokens, blocks=blocks, faults=faults or {})
    assert torch.equal(made, blocks_of(tokens, running_sum, blocks=blocks).flatten(2))
    return votes.call_count - OF_A_CALL


def test_a_known_pass_takes_one_vote_and_a_new_one_a_vote_for_each_exchange(group):
    each = 2 * BLOCKS + 1
    assert [votes_of(group, length=length) for length in (7, 7, 8, 7, 8)] == [each, 1, each, 1, 1]


def test_passes_that_begin_alike_vote_again_where_they_part(group):
    for blocks in (3, 1, 4, 0):  # as when blocks are skipped
        votes_of(group, blocks=blocks)
    assert [votes_of(group, blocks=blocks) for blocks in (0, 1, 3, 4)] == [1, 2, 3, 3]


def test_a_rank_that_fails_anywhere_in_a_known_pass_fails_that_call_alone(group):
    votes_of(group)
    for rank, block in product((0, 1), range(BLOCKS + 1)):
        with pytest.raises(torch.OutOfMemoryError):
            votes_of(group, faults={(rank, block): "full"})
        with pytest.raises(RankRefusalError if rank else InvalidRequestError):
            votes_of(group, faults={(rank, block): "refuses"})
        with pytest.raises(torch.OutOfMemoryError):
            votes_of(group, faults={(rank, block): "full", (1 - rank, 2): "refuses"})
        assert votes_of(group) == 1
    assert group.failure is None


def test_a_rank_may_fail_in_a_pass_that_is_shorter_or_longer_than_promised(group):
    votes_of(group)
    for rank, (blocks, block) in product((0, 1), [(1, 1), (5, 1), (5, 4)]):
        with pytest.raises(torch.OutOfMemoryError):
            votes_of(group, blocks=blocks, faults={(rank, block): "full"})
        assert votes_of(group) == 1


def test_a_rank_that_dies_in_a_known_pass_ends_the_call(group):
    votes_of(group)
    with pytest.raises(UnavailableError):
        votes_of(group, faults={(1, 2): "dies"})
    assert group.failure is not None


@pytest.mark.parametrize("group", [4], indirect=True)
def test_halves_know_their_own_passes_and_learn_of_a_failure_in_the_whole(group):
    votes_of(group, method="mix_and_halve")
    assert votes_of(group, method="mix_and_halve") == 4  # one for each pass, and two around the half's
    with pytest.raises(torch.OutOfMemoryError):
        votes_of(group, faults={(3, 1): "full"}, method="mix_and_halve")
    assert votes_of(group, method="mix_and_halve") == 4
