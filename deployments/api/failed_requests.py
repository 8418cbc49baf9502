"""Log the error that ended an HTTP or gRPC request, and turn it into the problem document that the client gets."""

from ray.serve.exceptions import BackPressureError

from aiprod_components.errors import QueueFullError
from deployments.api.request_metrics import count_refusal
from deployments.service.problems import Problem, is_unexpected, problem_of
from deployments.telemetry.logs import logger

log = logger(__name__)


def report_error(error: Exception, *, request: str) -> Problem:
    """Return the problem to send to the client. The details of an unexpected error go only to the log."""
    if isinstance(error, BackPressureError):
        error = QueueFullError("the server has too many requests; try again in a few seconds")
    if is_unexpected(error):
        log.error("%s failed", request, exc_info=error)
    problem = problem_of(error)
    count_refusal(problem)
    return problem
