"""Choose the clips of each fine-tuning step, so that all clips are used equally often.

The clips of a step have one size, and either all or none of them have audio.
"""

import random
from collections import Counter
from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

from aiprod.training.data.cache import Example
from aiprod_components.values import VideoShape


class Bucket(NamedTuple):
    """Holds what the clips of a step have in common."""

    video: VideoShape
    has_audio: bool


class Batches:
    """Draws buckets in proportion to their clips, and goes through the clips of each in shuffled epochs."""

    def __init__(self, examples: Sequence[Example], *, size: int, steps: int, seed: int) -> None:
        self._size, self._seed = size, seed
        self._buckets = dict[Bucket, list[Example]]()
        for example in examples:
            self._buckets.setdefault(Bucket(example.video, example.audio is not None), []).append(example)
        buckets = list(self._buckets)
        self._drawn = random.Random(seed).choices(buckets, weights=[len(self._buckets[bucket]) for bucket in buckets], k=steps)
        counts = Counter[Bucket]()
        self._earlier = list[int]()  # steps before this one with the same bucket
        for bucket in self._drawn:
            self._earlier.append(counts[bucket])
            counts[bucket] += 1

    def at(self, step: int) -> list[Example]:
        """Return the clips of a step. A bucket with fewer clips than a batch gives each of them once."""
        bucket = self._drawn[step]
        clips = self._buckets[bucket]
        size = min(self._size, len(clips))
        first = self._earlier[step] * size
        return [clips[self._order(bucket, number // len(clips))[number % len(clips)]] for number in range(first, first + size)]

    @property
    def largest(self) -> list[Example]:
        """The batch that needs most memory."""
        bucket = max(
            self._buckets, key=lambda bucket: (bucket.video.pixels * min(self._size, len(self._buckets[bucket])), bucket.has_audio)
        )
        return self._buckets[bucket][: self._size]

    @lru_cache(maxsize=64)  # noqa: B019 - as long as the run
    def _order(self, bucket: Bucket, lap: int) -> list[int]:
        return random.Random(f"{self._seed}/{bucket.video}/{lap}").sample(range(len(self._buckets[bucket])), len(self._buckets[bucket]))
