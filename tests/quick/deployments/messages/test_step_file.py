"""Test that sealed results are read back unchanged from the bytes of a step file."""

import json

import pytest
import torch
from safetensors.torch import load

from aiprod_components.errors import MissingArtifactError
from aiprod_components.tensors import Latents, PromptEmbeds, TensorTree
from deployments.messages.envelope import Envelope
from deployments.messages.step_file import from_bytes, to_bytes
from tests.support.receipts import receipt


def latents(*, frames=3):
    return Latents(torch.randn(1, frames, 4, 5, 6).permute(0, 2, 1, 4, 3))  # not in the order of its dimensions


def test_latents_are_read_back_bit_for_bit_in_their_memory_order():
    value = latents()
    back = from_bytes(to_bytes(Envelope.of(value, receipts=(receipt("draft"),)))).open()
    assert torch.equal(back.video, value.video) and back.video.stride() == value.video.stride() and back.audio is None


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16, torch.float16])
def test_every_dtype_is_read_back(dtype):
    back = from_bytes(to_bytes(Envelope.of(Latents(torch.randn(1, 2, 1, 2, 2).to(dtype)), receipts=()))).open()
    assert back.video.dtype == dtype


def test_prompt_embeds_are_read_back_with_and_without_a_negative_prompt():
    embeds, mask = torch.randn(1, 3, 8), torch.tensor([[True, True, False]])
    for value in (PromptEmbeds(embeds, mask), PromptEmbeds(embeds, mask, embeds + 1, ~mask)):
        back = from_bytes(to_bytes(Envelope.of(value, receipts=()))).open()
        assert torch.equal(back.embeds, embeds) and torch.equal(back.mask, mask) and back.mask.dtype == torch.bool
        assert (back.negative_embeds is None) == (value.negative_embeds is None)


def test_a_nest_of_tensors_is_read_back_in_their_memory_order():
    turned = torch.randn(2, 3, 5).to(torch.bfloat16).transpose(0, 2)
    nest = ((turned, None), {"mask": torch.tensor([True, False, True]), "return_dict": False}, [torch.arange(3), 0.1, "latent"])
    (one, none), named, listed = from_bytes(to_bytes(Envelope.of(TensorTree.of(nest), receipts=()))).open().open(torch.device("cpu"))
    assert torch.equal(one, turned) and one.stride() == turned.stride() and one.dtype == turned.dtype and none is None
    assert named["mask"].tolist() == [True, False, True] and named["return_dict"] is False
    assert listed[0].tolist() == [0, 1, 2] and listed[1:] == [0.1, "latent"]


@pytest.mark.parametrize("tensor", [torch.tensor(0.5).expand(1), torch.arange(4.0)[1::4], torch.zeros(0, 3), torch.tensor(2.0)])
def test_a_tensor_of_one_number_or_none_is_read_back_whatever_its_stride(tensor):
    assert torch.equal(TensorTree.of(tensor).open(torch.device("cpu")), tensor)


def test_a_text_is_read_back():
    assert (
        from_bytes(to_bytes(Envelope.of("Style: anime, a red ball is bouncing", receipts=()))).open()
        == "Style: anime, a red ball is bouncing"
    )


def test_a_damaged_file_counts_as_missing():
    whole = bytes(to_bytes(Envelope.of(latents(), receipts=())))
    for torn in (b"", whole[:7], whole[:40], whole[:-1], b"\xff" * 100, whole.replace(b"Latents", b"Nothing")):
        with pytest.raises(MissingArtifactError):
            from_bytes(torn)


def test_a_file_of_the_right_length_with_other_bytes_counts_as_missing():
    whole = bytes(to_bytes(Envelope.of(latents(), receipts=())))
    text = bytes(to_bytes(Envelope.of("a red ball", receipts=())))
    for damaged in (whole[:-64] + bytes(64), text.replace(b"red", b"\0\0\0"), text.replace(b"red", b"rad")):
        with pytest.raises(MissingArtifactError):
            from_bytes(damaged)


def test_a_file_without_a_checksum_is_read():
    value = latents()
    kept = bytes(to_bytes(Envelope.of(value, receipts=())))
    length = int.from_bytes(kept[:8], "little")
    header = json.loads(kept[8 : 8 + length])
    header["__metadata__"].pop("crc32")
    older = kept[:8] + json.dumps(header).encode().ljust(length) + kept[8 + length :]
    assert torch.equal(from_bytes(older).open().video, value.video)


def test_safetensors_reads_the_file():
    value = Latents(torch.randn(1, 2, 1, 3, 3), noise_state=torch.arange(5, dtype=torch.uint8))
    read = load(bytes(to_bytes(Envelope.of(value, receipts=()))))
    assert torch.equal(read["video"], value.video) and torch.equal(read["noise_state"], value.noise_state)


def test_writing_to_an_opened_result_does_not_change_the_kept_one():
    kept = from_bytes(to_bytes(Envelope.of(latents(), receipts=())))
    before = kept.open().video.clone()
    kept.open().video.add_(1)
    assert torch.equal(kept.open().video, before)


def test_the_file_names_a_kind_of_value_and_no_code():
    data = bytes(to_bytes(Envelope.of(latents(), receipts=())))
    header = json.loads(data[8 : 8 + int.from_bytes(data[:8], "little")])
    assert json.loads(header["__metadata__"]["aiprod"])["kind"] == "Latents"
