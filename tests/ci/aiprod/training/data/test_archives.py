"""`aiprod data split` takes an archive as people have it, and `data check` notes what it would have mended."""

import json
import re
import shutil
from fractions import Fraction

import av
import numpy as np
import pillow_heif
import pytest
from PIL import Image

from aiprod.training.data import split as splitting
from aiprod.training.data.check import check_clips
from aiprod.training.data.rows import read_rows
from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.films import read_film
from aiprod_components.media.footage import check_footage
from aiprod_components.values import VideoShape
from tests.support.aiprod.training.films import colours_of, read_clip, scene, write_film
from tests.support.aiprod.training.runs import Killed
from tests.support.commands import run
from tests.support.processes import read_commands

BUCKETS = [VideoShape(frames, 64, 96, 25.0) for frames in (1, 9)]
slow = pytest.mark.slow


def split(source, folder, *options):
    """Return each clip's frames and rate, and the command's result."""
    result = run("data", "split", str(source), "-o", str(folder / "clips"), *options)
    return [read_clip(file) for file in sorted((folder / "clips").rglob("*.mp4"))], result


def error_of(ours, true):
    return np.abs(ours.astype(float) - true).mean()


@pytest.mark.parametrize(
    ("name", "how"),
    [
        ("00001.MTS", {"format": "mpegts"}),
        ("a.mov", {"codec": "prores_ks", "pixels": "yuv422p10le"}),
        ("camera.avi", {"codec": "mjpeg", "pixels": "yuvj420p"}),
        pytest.param("opencv.mp4", {"codec": "mpeg4"}, marks=slow),
        pytest.param("xvid.avi", {"codec": "mpeg4", "options": {"bf": "2"}}, marks=slow),
        pytest.param("xdcam.mxf", {"codec": "mpeg2video", "pixels": "yuv422p"}, marks=slow),
        pytest.param("dvd.vob", {"codec": "mpeg2video", "options": {"bf": "2"}}, marks=slow),
        pytest.param("avid.mov", {"codec": "dnxhd", "pixels": "yuv422p", "options": {"profile": "dnxhr_sq"}}, marks=slow),
        pytest.param("lossless.mkv", {"codec": "ffv1", "pixels": "bgr0"}, marks=slow),
        pytest.param("old.wmv", {"codec": "wmv2"}, marks=slow),
    ],
)
def test_a_camera_format_gives_its_frames_in_their_colours_and_is_still_no_upload(name, how, tmp_path):
    film = write_film(tmp_path / name, scene(0, 30, size=(256, 144)), **how)
    ((frames, rate),), result = split(film, tmp_path)
    assert (len(frames), rate, result.exit_code) == (30, 25, 0)
    assert error_of(frames, read_clip(film)[0]) < 2.5  # 4:2:0, and rounding; another matrix or range gives 6 or more
    with pytest.raises(InvalidMediaError):
        check_footage(film.read_bytes(), field="reference_video")


def test_a_film_that_is_shown_turned_gives_upright_clips(tmp_path):
    film = write_film(tmp_path / "phone.mp4", scene(0, 20), rotation=90)
    ((frames, _),), _ = split(film, tmp_path)
    assert error_of(frames, np.rot90(read_clip(film)[0], axes=(1, 2))) < 2.5


@pytest.mark.parametrize("order", ["tff", pytest.param("bff", marks=slow)])
def test_interlaced_frames_become_those_of_their_first_field(order, tmp_path):
    fields = scene(0, 60, size=(256, 144), speed=6)[..., [0, 0, 0]]  # grey, since 4:2:0 mixes the fields' colours
    woven = (fields[::2] if order == "tff" else fields[1::2]).copy()
    woven[:, 1::2] = (fields[1::2] if order == "tff" else fields[::2])[:, 1::2]
    film = write_film(tmp_path / "tv.mp4", woven, field_order=order)
    ((frames, _),), _ = split(film, tmp_path)
    assert error_of(frames, fields[::2]) < error_of(woven, fields[::2]) / 2


def test_bars_are_cropped_and_empty_scenes_left_out_but_a_subject_on_black_stays_whole(tmp_path):
    boxed = np.pad(scene(0, 25, size=(192, 80)), ((0, 0), (14, 14), (0, 0), (0, 0)))
    y, x = np.ogrid[:108, :192]
    ball = scene(2, 25) * ((y - 54) ** 2 + (x - 96) ** 2 < 40**2)[..., None]
    film = write_film(tmp_path / "film.mp4", np.concatenate([boxed, np.zeros_like(boxed), ball]))
    clips, result = split(film, tmp_path)
    assert [frames.shape for frames, _ in clips] == [(25, 80, 192, 3), (25, 108, 192, 3)]
    assert "left out, as empty: the scene at 1.00 s" in result.stderr


