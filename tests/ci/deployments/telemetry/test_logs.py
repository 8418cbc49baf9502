"""JSON log lines have the job's fields, and never its prompt."""

import io
import json
import logging
import secrets
import time
from logging.handlers import MemoryHandler

import pytest
from ray._common.formatters import JSONFormatter

from deployments.telemetry import logs
from tests.support.graph import TIMEOUT, Graph

pytestmark = pytest.mark.timeout(TIMEOUT + 120)


def lines(graph: Graph):
    """What the replicas of the graph have written; other tests deploy other applications beside it, and their logs are text."""
    for path in [found for name in ("miniature", "api") for found in (graph.session / "logs/serve").glob(f"replica_{name}_*.log")]:
        for line in path.read_text(encoding="utf-8").splitlines():
            assert line.startswith("{"), f"{path.name}: {line}"
            yield json.loads(line)


def test_log_lines_have_job_and_trace(graph: Graph):
    trace_id, word = secrets.token_hex(16), secrets.token_hex(8)
    body = {"prompt": f"a red ball {word}", "num_frames": 5, "size": "64x64", "num_inference_steps": 4, "loras": [{"name": "overflow"}]}
    headers = {"traceparent": f"00-{trace_id}-{'1' * 16}-01"}
    with graph.client() as client:
        video = client.post("/v1/videos", json=body, headers=headers).json()
        deadline = time.monotonic() + TIMEOUT
        while client.get(f"/v1/videos/{video['id']}").json()["status"] not in ("failed", "completed") and time.monotonic() < deadline:
            time.sleep(0.1)
    of_job = [line for line in lines(graph) if line.get("job") == video["id"]]
    assert of_job and {line["trace_id"] for line in of_job} == {trace_id}
    for line in of_job:
        assert {"asctime", "levelname", "name", "message", "deployment", "replica", "attempt"} <= line.keys()
    assert {"miniature_denoiser"} <= {line["deployment"] for line in of_job if "step" in line}
    assert {line["step"] for line in of_job if line["deployment"] == "miniature_denoiser"} == {"draft"}
    everything = "".join(
        path.read_text(encoding="utf-8", errors="replace") for path in (graph.session / "logs").rglob("*") if path.is_file()
    )
    assert video["id"] in everything and word not in everything


def test_only_failed_calls_between_the_servers_processes_are_logged(caplog):
    logs.install()
    with caplog.at_level("INFO", logger=logs.SERVE_LOGGER):
        for message in ("CALL report OK 0.3ms", "CALL run ERROR 2.0ms", "GET /v1/videos 200 5.1ms"):
            logging.getLogger(logs.SERVE_LOGGER).info(message, extra={"serve_access_log": True})
    assert [record.getMessage() for record in caplog.records] == ["CALL run ERROR 2.0ms", "GET /v1/videos 200 5.1ms"]


def test_stderr_has_the_same_format_as_the_log_file():
    logger, stream, file = logging.getLogger("tried"), logging.StreamHandler(io.StringIO()), logging.StreamHandler(io.StringIO())
    file.setFormatter(JSONFormatter())
    logger.handlers, logger.propagate = [stream, MemoryHandler(1, target=file)], False
    logs._format_stderr_like_file(logger)
    with logs.log_context(job="video_1"):
        logs.install()
        logger.warning("something %s", "happened")
    written = [json.loads(handler.stream.getvalue()) for handler in (stream, file)]
    assert written[0] == written[1] and (written[0]["job"], written[0]["message"]) == ("video_1", "something happened")
