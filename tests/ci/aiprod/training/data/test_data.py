"""Clips of the user's own are read from folders and tables, and none of them is lost unseen."""

import json
import shutil
import struct
from pathlib import Path

import av
import numpy as np
import pytest
import torch
from PIL import Image
from safetensors.torch import load_file
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod.training.data.buckets import choose_bucket, make_buckets
from aiprod.training.data.cache import Cache
from aiprod.training.data.check import check_clips
from aiprod.training.data.rows import Row, read_rows
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.media.decode import decode_video
from aiprod_components.media.films import VideoFileInfo
from aiprod_components.media.readers.audio_probe import CODEC_NAMES
from aiprod_components.values import VideoShape
from tests.support.aiprod.training.awkward import moving, tone, write, write_awkward

BUCKETS = make_buckets(make_family("miniature"))


def film(width: int, height: int, seconds: float) -> VideoFileInfo:
    return VideoFileInfo(width, height, seconds, max(round(24 * seconds), 1), 24.0)


def test_every_awkward_clip_is_named_with_its_reason_and_the_sum_is_right(tmp_path: Path) -> None:
    expected = write_awkward(tmp_path / "clips")
    result = CliRunner().invoke(app, ["data", "check", str(tmp_path / "clips"), "--json"])
    assert result.exit_code == 0, result.output
    report = json.loads(result.stdout)
    assert (report["given"], report["used"] + report["left_out"]) == (len(expected), len(expected))
    said = {
        clip["video"]: ("out" if clip["bucket"] is None else "used", clip["reason"] or " ".join(clip["notes"])) for clip in report["clips"]
    }
    assert {name: outcome for name, (outcome, _) in said.items()} == {name: outcome for name, (outcome, _) in expected.items()}
    assert [name for name, (_, word) in expected.items() if word not in said[name][1] or (not word and said[name][1])] == []
    seconds = {clip["video"]: clip["source"]["seconds"] for clip in report["clips"] if clip["source"]}
    assert seconds["claims_much.mp4"] == pytest.approx(33 / 16, abs=0.01)  # its header claims ten times as much
    assert (tmp_path / "clips-sheet.png").stat().st_size > 10_000


def notes_of(file: Path) -> tuple[str, ...]:
    (clip,) = check_clips([Row(file.name, file, "a square")], BUCKETS)
    assert clip.bucket is not None, clip.reason
    return clip.notes


def copy_video(source: Path, target: Path, *, earlier: int = 0, **options: str) -> Path:
    """Put the frames into another file as they are. An edit list hides those that `earlier` frames move before its beginning."""
    with av.open(str(source)) as read, av.open(str(target), "w", options=options) as written:
        stream = written.add_stream_from_template(read.streams.video[0])
        for packet in read.demux(video=0):
            if packet.pts is not None and packet.dts is not None:
                shift = earlier * (packet.duration or 0)
                packet.pts, packet.dts, packet.stream = packet.pts - shift, packet.dts - shift, stream
                written.mux(packet)
    return target


def test_a_matroska_header_that_states_too_little_is_noted(tmp_path: Path) -> None:
    file = copy_video(write(tmp_path / "a.mp4", moving()), tmp_path / "a.mkv")
    data = bytearray(file.read_bytes())
    struct.pack_into(">d", data, data.index(b"\x44\x89\x88") + 3, 1000.0)  # the element Duration, in milliseconds
    file.write_bytes(data)
    assert notes_of(file) == ("its header states 1.00 s; its frames last 2.06 s, and they count",)


def test_a_true_header_is_not_noted_with_longer_audio_fragments_or_an_edit_list(tmp_path: Path) -> None:
    source = write(tmp_path / "longer_sound.mp4", moving(49), samples=tone(0, 5))
    files = (
        source,
        copy_video(source, tmp_path / "plain.mkv"),
        copy_video(source, tmp_path / "header_last.mov"),
        copy_video(source, tmp_path / "fragments.mp4", frag_duration="500000"),
        copy_video(source, tmp_path / "trimmed.mp4", earlier=16),
    )
    assert {file.name: notes for file in files if (notes := notes_of(file))} == {}


