"""Bodies of any content type are read or refused, and too many values or very long texts do not hold up other requests."""

import json
import threading
import time
from contextlib import suppress
from typing import Any

import pytest
from starlette.exceptions import HTTPException

from aiprod_client.video_pb2 import CreateVideoRequest
from aiprod_components.errors import InvalidRequestError
from deployments.api.http import bodies
from deployments.api.http.bodies import MAX_INLINE_PARSE_BYTES
from deployments.api.proto.messages import read_body
from deployments.service.parsing import body
from deployments.service.parsing.body import MAX_JSON_TOKENS, MAX_VALUES, Body, check_marks, parse_form, parse_json
from testbed.servers.api import READER
from tests.support.bodies import picture
from tests.support.deployments.api.asking import data_url, received

JSON, FORM = b'{"seed": 1}', b"seed=1"
CONTENT_TYPES = {
    "application/json": JSON,
    "Application/JSON ; charset=UTF-8": JSON,
    "application/json; charset*": JSON,
    "application/json; a*": JSON,
    "application/x-www-form-urlencoded; charset=utf-8": FORM,
    "application/x-www-form-urlencoded": JSON,  # as curl sends it
    "text/plain": b" " + JSON,
    "": b"\xef\xbb\xbf" + JSON,
}


@pytest.mark.parametrize("content_type", CONTENT_TYPES)
def test_a_content_type_is_understood(content_type: str) -> None:
    assert received(CONTENT_TYPES[content_type], content_type=content_type).fields.keys() == {"seed"}
    with pytest.raises(InvalidRequestError, match="the body is empty; send JSON"):
        received(b" ", content_type=content_type)


@pytest.mark.parametrize("content_type", ["application/json; charset=utf-16", "application/json; charset", ";;;", "text/csv"])
def test_a_content_type_is_refused(content_type: str) -> None:
    with pytest.raises(HTTPException) as caught:
        received(FORM, content_type=content_type)
    assert caught.value.status_code == 415


TOO_MANY = "more than 2000 values"
LONG = MAX_INLINE_PARSE_BYTES * 2
CROWDS = {
    "lists": b'{"a":[' + b"[]," * 1_000_000 + b"[]]}",
    "texts": b'{"a":["' + b'","' * 1_000_000 + b'"]}',
    "numbers": b'{"a":[' + b"1," * 1_000_000 + b"1]}",
    "groups in each other": b'{"a":' * 1_000_000,
    "names": b"{" + b'"a":1,' * 1_000_000 + b'"a":1}',
    "after a long text": b'{"a":"' + b'\\",' * 1_000_000 + b'","b":[' + b"[]," * 100_000 + b"[]]}",
}


def refuse(*arguments: Any, **more: Any) -> Any:
    raise AssertionError("it was parsed")


@pytest.mark.parametrize("name", CROWDS)
def test_too_many_values_are_refused_before_they_are_parsed(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(body, "from_json", refuse)
    with pytest.raises(InvalidRequestError, match=TOO_MANY):
        parse_json(CROWDS[name])


def test_too_many_values_in_the_texts_of_a_form_are_refused_before_they_are_parsed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("deployments.service.parsing.body.from_json", refuse)
    few = "[" + "[]," * (MAX_JSON_TOKENS // 8) + "[]]"
    crowds: list[list[tuple[str, str | bytes]]] = [
        [("loras", CROWDS["lists"].decode()[5:-1])],
        [("keyframes[a][b]", "[" + "[]," * MAX_JSON_TOKENS)],
        [("sigmas", few), ("loras", few), ("keyframes", few), ("guidance_interval", few), ("skip_guidance", few)],
    ]
    for items in crowds:
        with pytest.raises(InvalidRequestError, match=TOO_MANY):
            READER.read(parse_form([("prompt", "a ball"), *items]))


def test_as_many_values_as_may_be_are_parsed_whatever_stands_in_their_texts() -> None:
    texts = ['[{,:\\"' * 20] * (MAX_VALUES // 2 - 1)
    fields = {"a": texts, "b": {f'"{number}"': [] for number in range(MAX_VALUES // 2 - 1)}}
    assert parse_json(json.dumps(fields).encode()).fields == fields
    with pytest.raises(InvalidRequestError, match=TOO_MANY):
        parse_json(json.dumps({**fields, "c": 1}).encode())


def test_a_prompt_of_a_form_may_have_as_many_commas_as_it_likes() -> None:
    prompt = "[" + "a ball, " * MAX_JSON_TOKENS
    items: list[tuple[str, str | bytes]] = [("prompt", prompt), ("num_frames", "5"), ("loras", json.dumps([{"name": "canny,[{" * 9000}]))]
    with pytest.raises(InvalidRequestError, match=r"loras\.0\.name: String should have at most 100"):
        READER.read(parse_form(items))


@pytest.mark.parametrize("text", [b'"' + b'\\"' * 5_000_000, b"\\" * 5_000_000, b'"' * 5_000_000, b'"' + b"," * 10_000_000], ids=range(4))
def test_no_text_takes_long_to_count(text: bytes) -> None:
    started = time.process_time()
    with suppress(InvalidRequestError):
        check_marks(text + b"," * MAX_JSON_TOKENS)
    assert time.process_time() - started < 2


@pytest.mark.parametrize(("size", "elsewhere"), [(10, False), (LONG, True)])
def test_a_long_body_is_parsed_in_a_thread(size: int, elsewhere: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    threads: list[int] = []

    def parse(data: bytes) -> Body:
        threads.append(threading.get_ident())
        return parse_json(data)

    monkeypatch.setattr(bodies, "parse_json", parse)
    sent = {"prompt": "a" * size}
    assert received(json.dumps(sent).encode(), content_type="application/json").fields == sent
    assert [thread != threading.get_ident() for thread in threads] == [elsewhere]


def test_as_many_tracks_and_points_as_the_schema_allows_are_read_by_http_and_grpc() -> None:
    tracks = [[[frame, 1.5, 2] for frame in range(1000)]] * 16
    message = read_body(CreateVideoRequest(prompt="x", settings={"tracks": tracks}))
    assert parse_json(json.dumps({"tracks": tracks}).encode()).fields["tracks"] == message.fields["tracks"] == tracks
    more = {"tracks": [*tracks, [[0, 1, 2]]]}
    for read in (lambda: parse_json(json.dumps(more).encode()), lambda: read_body(CreateVideoRequest(prompt="x", settings=more))):
        with pytest.raises(InvalidRequestError, match=r"tracks.*most 16 .*1000 points"):
            read()


def test_sixteen_tracks_with_a_point_in_each_frame_are_planned() -> None:
    tracks = [[[frame, 10 + frame, 8 + 7 * track] for frame in range(33)] for track in range(16)]
    fields = {"prompt": "a red ball", "pipeline": "ic_lora", "input_reference": {"image_url": data_url(picture())}, "tracks": tracks}
    fields["size"] = "128x128"
    form = [(name, value if isinstance(value, str) else json.dumps(value)) for name, value in fields.items() if name != "input_reference"]
    for sent in (parse_json(json.dumps(fields).encode()), parse_form([*form, ("input_reference", picture())])):
        assert len(READER.read(sent).request.tracks) == 16
