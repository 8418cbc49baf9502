"""Build the model families that the config names. A family that cannot be built is left out and reported; the others are served."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from aiprod_components.architectures import HUB_ARGS
from aiprod_components.errors import AiprodError, CheckpointError
from aiprod_components.families.base import Family
from aiprod_components.hub.repositories import is_named
from deployments.config.settings import ApiArgs, FamilyArgs
from deployments.start_retries import STILL_COPYING_ERRORS, call_with_retries
from deployments.telemetry.logs import logger

log = logger(__name__)

HUB_RETRY_SECONDS = 60.0  # how long to retry a family whose model hub is unreachable; the other families wait meanwhile


@dataclass(frozen=True)
class LoadedFamilies:
    """Holds the outcome of `load_families`."""

    families: Mapping[str, Family]  # the families that were built, by name
    load_errors: Mapping[str, str]  # for each other family, why it cannot be served
    default: str  # the family for a request without `model`

    @property
    def names(self) -> tuple[str, ...]:
        return (*self.families, *self.load_errors)


def load_families(args: ApiArgs) -> LoadedFamilies:
    """Build all families that can be built. If none can, raise the first one's AiprodError."""
    families: dict[str, Family] = {}
    errors: dict[str, AiprodError] = {}
    for family in args.families:
        try:
            # The inner retries wait without a limit for weights that are still being copied, since copying ends by itself.
            # The outer retries cover outages, such as an unreachable hub. An outage may not end, so they have a timeout.
            make_when_copied = partial(call_with_retries, family.make, retry_on=STILL_COPYING_ERRORS)
            made = call_with_retries(make_when_copied, timeout=HUB_RETRY_SECONDS)
            families[family.name] = made
            if made.warning is not None:
                log.warning("model %s: %s", family.name, made.warning)
        except AiprodError as error:
            log.error("model %s cannot be served: %s", family.name, error.message)
            errors[family.name] = error
        except Exception as error:  # a broken folder can raise anything, and must not stop the other families
            log.exception("model %s cannot be served", family.name)
            reason = f"{type(error).__name__}: {error}"
            errors[family.name] = CheckpointError(
                f"model {family.name} cannot be loaded ({reason}); see the server's log, and correct its args or folder"
            )
    if not families:
        raise next(iter(errors.values()))
    load_errors = {family.name: redact_paths(errors[family.name].message, family) for family in args.families if family.name in errors}
    return LoadedFamilies(families, load_errors, default=args.families[0].name)


def redact_paths(message: str, family: FamilyArgs) -> str:
    """Shorten the family's folders in a message to their last component: clients need not know the server's paths."""
    # Maps each spelling of a local folder's path to the folder's name.
    names = {
        spelling: Path(folder).name
        for folder in (getattr(family, name) for name in HUB_ARGS)
        if folder is not None and not is_named(folder) and Path(folder).name
        # As in the args, as pathlib prints it, and as libraries resolve it.
        for spelling in (folder.rstrip("/"), str(Path(folder)), str(Path(folder).absolute()))
    }
    for spelling in sorted(names, key=len, reverse=True):
        message = message.replace(spelling, names[spelling])
    return message
