"""Wan's text encoder computes a negative prompt once, and answers as diffusers does."""

import torch
from torch.utils.flop_counter import FlopCounterMode

from aiprod_components.calls import EncodePrompt
from aiprod_components.local import NoProgress
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.diffusers.fixtures import FolderOf


@torch.no_grad()
def test_a_negative_prompt_is_encoded_once_and_to_the_bits_of_diffusers(folder_of: FolderOf) -> None:
    served = Served(folder_of("wan-2.1"))
    whole, work = served.whole(), []
    for prompt, negative in (("a ball", "blur"), ("a cube", "blur"), ("a cube", "")):
        with FlopCounterMode(display=False) as counter:
            encoded = served.stages["text_encoder"].run(EncodePrompt(prompt, negative), NoProgress())
        work.append(counter.get_total_flops())
        (pair,) = encoded.open(torch.device("cpu"))
        assert all(map(torch.equal, pair, whole.encode_prompt(prompt, negative, max_sequence_length=512), strict=True))
    assert work[0] == 2 * work[1] == work[2] > 0
