"""Turn the error that ended an HTTP or gRPC request into a `Problem`: the status, code and message that the client gets."""

from ray.serve.exceptions import BackPressureError

from aiprod_components.errors import QueueFullError
from deployments.api.request_metrics import count_refusal
from deployments.service.problems import Problem, is_unexpected, problem_of
from deployments.telemetry.logs import logger

log = logger(__name__)


def report_error(error: Exception, *, request: str) -> Problem:
    """Return the problem to send to the client. The details of an unexpected error go only to the log.

    `request` names the request in the log, such as "POST /v1/videos".
    """
    if isinstance(error, BackPressureError):  # Serve's error for a deployment whose queue is full
        error = QueueFullError("the server has too many requests; try again in a few seconds")
    if is_unexpected(error):
        log.error("%s failed", request, exc_info=error)
    problem = problem_of(error)
    count_refusal(problem)  # updates a metric, but only if a limit caused the problem
    return problem
