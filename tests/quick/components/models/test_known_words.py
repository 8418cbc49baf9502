"""Words that a text encoder knows as wholes."""

import torch

from aiprod_components.models.aiprod_v2.known_words import KnownWords, words_in
from aiprod_components.models.aiprod_v2.text_encoder import ByteTokenizer


def hashes_of(text: str) -> list[int]:
    return [word.hash for word in words_in(text)]


def known(text: str, *, count: int, before: KnownWords | None = None) -> KnownWords:
    words, hashes = KnownWords(count, 4, 8), torch.tensor(hashes_of(text))
    torch.nn.init.normal_(words.project.weight)
    words.learn(hashes, torch.randn(len(hashes), 4), before=before)
    return words


def test_a_word_is_the_same_in_any_case_and_between_any_marks() -> None:
    assert hashes_of("Ein großer BALL, d'un ballon.") == hashes_of("ein GROSSER ball d un „ballon“")
    assert len(hashes_of("लाल गेंद")) == 2, "vowel signs belong to the word"


def test_scripts_without_spaces_have_a_word_at_every_two_characters() -> None:
    assert [text[word.start : word.end] for text in ["红色的球 ok"] for word in words_in(text)] == ["红", "色", "的", "球", "ok"]
    assert hashes_of("红色的球")[:2] == hashes_of("红色的")[:2]
    assert hashes_of("红色")[1] != hashes_of("红色的")[1]


def test_only_known_words_are_embedded() -> None:
    torch.manual_seed(0)
    (row,) = known("red ball", count=5)(ByteTokenizer(64)(["RED boat ball"]).words)
    assert row.any(dim=-1).tolist() == [True] * 3 + [False] * 6 + [True] * 4 + [False]


def test_words_keep_their_embeddings_when_others_are_learnt() -> None:
    torch.manual_seed(0)
    old = known("red ball", count=2)
    new = known("blue ball star", count=4, before=old)
    red, ball, star = (torch.tensor([hashes_of(text)]) for text in ("red", "ball", "star"))
    assert torch.equal(new(ball), old(ball))
    assert new(star).any() and not new(red).any()