@pytest.mark.parametrize(
    ("name", "text"),
    [
        (
            "rows.jsonl",
            '{"media_path": "a.mp4", "caption": "a ball"}\n\n{"media_path": "b/c.mp4", "caption": "two\\nlines", "reference": "r.mp4"}\n',
        ),
        ("rows.json", '[{"video": "a.mp4", "text": "a ball"},\n {"video": "b/c.mp4", "text": " two lines", "control": "r.mp4"}]'),
        ("rows.csv", '﻿File Name;Prompt;notes;Reference\r\na.mp4;"a ball";mine;\r\nb\\c.mp4;"two\r\nlines";;r.mp4\r\n'),
        ("rows.txt.csv", "video,caption,reference\na.mp4,a ball\nb/c.mp4,two lines,r.mp4\n"),
    ],
)
def test_tables_are_read_however_people_and_spreadsheets_write_them(name: str, text: str, tmp_path: Path) -> None:
    (tmp_path / name).write_text(text, encoding="utf-8", newline="")
    first, second = read_rows(tmp_path / name)
    assert (first.video, first.caption, first.reference) == (tmp_path / "a.mp4", "a ball", None)
    assert (second.video, second.caption, second.reference) == (tmp_path / "b/c.mp4", "two lines", tmp_path / "r.mp4")


def test_a_table_may_map_files_to_captions(tmp_path: Path) -> None:
    (tmp_path / "rows.json").write_text('{"a.mp4": "a ball", "b.mp4": "a ring"}')
    assert read_rows(tmp_path / "rows.json") == [Row("a.mp4", tmp_path / "a.mp4", "a ball"), Row("b.mp4", tmp_path / "b.mp4", "a ring")]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("caption,notes\na ball,mine\n", "has no line that names a column `video`, and begins with 'caption,notes'; rename the column"),
        ("a.mp4,a ball\nb.mp4,a ring\n", "has no line that names a column `video`"),
        ("video,caption\n", "has no clips; it only names its columns"),
        ("PK\3\4\0\0", "spreadsheet or an archive"),
        ("", "is empty"),
    ],
)
def test_what_is_no_table_of_clips_is_refused_with_the_cause(text: str, said: str, tmp_path: Path) -> None:
    (tmp_path / "rows").write_text(text)
    with pytest.raises(InvalidRequestError, match=said):
        read_rows(tmp_path / "rows")


def test_a_folder_gives_each_clip_its_caption_reference_and_mask(tmp_path: Path) -> None:
    for name in ("a.mp4", "deep/b.mov", "reference/deep/b.mp4", "mask/a.png", ".hidden.mp4", "deep/.x/c.mp4", "odd.xyz"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "a.txt").write_text("  a ball\n bounces ")
    (tmp_path / "deep/b.mov.caption").write_text("a ring")
    assert read_rows(tmp_path) == [
        Row("a.mp4", tmp_path / "a.mp4", "a ball bounces", mask=tmp_path / "mask/a.png"),
        Row("deep/b.mov", tmp_path / "deep/b.mov", "a ring", reference=tmp_path / "reference/deep/b.mp4"),
        Row("odd.xyz", tmp_path / "odd.xyz"),
    ]
    shutil.rmtree(tmp_path / "deep")
    for rest in ("a.mp4", "odd.xyz"):
        (tmp_path / rest).unlink()
    with pytest.raises(InvalidRequestError, match="has no clips"):
        read_rows(tmp_path)


def test_clips_behind_links_are_found_and_a_link_that_leads_nowhere_is_named(tmp_path: Path) -> None:
    write(tmp_path / "elsewhere/a.mp4", moving(9), heard=False)
    clips = tmp_path / "clips"
    clips.mkdir()
    (clips / "linked").symlink_to(tmp_path / "elsewhere")
    (clips / "itself").symlink_to(clips)
    (clips / "gone.mp4").symlink_to(tmp_path / "gone.mp4")
    gone, linked = check_clips(read_rows(clips), BUCKETS)
    assert (gone.row.name, gone.reason) == ("gone.mp4", "does not exist")
    assert (linked.row.name, linked.reason, linked.row.caption) == ("linked/a.mp4", "", "a square moves right")


def test_a_row_that_stands_twice_in_a_table_counts_once_unless_its_reference_differs(tmp_path: Path) -> None:
    write(tmp_path / "a.mp4", moving(9), heard=False)
    write(tmp_path / "b.mp4", moving(9, colour=150), heard=False)
    (tmp_path / "rows.csv").write_text("video,caption,reference\na.mp4,a ball,\na.mp4,a ball,\na.mp4,a ring,\na.mp4,a ball,b.mp4\n")
    clips = check_clips(read_rows(tmp_path / "rows.csv"), BUCKETS)
    assert [clip.reason for clip in clips] == ["", "is the same as a.mp4", "", ""]


