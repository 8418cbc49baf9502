"""The README and the central guides work as typed, against one plain `aiprod serve`."""

import pytest

from tests.support.docs.reader import runs

pytestmark = pytest.mark.cluster


@runs("README: ball.mp4")
def test_each_call_of_the_readme_gets_a_video(user):
    while user.blocks:
        user.type_next()
        assert len(user.frames("ball.mp4")) == 33
        (user.folder / "ball.mp4").unlink()


@runs("videos: square.png")
def test_image_to_video(user):
    user.type_all()
    assert len(user.frames("square.mp4")) == 33


@runs("client")
def test_the_clients(user):
    user.type_all()
    assert [len(user.frames(f"{index}.mp4")) for index in range(3)] == [9, 9, 9]


@runs("grpc: import")
def test_the_grpc_clients(user):
    watched, created, many, awaited = user.type_all()
    assert watched.split()[-2] == "100"
    assert created.split()[1] == "False"
    results = [line.split() for line in (many + awaited).splitlines()]
    assert sorted(index for index, size in results if int(size)) == ["0", "0", "1", "2"]


@runs("batches")
def test_batches(user):
    user.type_all()
    assert [len(user.frames(file)) for file in user.folder.rglob("*.mp4")] == [9] * 7
