"""Clips are decoded, and batches drawn, before the device needs them."""

import hashlib
import random
import threading
import time
from collections import Counter
from pathlib import Path

import numpy as np
import pytest

from aiprod.training.data.captions import write_captions
from aiprod.training.data.prefetcher import Prefetcher, prefetching
from aiprod.training.data.rows import read_rows
from aiprod.training.engine.skipped_steps import SkippedSteps, SkipReason
from aiprod.training.pretrain import pixels
from aiprod.training.pretrain.footage import Span
from aiprod.training.pretrain.pixels import CropSource, FrameReader
from aiprod.training.pretrain.sizes import Crop
from aiprod.training.pretrain.sources import SpanPool, SpanSource
from aiprod.training.supervision import retry_after_damage
from aiprod_components.errors import InvalidMediaError
from aiprod_components.values import VideoShape
from tests.support.aiprod.training.awkward import moving, write
from tests.support.aiprod.training.runs import Quiet

VIDEO = VideoShape(5, 40, 40, 16.0)
TIMEOUT = 60
POOL = 18  # as at the specified size


def archive(clips, *, spans=1):
    digests = [hashlib.sha256(b"%d" % number).hexdigest() for number in range(clips)]
    return [Span(Path(digest), digest, (digest,), 5 * place, VIDEO, False) for digest in digests for place in range(spans)]


@pytest.fixture
def decoded(monkeypatch):
    """Count how often a stand-in for the decoder reads each clip."""
    counts = Counter()

    def read_film(file, video, start):
        counts[file] += 1
        return np.zeros((video.num_frames, video.height, video.width, 3), np.uint8)

    monkeypatch.setattr(pixels, "read_film", read_film)
    monkeypatch.setattr(pixels, "FRAME_CACHE_BYTES", (2 * POOL + 1) * 3 * VIDEO.pixels)
    return counts


def test_items_are_read_side_by_side_and_only_a_few_ahead():
    meeting, items = threading.Barrier(3, timeout=TIMEOUT), iter(range(100))

    def read(number):
        if number < 3:
            meeting.wait()
        return -number

    with prefetching(read, items, threads=3) as coming:
        assert [next(coming)[1].result() for _ in range(4)] == [0, -1, -2, -3]
    assert next(items) == 7


def test_a_batch_is_drawn_before_it_is_taken_and_its_error_waits_for_its_turn():
    has_failed = threading.Event()

    def draw(number):
        if number == 3:
            has_failed.set()
            raise InvalidMediaError("3.mp4 is damaged")
        return 10 * number

    batches = Prefetcher(draw)
    with batches.ahead([1, 3, 5], threads=1):
        assert batches.take(1) == 10
        assert has_failed.wait(TIMEOUT)
        with pytest.raises(InvalidMediaError):
            batches.take(3)
        assert batches.take(5) == 50


@pytest.mark.parametrize("spans_a_clip", [1, 3, 16])
def test_a_large_archive_is_decoded_once_for_many_batches(spans_a_clip, decoded):
    spans = archive(1000, spans=spans_a_clip)
    source = CropSource(FrameReader(spans, threads=16), spans, [], Crop(5, 8), rows=8)
    for number in range(2000):
        source.draw(number, random.Random(number))
    assert 0.06 < spans_a_clip * len(decoded) / 2000 < 0.1
    assert max(decoded.values()) == 1


def test_the_next_clips_are_decoded_side_by_side_before_a_batch_needs_them(decoded, monkeypatch):
    spans = archive(100)
    following = {span.file for span in sorted(spans, key=lambda span: span.digest[::-1])[POOL : POOL + 3]}
    meeting, read_film = threading.Barrier(4, timeout=TIMEOUT), pixels.read_film

    def meet_and_read(file, video, start):
        if file in following:
            meeting.wait()
        return read_film(file, video, start)

    monkeypatch.setattr(pixels, "read_film", meet_and_read)
    reader = FrameReader(spans, threads=3)
    CropSource(reader, spans, [], Crop(5, 8), rows=8).draw(0, random.Random(0))
    meeting.wait()
    reader.close()
    assert following <= decoded.keys()


def test_all_batches_of_a_step_have_one_size_so_that_no_worker_waits_for_another():
    pools = [(SpanPool(view, archive(4), rows=1), weight) for view, weight in (("half", 0.85), ("full", 0.15))]
    source = SpanSource(None, pools, [], 0.0, accumulation=8)
    views = [{source.draw(8 * step + each, random.Random(8 * step + each)).view for each in range(8)} for step in range(1000)]
    assert views.count({"full"}) == 1000 - views.count({"half"}) == pytest.approx(150, abs=35)  # three standard deviations


def test_a_clip_that_spoils_many_batches_is_checked_again_but_not_for_ever():
    starts = []

    def train():
        starts.append(f"{len(starts) % 2}.mp4")
        assert len(starts) < 10
        skipped = SkippedSteps(1000)
        for step in range(100):
            skipped.add(step, SkipReason(f"{starts[-1]} is damaged", (starts[-1],), has_unreadable_clip=True))

    with pytest.raises(InvalidMediaError):
        retry_after_damage(train, Quiet())
    assert starts == ["0.mp4", "1.mp4", "0.mp4"]


def test_clips_that_fill_the_memory_are_decoded_one_at_a_time(decoded, monkeypatch):
    decoder, read_film = threading.Lock(), pixels.read_film

    def read_alone(file, video, start):
        assert decoder.acquire(blocking=False)
        time.sleep(0.05)
        decoder.release()
        return read_film(file, video, start)

    monkeypatch.setattr(pixels, "read_film", read_alone)
    spans = archive(4, spans=16)
    with prefetching(FrameReader(spans, threads=4).frames, spans[::16], threads=4) as coming:
        assert [len(frames.result()) for _, frames in coming] == [5] * 4


def test_a_caption_that_is_written_by_hand_meanwhile_stays(tmp_path):
    class Captioner:
        max_concurrent_calls = 1

        def describe(self, pictures, instruction):
            (tmp_path / "b.txt").write_text("mine")
            return "A square."

    for name in "ab":
        write(tmp_path / f"{name}.mp4", moving(9), caption=None, heard=False)
    write_captions(read_rows(tmp_path), Captioner(), watch=lambda done: None)
    assert [row.caption for row in read_rows(tmp_path)] == ["A square.", "mine"]
