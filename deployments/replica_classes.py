"""The classes of all replicas, each imported when it is asked for. Serve gets their paths here, and asks in the replica's process."""

from importlib import import_module

from deployments.importing import lasting_objects

MODULES = {
    "StageReplica": "deployments.stage.replica",
    "SharedReplica": "deployments.stage.replica",
    "FamilyRoot": "deployments.family_root",
    "Ingress": "deployments.api.ingress",
    "Dispatcher": "deployments.dispatcher.dispatcher",
    "Moderator": "deployments.moderation.moderator",
}


def __getattr__(name: str) -> type:
    if name not in MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    with lasting_objects():
        return getattr(import_module(MODULES[name]), name)
