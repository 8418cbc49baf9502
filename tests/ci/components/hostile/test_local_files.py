"""Files that refer to other files do not get them opened, by the API, the readers or the sandbox."""

import base64
import io
import json
import os
from collections.abc import Callable
from pathlib import Path

import av
import pytest
from PIL import Image

from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.readers import video_probe
from aiprod_components.media.readers.video_probe import measure_video
from aiprod_components.pipelines.ic_lora import ICLora
from aiprod_components.values import FootageShape
from deployments.service.parsing.body import parse_form, parse_json
from deployments.service.parsing.request_reader import RequestReader
from tests.support.bodies import footage, picture
from tests.support.components.hostile.forged_videos import box, changed, elsewhere, film, manifest, playlist, script
from tests.support.components.media.clips import CODECS, corner, encoded

READER = RequestReader({"miniature": make_family("miniature")})
ABSOLUTE = {"enable_drefs": "1", "use_absolute_path": "1"}


@pytest.fixture
def canary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A local video that a playlist could show, with an old access time."""
    monkeypatch.setitem(CODECS, "ts", "libx264")
    encoded(corner(5), tmp_path, container="ts")
    path = tmp_path / "video.ts"
    os.utime(path, (1_000_000_000, 1_000_000_000))
    return path


def pointing(path: Path) -> bytes:
    """An mp4 without frames, which refers to the file for them."""
    return changed(elsewhere(path), b"mdat", lambda mdat: bytes(len(mdat)))


def frames_of(data: bytes, *, format: str | None, options: dict[str, str]) -> int:
    with av.open(io.BytesIO(data), "r", format=format, options=options) as container:
        return len(list(container.decode(video=0)))


@pytest.mark.parametrize(
    ("make", "kind", "options"),
    [(playlist, "hls", {}), (script, "concat", {"safe": "0", "protocol_whitelist": "file"})],
    ids=["hls", "concat"],
)
def test_a_file_that_ffmpeg_would_open_stays_closed(
    make: Callable[[Path], bytes], kind: str, options: dict[str, str], canary: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = make(canary)
    assert frames_of(data, format=kind, options=options) == 5  # without our limits, FFmpeg does open it
    os.utime(canary, (1_000_000_000, 1_000_000_000))
    with pytest.raises(InvalidMediaError, match="is not a video"):
        measure_video(data, field="reference_video")
    # The same without the check of the first bytes: the allowed formats stop FFmpeg, even when the demuxer is named.
    for reader in ("", kind):
        monkeypatch.setattr(video_probe, "reader_of", lambda data, field, reader=reader: reader or None)
        with pytest.raises(InvalidMediaError, match="damaged"):
            measure_video(data, field="reference_video")
    monkeypatch.setattr(video_probe, "DEMUXERS", (*video_probe.DEMUXERS, kind))
    with pytest.raises(InvalidMediaError, match="damaged"):
        measure_video(data, field="reference_video")
    assert canary.stat().st_atime == 1_000_000_000


def test_an_mp4_cannot_load_its_frames_from_another_file(tmp_path: Path) -> None:
    """FFmpeg ignores such references by default, and `io_open` refuses them otherwise."""
    path = tmp_path / "video.mp4"
    path.write_bytes(film())
    data = pointing(path)
    assert frames_of(data, format="mov", options=ABSOLUTE) == 5
    with pytest.raises(InvalidMediaError, match="damaged"):
        measure_video(data, field="reference_video")


def test_a_reference_to_a_pipe_does_not_block(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Opening the pipe would block, since nobody writes to it."""
    pipe = tmp_path / "video.ts"
    os.mkfifo(pipe)
    for data in (playlist(pipe), script(pipe), pointing(pipe), box(b"ftyp", b"isom" + playlist(pipe))):
        with pytest.raises(InvalidMediaError):
            measure_video(data, field="reference_video")
        with pytest.raises(InvalidMediaError):
            READER.read(parse_form([("prompt", "a red ball"), ("reference_video", data)]))
    monkeypatch.setattr(video_probe, "reader_of", lambda data, field: "hls")
    with pytest.raises(InvalidMediaError):
        measure_video(playlist(pipe), field="reference_video")


@pytest.mark.parametrize("make", [playlist, script, pointing, manifest])
def test_a_refusal_says_nothing_about_the_file_it_refers_to(make: Callable[[Path], bytes], canary: Path) -> None:
    data = make(canary)
    for field in ("reference_video", "input_reference"):
        with pytest.raises(InvalidMediaError) as caught:
            READER.read(parse_form([("prompt", "a red ball"), (field, data)]))
        assert caught.value.field == field and str(canary) not in caught.value.message
    assert canary.stat().st_atime == 1_000_000_000


def test_a_playlist_inside_a_valid_video_is_ignored(canary: Path) -> None:
    data = footage(num_frames=33) + box(b"free", playlist(canary))
    asked = READER.read(parse_form([("prompt", "a red ball"), ("size", "64x64"), ("reference_video", data)]))
    assert isinstance(asked.request, ICLora)
    assert asked.request.reference_video.footage.shape == FootageShape(64, 64, 33 / 16, 16.0)
    assert canary.stat().st_atime == 1_000_000_000


def test_the_api_process_decodes_no_uploads(monkeypatch: pytest.MonkeyPatch) -> None:
    urls = [f"data:;base64,{base64.b64encode(data).decode()}" for data in (footage(num_frames=33), picture())]
    body = {"prompt": "a red ball", "size": "64x64", "reference_video": {"video_url": urls[0]}, "input_reference": {"image_url": urls[1]}}
    for module, name in ((av, "open"), (Image, "open")):
        monkeypatch.delattr(module, name)
    asked = READER.read(parse_json(json.dumps(body).encode()))
    assert asked.request.pipeline == "ic_lora" and any(step.name.startswith("reference") for step in asked.plan.steps)