def test_each_scene_keeps_its_rate_and_only_its_own_frames(tmp_path):
    stays = [1 / 24] * 50 + [1001 / 30_000] * 60 + [0.8] + [1 / 25] * 30 + [8] + [1 / 25] * 30
    frames = np.concatenate([scene(0, 50), scene(1, 61), scene(2, 61)])
    clips, _ = split(write_film(tmp_path / "film.mp4", frames, rate=30, times=np.cumsum([0, *stays])), tmp_path)
    assert [rate for _, rate in clips] == [24, Fraction(30_000, 1001), 25, 25]
    assert [colours_of(frames) for frames, _ in clips] == [[0] * 50, [1] * 61, [2] * 31, [2] * 30]


def test_a_long_scene_gives_clips_of_the_full_length_without_a_lost_frame(tmp_path):
    frames = scene(0, 360, speed=1)
    clips, _ = split(write_film(tmp_path / "film.mp4", frames, rate=Fraction(30_000, 1001)), tmp_path)
    assert [len(each) for each, _ in clips] == [150, 150, 60]
    joined = np.concatenate([each for each, _ in clips])
    assert error_of(joined[1:], frames[1:]) < error_of(joined[1:], frames[:-1])


def test_damage_costs_only_the_frames_up_to_the_next_keyframe(tmp_path):
    frames = np.concatenate([scene(0, 50), scene(1, 100), scene(2, 50)])
    film = write_film(tmp_path / "film.mp4", frames, options={"g": "25", "x264-params": "scenecut=0"})
    with av.open(str(film)) as video:
        lost = [bytes(packet) for packet in video.demux(video=0)][80]
    film.write_bytes(film.read_bytes().replace(lost, bytes(len(lost))))
    clips, result = split(film, tmp_path)
    assert [(colours_of(each)[0], len(each)) for each, _ in clips] == [(0, 50), (1, pytest.approx(28, abs=3)), (1, 50), (2, 50)]
    assert "left out, as frames are damaged: 3." in result.stderr and "to 4.00 s" in result.stderr


def test_a_folder_is_divided_whatever_lies_in_it_and_a_second_command_resumes(tmp_path, monkeypatch):
    films = tmp_path / "films"
    write_film(films / "card 1/00001.MTS", np.concatenate([scene(0, 20), scene(1, 20), scene(2, 20)]), format="mpegts")
    write_film(films / "a.mp4", scene(1, 20))
    write_film(films / "a.mov", scene(2, 20))
    write_film(films / "a.LRF", scene(1, 20, size=(64, 36)), format="mp4")
    shutil.copy(films / "a.mp4", films / "copy.mp4")
    (films / "LICENSE").write_text("Terms")
    (films / "raw.r3d").write_bytes(bytes(range(256)))
    written, write_planes = [], splitting.write_planes

    def write_until_killed(frames, file, **options):
        written.append(file.name.split(".")[1])
        if written[-1] == "00001-0002" and written.count("00001-0002") == 1:
            raise Killed
        write_planes(frames, file, **options)

    monkeypatch.setattr(splitting, "write_planes", write_until_killed)
    with pytest.raises(Killed):
        split(films, tmp_path)
    _, result = split(films, tmp_path, "--json")
    names = ["a-0001.mp4", "a_2-0001.mp4", *(f"card 1/00001-000{number}.mp4" for number in (1, 2, 3))]
    assert json.loads(result.stdout)["clips"] == [str(tmp_path / "clips" / name) for name in names]
    assert len(written) == len(names) + 1
    assert result.exit_code == 1 and "raw.r3d is not a video" in result.stderr and "the same as" in result.stderr
    (tmp_path / "clips" / names[-1]).unlink()  # by an owner who does not want it
    assert len(split(films, tmp_path)[0]) == len(names) - 1


@pytest.mark.parametrize(
    ("left", "text", "has_record"),
    [
        ("film-0001.txt", "a scene", True),
        ("captions/film-0002.txt", "a scene", False),
        ("metadata.csv", "video,text\nfilm-0001.mp4,a", False),
    ],
)
def test_other_clips_do_not_get_the_names_of_deleted_ones_that_had_captions(left, text, has_record, tmp_path):
    film, clips = write_film(tmp_path / "film.mp4", scene(0, 50)), tmp_path / "clips"
    split(film, tmp_path, "--longest", "2")
    (clips / "film-0001.mp4").unlink()
    (clips / left).parent.mkdir(exist_ok=True)
    (clips / left).write_text(text)
    if not has_record:
        shutil.rmtree(clips / ".aiprod-split")
    split(film, tmp_path, "--longest", "1")
    assert [row.caption for row in read_rows(clips) if row.video.exists()] == ["", ""]


def test_a_table_elsewhere_names_no_clip_of_a_later_split(tmp_path):
    film, names = write_film(tmp_path / "film.mp4", scene(0, 50)), []
    for longest in ("2", "1", "1.5"):
        split(film, tmp_path, "--longest", longest)
        for clip in (tmp_path / "clips").glob("*.mp4"):
            names.append(clip.name)
            clip.unlink()
    assert len(set(names)) == len(names) > 3


