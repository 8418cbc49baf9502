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
    """Identifies a bucket: a group of clips that can share a batch, because they agree in both of these fields."""

    video: VideoShape
    has_audio: bool


class Batches:
    """Chooses each step's batch: a random bucket, weighted by its number of clips, and then that bucket's next clips.

    Each bucket's clips are used in epochs, and are shuffled anew for each epoch. `size` is the batch size.
    """

    def __init__(self, examples: Sequence[Example], *, size: int, steps: int, seed: int) -> None:
        self._size = size
        self._seed = seed
        self._buckets = dict[Bucket, list[Example]]()
        for example in examples:
            self._buckets.setdefault(Bucket(example.video, example.audio is not None), []).append(example)
        buckets = list(self._buckets)
        # The bucket of each step.
        self._step_buckets = random.Random(seed).choices(buckets, weights=[len(self._buckets[bucket]) for bucket in buckets], k=steps)
        counts = Counter[Bucket]()
        self._bucket_uses = list[int]()  # for each step, the number of earlier steps with the same bucket
        for bucket in self._step_buckets:
            self._bucket_uses.append(counts[bucket])
            counts[bucket] += 1

    def at(self, step: int) -> list[Example]:
        """Return the clips of a step. If the bucket has fewer clips than the batch size, the batch is smaller."""
        bucket = self._step_buckets[step]
        clips = self._buckets[bucket]
        size = min(self._size, len(clips))
        first = self._bucket_uses[step] * size
        # `number` counts the clips taken from this bucket over the whole run. With 10 clips in the bucket, number 23 is
        # position 3 of epoch 2. `_order` returns an epoch's shuffled indices into `clips`.
        return [clips[self._order(bucket, number // len(clips))[number % len(clips)]] for number in range(first, first + size)]

    @property
    def largest(self) -> list[Example]:
        """The batch that needs most memory."""
        bucket = max(
            self._buckets, key=lambda bucket: (bucket.video.pixels * min(self._size, len(self._buckets[bucket])), bucket.has_audio)
        )
        return self._buckets[bucket][: self._size]

    @lru_cache(maxsize=64)  # noqa: B019 - as long as the run
    def _order(self, bucket: Bucket, epoch: int) -> list[int]:
        """Return the shuffled indices of a bucket's clips for one epoch."""
        count = len(self._buckets[bucket])
        return random.Random(f"{self._seed}/{bucket.video}/{epoch}").sample(range(count), count)
