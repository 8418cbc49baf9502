"""What blocks do when a graph cannot stand for their call. The graphs are a stand-in's, on the CPU."""

from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest
import torch
from torch import nn

from aiprod_components.kernels import graphs
from aiprod_components.kernels.graphs import POOLS, all_graphs, depend_on, eagerly, graph_blocks, outside_graphs, pause_graphs
from tests.support.components.kernels.stand_in_graphs import StandInPool

CPU = torch.device("cpu")


class Block(nn.Module):
    """Counts how often its Python runs."""

    def __init__(self, around=lambda tokens: tokens):
        super().__init__()
        self.weight = nn.Parameter(torch.tensor([2.0]))
        self.around = around
        self.runs = 0

    def forward(self, tokens):
        self.runs += 1
        return self.around(tokens * self.weight) + 1


@pytest.fixture(autouse=True)
def stand_in(monkeypatch):
    monkeypatch.setitem(POOLS, "cpu", StandInPool)
    with torch.inference_mode():
        yield
    depend_on(None)


def graphs_of(block):
    graph_blocks(block, [block], device=CPU)
    return next(each for each in all_graphs() if each.network is block)


def call(block, *numbers):
    return block(torch.tensor(numbers)).tolist()


def test_later_calls_of_a_shape_run_no_python():
    block = Block()
    graphs_of(block)
    call(block, 1.0)
    runs = block.runs
    assert [call(block, 2.0), call(block, 3.0)] == [[5.0], [7.0]]
    assert block.runs == runs


def test_a_result_outlives_the_next_replay():
    block = Block()
    graphs_of(block)
    results = [block(torch.tensor([each])) for each in (1.0, 2.0, 3.0)]
    assert torch.cat(results).tolist() == [3.0, 5.0, 7.0]


def test_an_argument_that_was_changed_in_place_is_read_again():
    block = Block()
    graphs_of(block)
    tokens = torch.tensor([1.0])
    block(tokens)
    assert block(tokens.add_(1)).tolist() == [5.0]


def test_a_block_whose_replay_differs_falls_back(caplog):
    block = Block(lambda tokens: tokens + block.runs)
    own = graphs_of(block)
    assert [call(block, 1.0), call(block, 1.0)] == [[4.0], [6.0]]  # the capture was the second run
    assert own.errors == {"Block": "its replay differs from the eager call"}
    assert "CUDA graphs of Block fall back to eager calls" in caplog.text


def test_a_block_that_cannot_be_captured_falls_back():
    block = Block(lambda tokens: tokens / tokens.max().item())
    own = graphs_of(block)
    assert [call(block, 1.0, 2.0), call(block, 4.0, 1.0)] == [[1.5, 2.0], [2.0, 1.25]]
    assert "not permitted when stream is capturing" in own.errors["Block"]


def test_a_function_outside_of_graphs_runs_once_in_each_call():
    seen = []

    @outside_graphs
    def exchange(tokens):
        seen.append(tokens.item())
        return tokens * 10

    block = Block(exchange)
    own = graphs_of(block)
    assert [call(block, 1.0), call(block, 2.0)] == [[21.0], [41.0]]
    assert (seen, own.replays) == ([2.0, 4.0], 1)


def test_each_declared_setting_has_its_own_graphs():
    block = Block(lambda tokens: tokens * scale)
    own = graphs_of(block)
    made = []
    for scale in (1, 10, 1, 10):
        depend_on(scale)
        made += call(block, 1.0)
    assert (made, own.replays) == ([3.0, 21.0, 3.0, 21.0], 2)


def test_weights_that_have_moved_are_captured_anew():
    block = Block()
    graphs_of(block)
    call(block, 1.0)
    block.weight.data = torch.tensor([5.0])
    assert [call(block, 1.0), call(block, 2.0)] == [[6.0], [11.0]]


def test_an_eager_call_sees_what_a_graph_would_miss():
    block = Block()
    graphs_of(block)
    call(block, 1.0)
    block.around = torch.neg
    with eagerly(block):
        assert call(block, 1.0) == [-1.0]


@pytest.mark.parametrize(("idle_seconds", "replays"), [(60.0, 0), (0.0, 1)])
def test_a_shape_beyond_the_limit_gets_graphs_only_in_place_of_an_idle_one(idle_seconds, replays, monkeypatch):
    monkeypatch.setattr(graphs, "IDLE_SECONDS", idle_seconds)
    block = Block()
    own = graphs_of(block)
    for length in (*range(1, graphs.MAX_SHAPES + 2), graphs.MAX_SHAPES + 1):
        assert call(block, *[1.0] * length) == [3.0] * length
    assert own.replays == replays


def test_idle_shapes_do_not_pile_up(monkeypatch):
    monkeypatch.setattr(graphs, "IDLE_SECONDS", 0.0)
    block = Block()
    own = graphs_of(block)
    for length in range(1, graphs.MAX_IDLE_SHAPES + 3):
        call(block, *[1.0] * length)
    call(block, 1.0, 1.0)
    assert own.replays == 1
    call(block, 1.0)
    assert own.replays == 1


def test_graphs_pause_when_memory_has_run_out():
    block = Block()
    own = graphs_of(block)
    call(block, 1.0)
    assert pause_graphs()
    assert [call(block, 2.0), call(block, 3.0)] == [[5.0], [7.0]]
    assert (own.replays, own.errors) == (0, {})


def test_a_capture_without_memory_costs_no_call(monkeypatch):
    class FullPool(StandInPool):
        def capturing(self):
            raise torch.OutOfMemoryError("CUDA out of memory")

    monkeypatch.setitem(POOLS, "cpu", FullPool)
    block = Block()
    own = graphs_of(block)
    assert [call(block, 1.0), call(block, 2.0)] == [[3.0], [5.0]]
    assert not own.errors


def test_the_memory_of_a_capture_that_cuda_has_invalidated_stays_counted(monkeypatch):
    """Stand-ins for torch's classes fail as its own do."""
    failing = SimpleNamespace(capture_begin=Mock(), replay=Mock(), capture_end=Mock(side_effect=RuntimeError("invalidated")))
    stand_ins = {"graph_pool_handle": Mock(), "Stream": Mock(), "stream": MagicMock(), "CUDAGraph": lambda: failing}
    for name, stand_in in (stand_ins | {"memory_reserved": Mock(side_effect=[0, 4_000])}).items():
        monkeypatch.setattr(torch.cuda, name, stand_in)
    monkeypatch.setitem(POOLS, "cpu", graphs.CudaPool)
    monkeypatch.setattr(graphs, "_stranded_bytes", [])
    graphs.drop_graphs()
    block = Block()
    graph_blocks(block, [block], device=CPU)
    with torch.inference_mode():
        assert block(torch.ones(1)) == 3
    graphs.drop_graphs()
    assert graphs.pooled_bytes() == 4_000
