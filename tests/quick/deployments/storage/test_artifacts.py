"""The artifact store gives the same answers from a folder and from a bucket."""

import asyncio
import os
import socket
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx2
import obstore
import pytest
from obstore.exceptions import GenericError

from aiprod_components.errors import ConfigError, MissingArtifactError, StorageFullError, StoreRefusedError, StoreUnavailableError
from deployments.storage.artifacts import CHUNK_BYTES, ArtifactStore
from deployments.storage.buckets import Timeouts
from tests.support.deployments.logged import server_messages
from tests.support.s3 import BUCKET


@pytest.fixture(params=["folder", "bucket"])
def store(request, tmp_path):
    return ArtifactStore(f"file://{tmp_path}/artifacts" if request.param == "folder" else request.getfixturevalue("s3"))


async def read(store, key, start, end):
    return [chunk async for chunk in store.read(key, start=start, end=end)]


def test_what_is_put_is_read_whole_and_in_parts(store):
    data = bytes(range(256)) * (CHUNK_BYTES // 256 * 2 + 3)
    store.put("videos/a/1/video", data)
    assert store.get("videos/a/1/video") == data
    chunks = asyncio.run(read(store, "videos/a/1/video", 5, len(data)))
    assert b"".join(chunks) == data[5:] and max(map(len, chunks)) == CHUNK_BYTES
    stat = store.stat("videos/a/1/video")
    assert stat.size == len(data)
    store.put("videos/a/1/video", data[:-1])
    changed = store.stat("videos/a/1/video")
    assert changed.etag != stat.etag


def test_what_is_not_there_is_missing(store):
    assert store.stat("nothing") is None
    with pytest.raises(MissingArtifactError, match="nothing"):
        store.get("nothing")
    with pytest.raises(MissingArtifactError, match="nothing"):
        asyncio.run(read(store, "nothing", 0, 10))
    with pytest.raises(MissingArtifactError, match="videos/b"):
        store.copy("videos/b", "videos/c")
    store.delete("nothing")
    store.delete_under("nothing")


def test_folders_are_listed_a_part_at_a_time(store):
    assert store.folders_after("paged", "", limit=2) == []
    for key in ("d/video", "a/1/video", "b/1/video", "b/2/video", "c/video"):
        store.put(f"paged/{key}", b"x")
    assert store.folders_after("paged", "", limit=3) == ["a", "b", "c"]
    assert store.folders_after("paged", "b", limit=3) == ["c", "d"]


def test_a_prefix_is_copied_and_removed_alone(store):
    for key in ("videos/one/1/video", "videos/one/1/thumbnail", "videos/one/2/video", "videos/one_more/1/video"):
        store.put(key, key.encode())
    store.copy("videos/one/1/video", "videos/other/1/video")
    assert store.get("videos/other/1/video") == b"videos/one/1/video" and {"one", "one_more", "other"} <= set(store.folders("videos"))
    store.delete_under("videos/one")
    assert store.keys_under("videos/one") == []
    assert store.get("videos/one_more/1/video") == b"videos/one_more/1/video" and store.get("videos/other/1/video")


def test_a_bucket_serves_by_itself_and_a_folder_does_not(s3, tmp_path):
    folder, bucket = ArtifactStore(f"file://{tmp_path}"), ArtifactStore(s3)
    bucket.put("videos/a/1/video", b"an mp4")
    link = bucket.link("videos/a/1/video")
    assert httpx2.get(link, trust_env=False).content == b"an mp4"
    assert link.startswith(f"{bucket.origin}/") and folder.origin is None
    assert folder.link("videos/a/1/video") is None


def test_a_bucket_sends_a_file_with_its_media_type_and_name(s3):
    store = ArtifactStore(s3)
    store.put("videos/a/1/thumbnail", b"a picture", media_type="image/webp")
    store.copy("videos/a/1/thumbnail", "videos/b/1/thumbnail")
    for job in "ab":
        link = store.link(f"videos/{job}/1/thumbnail")
        headers = httpx2.get(link, trust_env=False).headers
        assert (headers["content-type"], headers["content-disposition"]) == ("image/webp", 'inline; filename="thumbnail.webp"')


@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"])
def test_links_can_name_the_address_that_clients_use_or_be_off(variable, s3, monkeypatch):
    monkeypatch.setenv(variable, os.environ["AWS_ENDPOINT_URL"])
    store = ArtifactStore(s3, links="http://files.example:9000")
    link = store.link("videos/a/1/video")
    assert link.startswith(f"http://files.example:9000/{BUCKET}/prefix/videos/a/1/video?")
    store.put("videos/a/1/video", b"an mp4")  # still to the bucket's own address
    without = ArtifactStore(s3, links=False)
    assert without.link("videos/a/1/video") is None and without.origin is None


def test_a_bucket_whose_credentials_cannot_sign_gives_no_links_and_says_so_once(monkeypatch, caplog):
    for name, value in {"ACCOUNT_NAME": "account", "SAS_KEY": "sv=2024-01-01&sig=abc&se=2030-01-01"}.items():
        monkeypatch.setenv(f"AZURE_STORAGE_{name}", value)
    store = ArtifactStore("az://container/prefix")
    assert store.origin is None and store.link("videos/a/1/video") is None
    (warning,) = server_messages(caplog)
    assert "cannot be signed" in warning


def test_a_lasting_file_is_on_the_disk_with_its_folders_and_a_step_need_not_be(tmp_path, monkeypatch):
    store, synced = ArtifactStore(f"file://{tmp_path}"), []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_ino))

    def on_disk(key):
        path = tmp_path / key
        return {each.stat().st_ino for each in (path, *path.parents) if each.is_relative_to(tmp_path)} <= set(synced)

    store.put("videos/a/1/video", b"an mp4")
    store.copy("videos/a/1/video", "videos/b/1/video")
    store.put_durably({"videos/c/1/thumbnail": ("image/webp", b"a picture"), "videos/c/1/video": ("video/mp4", b"an mp4")})
    assert all(map(on_disk, ("videos/a/1/video", "videos/b/1/video", "videos/c/1/thumbnail", "videos/c/1/video")))
    store.put("steps/a", b"latents", is_lasting=False)
    assert not on_disk("steps/a")