@pytest.mark.parametrize(
    ("source", "width", "height", "frames"),
    [
        (film(128, 128, 2.1), 64, 64, 33),
        (film(1920, 1080, 9.0), 80, 48, 33),  # the aspect decides first
        (film(1080, 1920, 1.1), 48, 80, 17),  # then the frames that are used
        (film(48, 48, 2.1), 48, 48, 33),  # then the area, without enlarging
        (film(64, 64, 0.0), 64, 64, 1),
    ],
)
def test_a_clip_goes_into_the_bucket_that_keeps_most_of_it(source: VideoFileInfo, width: int, height: int, frames: int) -> None:
    assert choose_bucket(source, BUCKETS) == VideoShape(frames, height, width, 16.0)


def test_cached_clips_can_be_watched_as_the_model_knows_them(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    write(tmp_path / "clips/a.mp4", moving(9))
    command = ["data", "cache", str(tmp_path / "clips"), "--decode"]
    assert CliRunner().invoke(app, [*command, str(tmp_path / "seen")]).exit_code == 0
    (shown,) = (tmp_path / "seen").glob("*.mp4")
    frames = decode_video(shown.read_bytes())
    assert frames.shape == (9, 64, 64, 3)
    assert (frames.float() - torch.from_numpy(moving(9)).float()).abs().mean() < 8

    (kept,) = (tmp_path / "cache/aiprod/training/latents").iterdir()
    (tmp_path / "clips/a.mp4").rename(tmp_path / "clips/b.mp4")
    (tmp_path / "clips/a.txt").rename(tmp_path / "clips/b.txt")
    made = kept.stat().st_mtime_ns
    assert CliRunner().invoke(app, [*command, str(tmp_path / "again")]).exit_code == 0
    assert kept.stat().st_mtime_ns == made and [kept] == list(kept.parent.iterdir())


def test_only_what_is_white_in_the_mask_counts(tmp_path: Path) -> None:
    write(tmp_path / "clips/a.mp4", moving(9), heard=False)
    white = np.zeros((64, 64, 3), np.uint8)
    white[:, 32:] = 255
    (tmp_path / "clips/mask").mkdir()
    Image.fromarray(white).save(tmp_path / "clips/mask/a.png")
    family = make_family("miniature")
    cache = Cache(tmp_path / "cache", family, device=torch.device("cpu"))
    clips = check_clips(read_rows(tmp_path / "clips"), BUCKETS)
    (example,) = cache.encode_clips(clips, watch=lambda done: None)
    assert example.mask is not None and "masked by mask/a.png" in clips[0].notes
    (tmp_path / "clips/a.txt").unlink()
    assert check_clips(read_rows(tmp_path / "clips"), BUCKETS)[0].reason == "has no caption; masked by mask/a.png"
    weights = load_file(example.mask)["weights"]
    assert weights.shape == (1, 1, 3, 4, 4) and weights[..., :2].max() == 0 and weights[..., 2:].min() == 1


def test_where_audio_is_trained_each_clip_without_it_is_named_and_used(tmp_path: Path) -> None:
    frames, folder = moving(16, height=256, width=384), tmp_path / "clips"
    write(folder / "loud.mp4", frames, samples=tone(0, 1))
    write(folder / "late.mp4", frames, samples=tone(1.5, 2))
    write(folder / "trackless.mp4", frames, heard=False)
    write(folder / "foreign.mov", frames, samples=tone(0, 1), audio_codec="adpcm_ima_qt")
    report = json.loads(CliRunner().invoke(app, ["data", "check", str(folder), "--model", "ltx2", "--json"]).stdout)
    assert report["used"] == 4
    assert {clip["video"]: clip["notes"][-1] for clip in report["clips"] if not clip["with_sound"]} == {
        "late.mp4": "is silent; its video is trained alone",
        "trackless.mp4": "is silent: it has no audio track; its video is trained alone",
        "foreign.mov": f"has no audio in {CODEC_NAMES}; save it with AAC; its video is trained alone",
    }
