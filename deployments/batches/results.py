"""Build the result of each line of a batch, and write all results into the batch's output file and error file.

A batch is an uploaded file with one request on each line, as in OpenAI's Batch API.
"""

import base64
import json
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from tempfile import TemporaryFile
from typing import Any

from aiprod_components.errors import ConflictError, MissingArtifactError, NotFoundError
from deployments.batches.lines import unread_lines
from deployments.jobs.batches import EXPIRED, Batch, PendingLine, Result
from deployments.jobs.files import BATCH_OUTPUT_PURPOSE, NewFile, new_file_id
from deployments.jobs.records import CANCELLED, COMPLETED, FAILED, Job
from deployments.service.batch_input import IMAGES_ENDPOINT
from deployments.service.content import find_content
from deployments.service.documents.batches import INPUT_LOST_ERROR
from deployments.service.documents.images import describe_image, describe_images
from deployments.service.documents.videos import video_object
from deployments.service.problems import problem_of
from deployments.storage.artifacts import batch_file_key
from deployments.storage.stores import Storage

# A batch of images embeds the images in its output file, until the file has this size. Later results only say where to
# download their image. The size is half of a tenant's default storage quota.
MAX_INLINE_BYTES = 1_000_000_000
UNEXPECTED = "the server failed on this line; its log says why under the batch's id"
# The error for a line that was never finished, by `Batch.outcome`, which says why the whole batch stopped early.
UNFINISHED_ERRORS: dict[str | None, dict[str, Any]] = {
    # The batch did not stop early, so it has no outcome. Only this line's job was cancelled or deleted.
    None: {"code": "cancelled", "message": "the video was cancelled or deleted; send the line again if it is wanted"},
    CANCELLED: {"code": "batch_cancelled", "message": "the batch was cancelled before this video was made"},
    EXPIRED: {"code": "batch_expired", "message": "the completion window ended before this video was made; send the line again"},
    FAILED: INPUT_LOST_ERROR,
}


def refused_result(batch: Batch, line: PendingLine, error: Exception) -> Result:
    """Return the result of a line that was refused before it got a job.

    The error appears both in `response.body` and in `error`, because clients look for it in either place.
    """
    problem = problem_of(error, unexpected=UNEXPECTED)
    error_fields = dict(problem.error_part())
    return _result(batch, line, answer=(problem.status, {"error": error_fields}), error=error_fields)


def ended_result(batch: Batch, line: PendingLine, job: Job | None) -> Result:
    """Return the result of a line whose job has ended, was deleted, or will never be created."""
    if job is not None and job.status == COMPLETED:
        return _result(batch, line, answer=(200, _response_body(batch, job)), error=None)
    return _result(batch, line, answer=None, error=(job and job.error) or _unfinished_error(batch, line))


def _response_body(batch: Batch, job: Job) -> dict[str, Any]:
    """Return the response body for a completed job.

    The body goes into the database, so it has no image bytes. `_add_image` adds them when the output file is written.
    """
    if batch.endpoint == IMAGES_ENDPOINT:
        return dict(describe_images(job, [describe_image(job)]))
    return dict(video_object(job, queue_position=None))


def _unfinished_error(batch: Batch, line: PendingLine) -> dict[str, Any]:
    """Return the error of a line that was not finished. If the batch has expired, the message adds what it was waiting for."""
    error = UNFINISHED_ERRORS[batch.outcome]
    obstacle = line.obstacle or batch.obstacle  # the error that kept the line or the whole batch waiting, if any
    if batch.outcome != EXPIRED or obstacle is None:
        return error
    who = "It" if line.obstacle else "The batch"
    return {**error, "message": f"{error['message']}. {who} was waiting: {obstacle['message']}"}


def request_id_of(batch_id: str, number: int) -> str:
    return f"batch_req_{batch_id.removeprefix('batch_')}_{number}"


def _result(batch: Batch, line: PendingLine, *, answer: tuple[int, dict[str, Any]] | None, error: dict[str, Any] | None) -> Result:
    request_id = request_id_of(batch.id, line.number)
    return {
        "id": request_id,
        "custom_id": line.custom_id,
        "line": line.number,
        "response": None if answer is None else {"status_code": answer[0], "request_id": request_id, "body": answer[1]},
        "error": error,
    }


def close(batch: Batch, storage: Storage, must_be_checked: bool) -> None:
    """Write the files of a settled batch, and end it. Of two processes that do this at once, the second removes its files."""
    files = _write_files(batch, storage, must_be_checked)
    with storage.database.write():
        if is_first := storage.batches.close(batch, {f"{kind}_file": file.id for kind, file in files.items()}):
            for file in files.values():
                storage.files.create(file, batch.kept_seconds)
    if not is_first:
        storage.artifacts.delete(*(batch_file_key(file.id) for file in files.values()))
    storage.batches.delete_lines(batch.id)


def _write_files(batch: Batch, storage: Storage, must_be_checked: bool) -> dict[str, NewFile]:
    """Store the `output` and the `error` file, if it has any line."""
    counts = {"output": 0, "error": 0}
    files = dict[str, NewFile]()
    with ExitStack() as stack:
        written = {kind: stack.enter_context(TemporaryFile()) for kind in counts}
        for result in _all_results(batch, storage):
            kind = "output" if result["error"] is None else "error"
            if kind == "output" and batch.endpoint == IMAGES_ENDPOINT:
                has_space = written[kind].tell() < MAX_INLINE_BYTES
                _add_image(result, storage, must_be_checked, has_space=has_space)
            written[kind].write(json.dumps(result).encode() + b"\n")
            counts[kind] += 1
        for kind, content in written.items():
            if counts[kind]:
                files[kind] = NewFile(
                    new_file_id(), batch.tenant, f"{batch.id}_{kind}.jsonl", BATCH_OUTPUT_PURPOSE, content.tell(), counts[kind]
                )
                storage.leftovers.note([batch_file_key(files[kind].id)])
                content.seek(0)
                storage.artifacts.put(batch_file_key(files[kind].id), content)
    return files


def _add_image(result: Result, storage: Storage, must_be_checked: bool, *, has_space: bool) -> None:
    """Put the image into its result, or a warning that says why it is not there."""
    assert result["response"] is not None, "the line was completed"
    answer = result["response"]["body"]
    (image,) = answer["data"]
    if not has_space:
        answer["warnings"].append(f"the output file is full; download /v1/videos/{image['id']}/content")
        return
    try:
        data = _read_image(image["id"], storage, must_be_checked)
    except NotFoundError, MissingArtifactError:
        answer["warnings"].append("the image was deleted before the batch ended")
    except ConflictError as error:
        answer["warnings"].append(error.message)
    else:
        image["b64_json"] = base64.b64encode(data).decode()


def _read_image(job_id: str, storage: Storage, must_be_checked: bool) -> bytes:
    """Read an image under the rules of a download. Raises what `find_content` raises."""
    job = storage.jobs.get(job_id)
    if job is None:
        raise NotFoundError(f"image {job_id} does not exist any more")
    content = find_content(job, "video", storage, must_be_checked)
    return storage.artifacts.get(content.key)


def _all_results(batch: Batch, storage: Storage) -> Iterator[Result]:
    yield from storage.batches.all_results(batch.id)
    with suppress(MissingArtifactError):
        for line in unread_lines(batch, storage.artifacts):
            yield ended_result(batch, PendingLine(line.number, line.custom_id(), job=None), job=None)
