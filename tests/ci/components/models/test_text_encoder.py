"""Byte tokens, video terms and prompt embeds."""

from pathlib import Path

import torch

from aiprod_components.architectures import make_family
from aiprod_components.models.aiprod_v2.text_encoder import ByteTokenizer, TextEncoder, Tokens
from aiprod_components.models.checkpoint import load_model, save_model
from aiprod_components.models.configs import TextEncoderConfig
from aiprod_components.models.text.video_vocabulary import match_terms

ENCODER = make_family("miniature").load("text_encoder")


def tokens_of(*prompts: str, max_tokens: int = 512) -> Tokens:
    return ByteTokenizer(max_tokens)(list(prompts))


def test_a_prompt_becomes_its_bytes_and_an_end_token() -> None:
    tokens = tokens_of("é", "abc")
    assert tokens.ids.tolist() == [[0xC3 + 3, 0xA9 + 3, 1, 0], [100, 101, 102, 1]]
    assert tokens.mask.tolist() == [[True, True, True, False], [True, True, True, True]]


def test_a_video_term_is_marked_at_its_own_bytes() -> None:
    prompt = "é slow motion, é"
    (match,) = match_terms(prompt)
    (terms,) = tokens_of(prompt).terms.tolist()
    said = [position for position, term in enumerate(terms) if term]
    assert prompt.encode()[said[0] : said[-1] + 1] == b"slow motion"
    assert {terms[position] for position in said} == {match.term + 1} and len(said) == len(b"slow motion")


def test_a_long_prompt_is_truncated_and_still_has_an_end_token() -> None:
    tokens = tokens_of("x" * 100, max_tokens=10)
    assert tokens.ids.tolist() == [[ord("x") + 3] * 9 + [1]] and tokens.terms.shape == (1, 10)


def test_a_matched_term_changes_the_embeds() -> None:
    tokens = tokens_of("a red ball in slow motion")
    said = tokens.terms > 0
    assert said.any()
    with torch.no_grad():
        with_terms, without = ENCODER(tokens), ENCODER(tokens._replace(terms=torch.zeros_like(tokens.terms)))
    assert (with_terms - without)[said].abs().mean() > 1e-3


def test_padding_does_not_change_the_embeds() -> None:
    with torch.no_grad():
        alone = ENCODER(tokens_of("a red ball"))
        beside = ENCODER(tokens_of("a red ball", "a very much longer prompt about a blue square"))
    torch.testing.assert_close(beside[:1, : alone.shape[1]], alone, rtol=1e-3, atol=1e-3)
    assert alone.shape == (1, 11, 256)


def test_prompts_that_differ_in_a_colour_have_different_embeds() -> None:
    with torch.no_grad():
        red, blue = ENCODER(tokens_of("a red ball spins", "a tan ball spins"))
    assert (red - blue).abs().mean() > 0.05


def test_the_shipped_weights_give_the_embeds_that_the_other_networks_were_trained_on() -> None:
    with torch.no_grad():
        (embeds,) = ENCODER(tokens_of("ein roter Ball rollt nach links, " * 8))
    known = torch.tensor([[2.63983, 1.19648, -0.63794], [1.06352, 0.64273, 0.19748], [2.117, -0.14407, 0.11397]])
    torch.testing.assert_close(embeds[[0, 130, 260], :3], known, rtol=0, atol=1e-4)  # five decimals, and float32 sums in any order


def test_an_encoder_saved_in_float32_gives_the_same_embeds(tmp_path: Path) -> None:
    save_model(ENCODER, tmp_path / "text_encoder")
    again = load_model(TextEncoder, TextEncoderConfig, tmp_path / "text_encoder")
    assert torch.equal(again(tokens_of("a red ball")), ENCODER(tokens_of("a red ball")))