def test_a_bucket_that_takes_connections_and_never_answers_is_away(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        access = {"ACCESS_KEY_ID": "test", "SECRET_ACCESS_KEY": "test", "REGION": "us-east-1", "ALLOW_HTTP": "true"}
        for name, value in (access | {"ENDPOINT_URL": f"http://127.0.0.1:{silent.getsockname()[1]}"}).items():
            monkeypatch.setenv(f"AWS_{name}", value)
        store = ArtifactStore("s3://bucket/prefix", timeouts=Timeouts(silent_seconds=1, retry_seconds=0))
        with pytest.raises(StoreUnavailableError):
            store.stat("videos/a/1/video")


def test_an_invalid_store_url_is_refused_with_examples():
    with pytest.raises(ConfigError, match=r"s3://BUCKET"):
        ArtifactStore("ftp://somewhere")


def test_errors_of_an_unusable_store_show_no_path(tmp_path):
    store = ArtifactStore(f"file://{tmp_path}/artifacts")
    store.put("steps/a", b"x")
    with pytest.raises(StoreRefusedError) as told:
        store.put("steps/a/b", b"x")  # a file is where a folder would have to be
    assert str(tmp_path) not in told.value.message


@contextmanager
def answering(status, code, monkeypatch, *, before=lambda method: None):
    """A bucket whose server answers everything like this, as S3 does."""

    class Answer(BaseHTTPRequestHandler):
        def answer(self):
            self.rfile.read(int(self.headers.get("content-length") or 0))
            before(self.command)
            body = b"" if self.command == "HEAD" else f"<Error><Code>{code}</Code></Error>".encode()
            self.send_response(status)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format, *args):
            pass

    for method in ("GET", "PUT", "HEAD", "POST", "DELETE"):
        setattr(Answer, f"do_{method}", Answer.answer)

    server = ThreadingHTTPServer(("127.0.0.1", 0), Answer)
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    access = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test", "AWS_REGION": "us-east-1", "AWS_ALLOW_HTTP": "true"}
    for name, value in (access | {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{server.server_port}"}).items():
        monkeypatch.setenv(name, value)
    try:
        yield ArtifactStore("s3://bucket/prefix", timeouts=Timeouts(silent_seconds=30, retry_seconds=0))
    finally:
        server.shutdown()
        server.server_close()


@pytest.mark.parametrize(
    ("status", "code"),
    [
        (403, "AccessDenied"),
        (403, "InvalidAccessKeyId"),
        (401, "Unauthorized"),
        (404, "NoSuchBucket"),
        (301, "PermanentRedirect"),
        (400, "AuthorizationHeaderMalformed"),
        (400, "KMS.DisabledException"),
        (405, "MethodNotAllowed"),
        (501, "NotImplemented"),
    ],
)
def test_errors_that_need_the_operator_are_recognised(status, code, monkeypatch):
    with answering(status, code, monkeypatch) as store:
        for ask in (
            lambda: store.put("videos/a", b"x"),
            lambda: store.get("videos/a"),
            lambda: store.copy("videos/a", "videos/b"),
            lambda: store.delete("videos/a"),
            lambda: store.keys_under("videos"),
            lambda: store.check("videos/a"),
        ):
            with pytest.raises(StoreRefusedError) as told:
                ask()
            assert "bucket" not in told.value.message and told.value.code == "store_refused"


@pytest.mark.parametrize(
    ("status", "code", "ours"),
    [
        (403, "QuotaExceeded", "storage_full"),
        (400, "XMinioAdminBucketQuotaExceeded", "storage_full"),
        (507, "XMinioStorageFull", "storage_full"),
        (429, "QuotaExceeded", "store_unavailable"),
        (400, "RequestTimeout", "store_unavailable"),
        (409, "OperationAborted", "store_unavailable"),
    ],
)
def test_a_full_bucket_is_told_from_a_busy_one(status, code, ours, monkeypatch):
    with answering(status, code, monkeypatch) as store, pytest.raises((StorageFullError, StoreUnavailableError)) as told:
        store.check("videos/a")
    assert told.value.code == ours


def test_plain_http_that_was_not_allowed_needs_the_operator(monkeypatch):
    with answering(200, "", monkeypatch) as store:
        monkeypatch.delenv("AWS_ALLOW_HTTP")
        with pytest.raises(StoreRefusedError):
            ArtifactStore(store.url).get("videos/a")


def test_files_of_a_bucket_are_deleted_at_once_and_without_bulk_deletion(monkeypatch):
    methods = []
    together = threading.Barrier(4, timeout=30)

    def meet(method):
        methods.append(method)
        together.wait()

    with answering(404, "NoSuchKey", monkeypatch, before=meet) as store:
        store.delete(*(f"steps/{number}" for number in range(together.parties)))
    assert methods == ["DELETE"] * together.parties


def test_many_files_are_deleted_among_missing_ones(store):
    keys = [f"many/{number}" for number in range(40)]
    for key in keys[::13]:
        store.put(key, b"x", is_lasting=False)
    store.delete(*keys)
    assert store.keys_under("many") == []


def test_files_that_a_killed_writer_left_are_deleted(tmp_path):
    store = ArtifactStore(f"file://{tmp_path}")
    old, whole, new = (64 * digit for digit in "abc")
    files = [tmp_path / key for key in (f"steps/a/{old}#1", f"steps/a/{whole}", f"steps/a/{new}#1", "videos/a/1/video#1")]
    for file in files:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
    for file in files[:2]:
        os.utime(file, (0, 0))
    store.delete_abandoned(["steps"])
    store.delete_under("videos/a")
    assert [file.name for file in files if file.exists()] == [whole, f"{new}#1"]


def test_an_artifact_that_is_not_there_is_no_refusal(monkeypatch):
    with answering(404, "NoSuchKey", monkeypatch) as store:
        assert store.stat("videos/a") is None
        with pytest.raises(MissingArtifactError):
            store.get("videos/a")
        with pytest.raises(StoreRefusedError):
            store.put("videos/a", b"x")


@pytest.mark.parametrize("number", [1, 13, 30])
def test_a_folder_that_may_not_be_written_refuses(number, tmp_path, monkeypatch):
    def put(*args):
        raise GenericError(f"Generic LocalFileSystem error: Unable to create dir: {os.strerror(number)} (os error {number})")

    store = ArtifactStore(f"file://{tmp_path}")
    store.check("videos/a/1")
    assert store.keys_under("videos") == []
    monkeypatch.setattr(obstore, "put", put)
    with pytest.raises(StoreRefusedError):
        store.check("videos/a/1")


@pytest.mark.parametrize("passing", ["status code: 503: SlowDown", "connection reset (os error 104)"])
def test_temporary_errors_can_be_retried(passing, tmp_path, monkeypatch):
    def put(*args):
        raise GenericError(passing)

    monkeypatch.setattr(obstore, "put", put)
    with pytest.raises(StoreUnavailableError) as told:
        ArtifactStore(f"file://{tmp_path}").put("videos/a", b"x")
    assert type(told.value) is StoreUnavailableError
