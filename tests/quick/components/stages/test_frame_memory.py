"""The RAM of decoded frames is used again."""

import tracemalloc

import torch

from aiprod_components.stages import frame_memory
from aiprod_components.stages.frame_memory import borrow

SIZE = 1_000_003


@torch.inference_mode()
def test_memory_is_lent_again_only_after_its_last_view():
    part = borrow(SIZE).fill_(7)[5:].numpy()
    other = borrow(SIZE).fill_(1)
    assert (part == 7).all()
    del part
    assert (borrow(SIZE) == 7).all()
    assert (other == 1).all()


def test_spare_memory_is_bounded(monkeypatch):
    monkeypatch.setattr(frame_memory, "MAX_SPARE_BYTES", 3 * SIZE)
    tracemalloc.start()
    for more in range(1, 20):
        borrow(SIZE + more)
    held, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert held < 4 * SIZE
