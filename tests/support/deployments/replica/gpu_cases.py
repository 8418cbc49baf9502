"""What a GPU does with small networks on the pretend device. Import it in a process of its own."""

import gc
from functools import partial
from typing import NamedTuple

import pytest
import torch
from torch import nn

from aiprod_components.lora.files import Lora
from aiprod_components.lora.fuser import LoraFuser
from aiprod_components.lora.weight_changes import LowRank
from aiprod_components.stages.shared_networks import load_once
from deployments.replica.gpu.residency import GPU
from testbed.pretend_device import MEMORY, PRETEND

gc.collect()
gc.freeze()  # the cases collect often, and would walk all imported libraries each time

WIDTH = 256
SIZE = 4 * WIDTH**2  # bytes of a network, and of a LoRA


class Named(NamedTuple):
    name: str

    def equals(self, other, *, is_exact):
        return self == other

    def resident_bytes(self):
        return SIZE


class Process:
    """Has a stage for each letter of `networks`, on a card with `room` for so many networks and LoRAs."""

    def __init__(self, networks, *, room, budget=100, **options):
        gc.collect()
        self._before = MEMORY.live
        MEMORY.limit = MEMORY.live + int((room + 0.5) * SIZE)
        self.card = GPU(PRETEND, **options)
        self.loads = ""
        self.stages = {}
        for number, name in enumerate(networks):
            self.card.add(str(number), partial(self.stages.get, number))
            self.stages[number] = self.card.load(str(number), partial(self._make, name, budget))

    def _make(self, name, budget):
        def load():
            self.loads += name
            network = nn.Sequential(nn.Linear(WIDTH, WIDTH, bias=False)).requires_grad_(False)
            return LoraFuser(network.to(PRETEND), max_bytes=budget * SIZE)

        fuser = load_once(Named(name), load, device=PRETEND)
        _compute(fuser)  # a warm-up
        return fuser

    def run(self, number, *loras):
        return self.card.run(str(number), partial(_compute, self.stages[number], *loras))

    def cycle(self):
        return [self.run(number) for number in self.stages]

    def moved(self):
        """Return how many networks were copied out and in since the last time."""
        moved = MEMORY.copied_out / SIZE, MEMORY.copied_in / SIZE
        MEMORY.copied_out = MEMORY.copied_in = 0
        return moved

    @property
    def taken(self):
        return (MEMORY.live - self._before) / SIZE


def _compute(fuser, *loras):
    with fuser.apply_unfused([(lora, [1.0]) for lora in loras]):
        return fuser.model(torch.ones(1, WIDTH, device=PRETEND)).tolist()


def a_lora(rank=WIDTH // 2):
    return Lora("style", {"0": LowRank(torch.ones(rank, WIDTH), torch.ones(WIDTH, rank), 1.0)})


def equal_networks_load_once_and_do_not_move():
    process = Process("abb", room=2)
    process.moved()
    process.cycle()
    assert (process.loads, process.moved()) == ("ab", (0, 0))


def room_is_made_before_a_load_and_a_shared_network_comes_back_for_it():
    process = Process("aba", room=1)
    first, second, third = process.cycle()
    assert process.loads == "ab" and first == third != second


def a_shared_network_comes_back_without_the_rest_of_its_stage():
    process = Process("", room=2)

    def make(names):
        return [process._make(name, budget=0) for name in names]

    for place in ("ap", "bc", "dp"):
        process.card.add(place, partial(process.stages.get, place))
        process.stages[place] = process.card.load(place, partial(make, place))
    assert process.loads == "apbcd"
    for place, networks in process.stages.items():
        for network in networks:
            process.card.run(place, partial(_compute, network))
        assert process.taken == 2


def a_cycle_copies_nothing_back_and_evicts_what_is_needed_last():
    process = Process("abcd", room=3)
    first, *_ = [process.cycle() for _ in range(4)]
    process.moved()
    assert [process.cycle() for _ in range(3)] == [first] * 3
    assert process.moved() == (0, 4), "by the longest idle time, all 12 calls would move one"


def without_main_memory_no_copy_is_kept():
    process = Process("abc", room=2, ram_fraction=1e-12)
    assert process.cycle() == process.cycle()
    assert process.card.copies.bytes_out >= 3 * SIZE


def fused_weights_are_copied_back():
    process = Process("ab", room=1)
    plain = process.cycle()
    process.run(0)
    MEMORY.limit += 3 * SIZE
    process.stages[0].fuse([(a_lora(1), 1.0)])
    MEMORY.limit -= 2 * SIZE  # the original weight stays
    fused = process.cycle()
    assert process.cycle() == fused != plain


def loras_leave_before_a_call_fails():
    for networks in ("a", "ab"):
        process = Process(networks, room=len(networks) + 2)
        process.moved()
        for lora in [a_lora() for _ in range(4)]:
            process.run(0, lora)
        assert process.moved() == (0, 0)
        del process


def loras_that_cannot_fit_fail_their_call_alone():
    process = Process("a", room=2)
    with pytest.raises(torch.OutOfMemoryError):
        process.run(0, a_lora(), a_lora())
    process.run(0, a_lora())


def only_the_loras_of_a_call_exceed_the_budget():
    process = Process("a", room=9, budget=2)
    process.run(0, a_lora(), a_lora(), a_lora())
    assert process.taken == 1 + 3
    process.run(0, a_lora())
    assert process.taken == 1 + 2


def neighbours_get_the_room_of_spare_loras():
    process = Process("a", room=9, has_neighbours=True)
    process.run(0, a_lora())
    process.run(0, a_lora())
    assert process.taken == 1 + 1
    process.card.rest()
    assert process.taken == 1


class Sized:
    """A stage whose call is the number of networks' room that it needs. It expects `caution` times that."""

    def __init__(self, caution):
        self.caution = caution
        self.tries = 0

    def working_bytes(self, call):
        return self.caution * call * SIZE

    def run(self, call):
        self.tries += 1
        torch.empty(call * SIZE, dtype=torch.uint8, device=PRETEND)


def _beside_others(stage):
    process = Process("abc", room=4)
    process.card.add("sized", lambda: stage)
    process.moved()
    return process, lambda call: process.card.run("sized", partial(stage.run, call), call=call)


def room_is_made_before_a_call_that_is_larger_than_the_last():
    process, run = _beside_others(stage := Sized(caution=1))
    run(1)
    assert process.moved() == (0, 0)
    run(2)
    assert (stage.tries, process.moved()) == (2, (1, 0))


def a_measured_need_replaces_the_estimate():
    process, run = _beside_others(Sized(caution=2))
    run(1)
    assert process.moved() == (1, 0)
    process.cycle()
    run(1)
    assert process.taken == 3


def a_cheap_step_does_not_lower_the_room_for_the_next():
    process = Process("abc", room=4)
    process.card.add("sampler", lambda: None)
    tries = []

    def step(networks):
        tries.append(networks)
        torch.empty(networks * SIZE, dtype=torch.uint8, device=PRETEND)

    for networks in (2, 0, 2):
        process.cycle()
        process.card.run("sampler", partial(step, networks), call="a video", is_step=True)
    assert tries == [2, 2, 0, 2]  # only the first is a surprise
