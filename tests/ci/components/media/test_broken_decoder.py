"""A decoder that is broken is reported as our error, and never as the user's damaged file."""

import json

import pytest

from aiprod_components.errors import DecoderError
from aiprod_components.media.footage import check_footage
from aiprod_components.media.images import check_image
from aiprod_components.media.sandbox import client
from deployments.service.problems import problem_of
from tests.support.aiprod.training.awkward import moving, write
from tests.support.bodies import footage, picture
from tests.support.commands import refused, run
from tests.support.deployments.api.asking import asked_by_form

# What a library does in the place of opening a file -> how the message names it.
BREAKAGES = {
    "raise TypeError('no such argument')": "TypeError",
    "raise ValueError('no such option')": "no such option",
    "raise MemoryError": "MiB of memory",
    "os._exit(7)": "exit status 7",
    "ctypes.string_at(0)": "SIGSEGV",
}


def break_libraries(monkeypatch, statement="raise TypeError('no such argument')"):
    """Make PyAV and Pillow run this statement whenever the sandbox opens a file with them."""
    broken = f"import av, ctypes, os, PIL.Image\ndef broken(*_, **__): {statement}\nav.open = PIL.Image.open = broken\nserve("
    monkeypatch.setattr(client, "CHILD_PROGRAM", client.CHILD_PROGRAM.replace("serve(", broken))


@pytest.mark.parametrize(("statement", "named"), BREAKAGES.items())
@pytest.mark.parametrize(("check", "make"), [(check_footage, footage), (check_image, picture)])
def test_an_intact_file_is_not_blamed_however_the_library_fails(check, make, statement, named, monkeypatch):
    break_libraries(monkeypatch, statement)
    with pytest.raises(DecoderError, match=named):
        check(make(), field="a")


def test_a_client_is_told_that_the_server_has_failed(monkeypatch):
    break_libraries(monkeypatch)
    with pytest.raises(DecoderError) as caught:
        asked_by_form(("reference_video", footage(num_frames=33)))
    assert problem_of(caught.value).status == 500


@pytest.mark.parametrize("command", ["data split clips -o split", "data check clips", "train clips --steps 1"])
def test_commands_stop_instead_of_leaving_clips_out(command, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "clips").mkdir()
    write(tmp_path / "clips/a.mp4", moving())
    break_libraries(monkeypatch)
    result = run(*command.split())
    assert "TypeError" in refused(result, code=1)
    assert "damaged" not in result.output


def test_the_doctor_notices_it(monkeypatch):
    break_libraries(monkeypatch)
    result = run("doctor", "--json")
    assert result.exit_code == 1
    assert "TypeError" in json.loads(result.stdout)["decoder_error"]
