"""However a file of requests is saved, and wherever its reading goes on, it has the same lines."""

import io
import json
from contextlib import suppress
from types import SimpleNamespace
from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from aiprod_client import batches as client
from aiprod_components.errors import InvalidRequestError
from deployments.batches import lines
from deployments.batches.lines import Line, unread_lines
from deployments.service import batch_input
from deployments.service.batch_input import copy_lines
from tests.support.deployments.batches.fixtures import line

quickly = settings(max_examples=100, deadline=None, database=None, derandomize=True)
texts = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\0"), min_size=1, max_size=8)


@quickly
@given(
    prompts=st.lists(texts, min_size=1, max_size=5),
    encoding=st.sampled_from(["utf-8", "utf-8-sig", "utf-16", "utf-32"]),
    end=st.sampled_from(["\n", "\r\n", "\r", "\n\n", "\r\n \t\r\n", "\n\ufeff"]),
    has_last_end=st.booleans(),
    chunk=st.integers(1, 200),
)
def test_lines_are_the_same_in_any_form_and_from_any_place(prompts, encoding, end, has_last_end, chunk):
    written = [json.dumps({"custom_id": prompt, "body": {"prompt": prompt}}, ensure_ascii=False) for prompt in prompts]
    stored = io.BytesIO()
    assert copy_lines(io.BytesIO((end.join(written) + end * has_last_end).encode(encoding)), stored) == len(prompts)
    store = SimpleNamespace(get_range=lambda key, start, end: stored.getvalue()[start:end])
    batch, found = SimpleNamespace(input_file="", input_bytes=stored.tell(), read_bytes=0, read_lines=0), []
    with mock.patch.object(lines, "CHUNK_BYTES", chunk):
        while (each := next(unread_lines(batch, store), None)) is not None:
            found.append((each.custom_id(), each.body("/v1/videos").fields["prompt"]))
            batch.read_bytes, batch.read_lines = each.end, each.number
    assert found == [(prompt, prompt) for prompt in prompts]


@quickly
@given(at=st.integers(0, 150), removed=st.integers(0, 20), put=st.binary(max_size=4))
def test_a_damaged_line_is_read_or_refused(at, removed, put):
    whole = line("ball").encode()
    damaged = Line(1, 0, whole[:at] + put + whole[at + removed :])
    assert damaged.custom_id() == "ball" or at < len('{"custom_id": "ball"')
    with suppress(InvalidRequestError):
        assert damaged.body("/v1/videos").fields == json.loads(damaged.text)["body"]


def test_a_line_or_blank_lines_beyond_their_limits_are_refused(monkeypatch):
    monkeypatch.setattr(batch_input, "MAX_BYTES", 10)
    monkeypatch.setattr(batch_input, "MAX_BLANK_LINES", 3)
    for content, message in {b"{}\n" + b" " * 11: "line 2 has more than 10 bytes", b"\n" * 4: "more than 3 blank lines"}.items():
        with pytest.raises(InvalidRequestError, match=message):
            copy_lines(io.BytesIO(content), io.BytesIO())


def test_a_file_that_is_not_what_its_mark_says_is_refused():
    with pytest.raises(InvalidRequestError, match="save it as UTF-8"):
        copy_lines(io.BytesIO('{"custom_id": "\ud83d"}'.encode("utf-16", "surrogatepass")), io.BytesIO())


def test_the_client_knows_the_servers_limits():
    assert (client.MAX_LINES, client.MAX_BATCH_BYTES) == (batch_input.MAX_LINES, batch_input.MAX_FILE_BYTES)
