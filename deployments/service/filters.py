"""Parse the filters that job lists and usage reports share: a period, a model and a tenant."""

import calendar
import re
import time
from contextlib import suppress
from datetime import UTC, date, datetime
from typing import Annotated

from pydantic import Field

from aiprod_components.errors import ForbiddenError, InvalidRequestError, shown
from deployments.jobs.analytics import DAY
from deployments.service.auth import ADMIN, Caller
from deployments.service.parsing.model_names import ModelNames

UNITS = {"s": 1, "m": 60, "h": 3600, "d": DAY}  # seconds per unit, in times such as `30m`
# The accepted formats of a time, for help texts and error messages.
TIME_FORMATS = "a month (2026-11), a day (2026-11-30), a time (2026-11-30T08:00Z), seconds since 1970, or how long ago (30m, 2h, 7d)"


# A filter's value. It must not be empty, so that an unset shell variable cannot select everyone's jobs.
Name = Annotated[str, Field(min_length=1, max_length=1000)]
# The id of an API key. The pattern refuses the key's secret, since filters are logged and the secret must not be.
KeyId = Annotated[str, Field(pattern=r"^key_\w{1,60}$")]


def stored_name(model: str | None, names: ModelNames) -> str | None:
    """Return the family name under which a model's jobs are stored, for any of the model's names. Raises InvalidRequestError."""
    if model is None:
        return None
    family = names.resolve(model)
    if not model or "/" in family:
        message = f"model must be a name that jobs show, without a pipeline, got {shown(model)}"
        raise InvalidRequestError(message, field="model")
    return family


def split_model(model: str | None, names: ModelNames) -> tuple[str | None, str | None]:
    """Return the stored name of MODEL or MODEL/PIPELINE, and the pipeline. Raises InvalidRequestError."""
    if model is None:
        return None, None
    family, slash, pipeline = names.resolve(model).partition("/")
    if slash and pipeline not in names.pipelines:
        message = f"model must be a name that jobs show, perhaps with one of the pipelines {', '.join(names.pipelines)}"
        raise InvalidRequestError(f"{message}, got {shown(model)}", field="model")
    return family, pipeline or None


def visible_tenant(tenant: str | None, caller: Caller) -> str | None:
    """Return the tenant whose data a query may read, or None for all tenants.

    `tenant` is the tenant that the query asks for, if any. Only an admin may ask for another tenant: for other
    callers, that raises ForbiddenError.
    """
    if ADMIN in caller.scopes:
        return tenant
    if tenant not in (None, caller.tenant):
        message = f"tenant {shown(tenant)} is not yours; use a key with the scope {ADMIN}"
        raise ForbiddenError(message, field="tenant")
    return caller.tenant


def read_period(since: str | None, until: str | None) -> tuple[float | None, float | None]:
    """Return the start of `since` and the end of `until`. Raises InvalidRequestError."""
    start = None if since is None else _read_span(since, field="since")[0]
    end = None if until is None else _read_span(until, field="until")[1]
    if start is not None and end is not None and end <= start:
        message = f"until must be later than since {shown(since)}, got {shown(until)}"
        raise InvalidRequestError(message, field="until")
    return start, end


def _read_span(text: str, *, field: str) -> tuple[float, float]:
    """Return the start and end, in Unix seconds, of a month or a day in UTC. For a point in time, both are equal."""
    with suppress(ValueError):
        if re.fullmatch(r"\d{4}-\d\d", text):
            first = date.fromisoformat(f"{text}-01")
            return _span_of_days(first, calendar.monthrange(first.year, first.month)[1])
        if re.fullmatch(r"\d{4}-?\d\d-?\d\d", text):
            return _span_of_days(date.fromisoformat(text), 1)
        moment = _read_moment(text)
        return moment, moment
    raise InvalidRequestError(f"{field} must be {TIME_FORMATS}, got {shown(text)}", field=field)


def _span_of_days(first: date, days: int) -> tuple[float, float]:
    start = calendar.timegm(first.timetuple())
    return start, start + days * DAY


def _read_moment(text: str) -> float:
    if ago := re.fullmatch(r"(\d{1,6})([smhd])", text):
        return time.time() - int(ago[1]) * UNITS[ago[2]]
    if re.fullmatch(r"\d{9,10}(\.\d+)?", text):
        return float(text)
    if ":" not in text:  # Python would read some numbers, such as milliseconds, as a date
        raise ValueError(text)
    moment = datetime.fromisoformat(text)
    return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()
