"""The work for a dataset grows with its clips, and not faster; and many files share a process."""

import os
import signal
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from aiprod.training.data.check import check_clips
from aiprod.training.data.rows import read_rows
from aiprod.training.data.sheet import make_sheet
from aiprod_components.media import films
from aiprod_components.media.sandbox import client
from aiprod_components.values import VideoShape
from tests.support.aiprod.training.awkward import moving, tone, write

BUCKETS = [VideoShape(9, 32, 32, 16.0)]


@pytest.fixture
def children(monkeypatch):
    """The sandbox's processes, on a machine with two processors."""
    started = []
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1}, raising=False)
    monkeypatch.setattr(client, "await_ready", lambda process, ready=client.await_ready: (started.append(process), ready(process)))
    return started


def test_two_thousand_clips_with_masks_are_found_by_listing_each_folder_a_few_times(tmp_path, monkeypatch):
    (tmp_path / "mask").mkdir()
    for number in range(2000):
        for name in (f"{number}.mp4", f"{number}.txt", f"mask/{number}.png"):
            (tmp_path / name).write_text(str(number))
    listed = []
    for real in (os.listdir, os.scandir):
        monkeypatch.setattr(os, real.__name__, lambda path, real=real: listed.append(path) or real(path))
    rows = read_rows(tmp_path)
    assert len(rows) == 2000 and all(row.mask.stem == row.caption == row.video.stem for row in rows) and len(listed) < 10


def test_clips_masks_audios_and_bad_files_share_a_few_processes(tmp_path, children):
    clip = write(tmp_path / "one.mp4", moving(9), samples=tone(0, 1)).read_bytes()
    (folder := tmp_path / "clips/mask").mkdir(parents=True)
    for number in range(30):
        own = b"\0\0\0\x0cfree" + number.to_bytes(4)  # a box that players skip
        (folder.parent / f"{number:02}.mp4").write_bytes(clip + own if number % 3 else own * 2)
        (folder.parent / f"{number:02}.txt").write_text("a square")
        Image.new("L", (64, 64), number).save(folder / f"{number:02}.png")
    clips = check_clips(read_rows(folder.parent), BUCKETS, audio=True)
    assert [clip.with_audio and "mask" in clip.companion_digests for clip in clips] == [bool(number % 3) for number in range(30)]
    assert len(children) <= 6  # on each processor: for frames, for sound, and for a trial before bad files are blamed


def test_a_process_that_is_lost_costs_only_the_file_that_ends_it(clips, children, monkeypatch):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0}, raising=False)

    def look(path, decode):
        if path.name == "1.mp4":  # as if its decoder crashed
            children[-1].send_signal(signal.SIGSEGV)
            children[-1].wait()
            children[-1].returncode = -signal.SIGSEGV  # a quick one has read these small files, and ended, before the signal
            while children[-1].stdout.read(1 << 20):
                pass
        return decode(lambda at, image: None).num_frames

    paths = [clips / "0.mp4", clips / "1.mp4", Path("gone.mp4"), clips / "2.mp4"]
    assert [str(each) for each in films.scan_video_files(paths, thumbnail_side=16, inspect=look, watch=lambda: None)] == [
        "9",
        "1.mp4 is damaged and could not be decoded (SIGSEGV); save it again as mp4",
        "gone.mp4 cannot be opened: No such file or directory",
        "9",
    ]


def test_the_sheet_has_no_more_detail_than_is_trained(tmp_path):
    write(tmp_path / "a.mp4", np.random.default_rng(0).integers(0, 255, (9, 160, 160, 3), np.uint8), heard=False)
    frame = np.asarray(make_sheet(check_clips(read_rows(tmp_path), BUCKETS)))[:120, :120]
    assert (len(np.unique(frame, axis=0)), np.unique(frame, axis=1).shape[1]) == (32, 32)
