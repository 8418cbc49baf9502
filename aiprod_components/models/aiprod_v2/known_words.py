"""Give the byte-level text encoder embeddings for whole words, since it would take long to learn words from their letters alone.

Words are looked up by their hash. In scripts without spaces, each pair of neighbouring characters counts as a word.
"""

import re
import unicodedata
import zlib
from collections.abc import Iterator
from typing import NamedTuple

import torch
from jaxtyping import Float, Int
from torch import Tensor, nn

# Character ranges for regular expressions. `_MARKS` has whitespace and punctuation. `_UNSPACED` has the scripts that are
# written without spaces: Thai, Lao, Burmese, Khmer, Japanese and Chinese.
_MARKS = r"""\s!-/:-@\[-`{-~\u00a1-\u00bf\u2010-\u205e\u3000-\u303f\uff01-\uff0f\uff1a-\uff20"""
_UNSPACED = r"\u0e01-\u0eff\u1000-\u109f\u1780-\u17ff\u3040-\u30ff\u3400-\u9fff"
# Matches one word. In a script without spaces, it matches one character and captures the following character as `next`,
# so pairs overlap. In other scripts, it matches a run of characters without whitespace or punctuation.
_WORD = re.compile(rf"(?P<pair>[{_UNSPACED}](?=(?P<next>[{_UNSPACED}]?)))|[^{_MARKS}{_UNSPACED}]+")
NO_WORD = 1 << 32  # fills the unused entries of `KnownWords.hashes`; it is higher than any hash, so it sorts last
# Scales the embeddings up, so that they learn faster: each Adam step is about the size of the learning rate, and a
# rare word gets few steps.
GAIN = 10.0


class Word(NamedTuple):
    """A word's start and end index in a text, and its hash, which is never 0."""

    start: int
    end: int
    hash: int


def words_in(text: str) -> Iterator[Word]:
    """Yield the words of a text. The hash ignores letter case."""
    for match in _WORD.finditer(text):
        word = match[0] + (match["next"] or "")
        yield Word(match.start(), match.end(), zlib.crc32(unicodedata.normalize("NFC", word).casefold().encode()) or 1)


class KnownWords(nn.Module):
    """Embeds known words by their hashes. Unknown words get zeros.

    The table holds up to `count` words. Each embedding has `width` values, and is projected to the encoder's size `hidden`.
    """

    hashes: Tensor

    def __init__(self, count: int, width: int, hidden: int) -> None:
        super().__init__()
        self.register_buffer("hashes", torch.zeros(count, dtype=torch.int64))  # `learn` fills it: sorted hashes, then NO_WORD
        self.embeds = nn.Embedding(count + 1, width, padding_idx=0)  # row 0 is for unknown words
        self.project = nn.Linear(width, hidden, bias=False)
        nn.init.zeros_(self.embeds.weight)
        # Start at zero, so that adding this module to a trained encoder does not change the encoder's output.
        nn.init.zeros_(self.project.weight)

    @torch.no_grad()
    def learn(self, hashes: Int[Tensor, " N"], embeds: Float[Tensor, "N W"], *, before: "KnownWords | None" = None) -> None:
        """Fill the table with the words of these `hashes`, and initialize them with `embeds`.

        Words that the earlier table `before` knows keep their embeddings from there.
        """
        count, width = embeds.shape
        order = hashes.argsort()
        self.hashes.fill_(NO_WORD)
        self.hashes[:count] = hashes[order]
        self.embeds.weight[1 : count + 1, :width] = embeds[order]
        if before is not None:
            places = before.places_of(self.hashes)
            self.embeds.weight[1:][places > 0] = before.embeds.weight[places[places > 0]]
            self.project.weight.copy_(before.project.weight)

    def places_of(self, hashes: Int[Tensor, "*shape"]) -> Int[Tensor, "*shape"]:
        """Return the place of each word among the embeddings, 0 for unknown ones."""
        places = torch.searchsorted(self.hashes, hashes).clamp(max=len(self.hashes) - 1)
        return torch.where((self.hashes[places] == hashes) & (hashes != NO_WORD), places + 1, 0)

    def forward(self, hashes: Int[Tensor, "B S"]) -> Float[Tensor, "B S D"]:
        return self.project(GAIN * self.embeds(self.places_of(hashes)))
