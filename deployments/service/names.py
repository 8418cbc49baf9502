"""Resolve the names in a filter (tenant, key, user, model, error) to their full forms, and refuse unknown names.

Such filters select the jobs to list, to cancel or to count in statistics. A filter with an unknown name silently selects
nothing. So a client whose user types the names, such as the command line, checks them here first to catch typos.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import Annotated, TypedDict

from pydantic import BaseModel, Field

from aiprod_components.errors import AiprodError, InvalidRequestError, NotFoundError, shown
from aiprod_components.names import find_id, find_look_alikes, suggest_name
from deployments.jobs.keys import KEY_SECRET_PATTERN
from deployments.jobs.known_names import KnownNames
from deployments.service.auth import Caller
from deployments.service.filters import Name, split_model, visible_tenant
from deployments.service.parsing.model_names import ModelNames
from deployments.service.reports.query_queue import ReportQueue
from deployments.storage.stores import Storage


class NameFields(BaseModel):
    """The names to look up. If `tenant` is given, the other names are searched in that tenant's records only."""

    tenant: Name | None = Field(default=None, description="A tenant. The key and the user must belong to this tenant.")
    key: Name | None = Field(default=None, description="An API key's id, a prefix of the id, or `last` for the newest key.")
    user: Name | None = Field(default=None, description="The `user` of a request.")
    model: Name | None = Field(default=None, description="A model that is served, or has had jobs.")
    error: Name | None = Field(default=None, description="The code of an error.")


class Names(TypedDict):
    """The names that were asked for, in the full form that filters accept."""

    tenant: str | None
    key: Annotated[str | None, Field(description="The whole id.")]
    user: str | None
    model: str | None
    error: str | None


class NameService:
    """Looks up names in the caller's own records, or for an admin in the records of all tenants."""

    def __init__(self, storage: Storage, models: ModelNames, served: Collection[str]) -> None:
        self._storage = storage
        self._models = models
        self._served = served  # the names of the models that are served now
        self._queue = ReportQueue()  # lookups wait here for their turn to query the database

    async def resolve(self, query: NameFields, *, caller: Caller) -> Names:
        """Return the full names. Raises NotFoundError, which lists all that are unknown."""
        if query.key is not None and KEY_SECRET_PATTERN.search(query.key):
            message = "key must be a key's id, not its secret; `aiprod keys list` shows the ids"
            raise InvalidRequestError(message, field="key")
        tenant = visible_tenant(query.tenant, caller)
        return await self._queue.run(self._resolve, query, tenant, caller, tenant=caller.tenant)

    def _resolve(self, query: NameFields, tenant: str | None, caller: Caller) -> Names:
        all_names = KnownNames(self._storage.database)  # the names in the records of all tenants
        if tenant is not None and tenant != caller.tenant and not all_names.has("tenant", tenant):
            problem = f"there is no tenant {shown(tenant)}"
            raise _unknown(problem, "tenant", tenant, all_names.read("tenant"), otherwise="`aiprod tenants list` shows their names")
        key = query.key and self._find_key(query.key, tenant)
        model, pipeline = split_model(query.model, self._models)
        names = Names(tenant=query.tenant, key=key, user=query.user, model=model, error=query.error)
        if errors := list(self._find_errors(names, tenant)):
            error = NotFoundError("; and ".join(fault.message for fault in errors), field=errors[0].field)
            error.suggestion = errors[0].suggestion
            raise error
        return names if pipeline is None else {**names, "model": f"{model}/{pipeline}"}

    def _find_key(self, typed: str, tenant: str | None) -> str:
        newest_first = (key.id for key in reversed(self._storage.keys.list(tenant)))
        return find_id(typed, newest_first, kind="key") or typed

    def _find_errors(self, names: Names, tenant: str | None) -> Iterator[NotFoundError]:
        """Yield an error for each name that is unknown."""
        known = KnownNames(self._storage.database, tenant)
        there_is = "there is" if tenant is None else f"tenant {shown(tenant)} has"
        if (key := names["key"]) and not known.has("key", key):
            yield NotFoundError(f"{there_is} no key {shown(key)}", field="key", hint="`aiprod keys list` shows their ids")
        if (user := names["user"]) and not known.has("user", user):
            way_out = "`aiprod usage --group-by user` shows their names"
            yield _unknown(f"{there_is} no end user {shown(user)}", "user", user, known.read("user"), otherwise=way_out)
        if (model := names["model"]) and model not in self._served and not known.has("model", model):
            models = ", ".join(sorted({*self._served, *known.read("model")}))
            yield NotFoundError(f"there is no model {shown(model)}", field="model", hint=f"the models are {models}")
        codes = {"worker_lost", *_codes_below(AiprodError)}
        if (code := names["error"]) and code not in codes and not known.has("error", code):
            way_out = "`aiprod operator status` shows those of failed jobs"
            yield _unknown(f"there is no error code {shown(code)}", "error", code, codes, otherwise=way_out)


def _unknown(problem: str, field: str, name: str, known: Iterable[str], *, otherwise: str) -> NotFoundError:
    """Return the error for an unknown name. Its hint names those that look alike, if there are any."""
    alike = find_look_alikes(name, known)
    error = NotFoundError(problem, field=field, hint=suggest_name(name, alike) or otherwise)
    error.suggestion = alike[0] if len(alike) == 1 else None
    return error


def _codes_below(kind: type[AiprodError]) -> Iterator[str]:
    yield kind.code
    for subclass in kind.__subclasses__():
        yield from _codes_below(subclass)