@pytest.mark.parametrize("name", ["film.mp4", "film.mkv", "film.ts"])
def test_frames_from_the_middle_of_a_film_are_those_of_reading_it_whole(name, tmp_path):
    film = write_film(tmp_path / name, scene(0, 200, size=(64, 36)), options={"g": "25"})
    whole = read_film(film, VideoShape(120, 32, 32, 16.0))
    assert np.array_equal(read_film(film, VideoShape(20, 32, 32, 16.0), start=100), whole[100:])


def test_a_film_whose_decoder_is_killed_is_not_taken_for_finished(tmp_path, monkeypatch):
    film = write_film(tmp_path / "film.mp4", scene(0, 150))
    write_planes = splitting.write_planes

    def write_and_kill(*arguments, **options):
        write_planes(*arguments, **options)
        for child, command in read_commands(recursive=False).items():
            if "sandbox.child" in " ".join(command):
                child.kill()

    with monkeypatch.context() as patched:
        patched.setattr(splitting, "write_planes", write_and_kill)
        assert "repeat the command" in split(film, tmp_path, "--longest", "1")[1].stderr
    assert [len(frames) for frames, _ in split(film, tmp_path, "--longest", "1")[0]] == [25] * 6


def test_one_wrong_timestamp_moves_no_other_frame(tmp_path):
    film = write_film(tmp_path / "tv.ts", scene(0, 50), options={"bf": "0"})
    data = bytearray(film.read_bytes())
    header = [found.start() for found in re.finditer(b"\0\0\1\xe0", data)][20]
    data[header + 10] |= 0x10  # of the presentation time: 12 minutes later
    film.write_bytes(data)
    assert [len(frames) for frames, _ in split(film, tmp_path)[0]] == [50]


def checked(source):
    return {clip.row.name: clip for clip in check_clips(read_rows(source), BUCKETS)}


def test_the_check_notes_defects_and_knows_files_by_their_content(tmp_path):
    pillow_heif.register_heif_opener()
    frames = scene(0, 12)
    write_film(tmp_path / "plain.mp4", frames)
    write_film(tmp_path / "plain.LRF", frames, format="mp4")
    write_film(tmp_path / "boxed.mp4", np.pad(frames, ((0, 0), (0, 0), (30, 30), (0, 0))))
    write_film(tmp_path / "black.mp4", np.zeros_like(frames))
    write_film(tmp_path / "tv.ts", frames, field_order="tff")
    photo = scene(1, 1, size=(1024, 768))[0]
    Image.fromarray(photo).save(tmp_path / "IMG_1.HEIC", tile_size=512)
    Image.fromarray(frames[0]).save(tmp_path / "misnamed.mp4", "JPEG")
    Image.fromarray(frames[0]).save(tmp_path / "moving.webp", save_all=True, append_images=list(map(Image.fromarray, frames[1:])))
    for file in list(tmp_path.iterdir()):
        file.with_suffix(".txt").write_text(f"a texture called {file.stem}")
    clips = checked(tmp_path)
    assert {name: [note.split(";")[0] for note in clip.notes] for name, clip in clips.items() if clip.bucket} == {
        "plain.mp4": [],
        "IMG_1.HEIC": [],
        "misnamed.mp4": [],
        "boxed.mp4": ["has black bars"],
        "black.mp4": ["shows nothing but one colour"],
        "tv.ts": ["is interlaced"],
        "moving.webp": ["is animated, and only its first frame is trained"],
    }
    assert error_of(read_film(tmp_path / "IMG_1.HEIC", VideoShape(1, 768, 1024, 25.0))[0], photo) < 5


@pytest.mark.parametrize(
    ("table", "text", "said"),
    [
        ("a.json", json.dumps([{"path": "a.mp4", "cap": text, "cut": cut} for text, cut in (("red", [0, 9]), ("blue", [9, 18]))]), "cut"),
        ("a.csv", "video,timestamp,caption\na,\"[['0:00', '0:03'], ['0:03', '0:06']]\",\"['red', 'blue']\"\n", "timestamp"),
    ],
)
def test_rows_for_parts_of_one_file_are_not_trained_with_its_first_frames(table, text, said, tmp_path):
    (tmp_path / "a.mp4").touch()
    (tmp_path / table).write_text(text)
    assert all(f"by the column {said}" in row.error for row in read_rows(tmp_path / table))


def test_columns_that_are_not_read_are_named_once(tmp_path):
    lines = [{"video_path": f"{name}.mp4", "prompt": "Describe this.", "frame_caption": [f"Wall {name}."]} for name in "ab"]
    (tmp_path / "a.jsonl").write_text("\n".join(map(json.dumps, lines)))
    assert [row.notes for row in read_rows(tmp_path / "a.jsonl")] == [("these columns of a.jsonl are not read: frame_caption",), ()]
