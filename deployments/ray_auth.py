"""Refuse to serve or train on a Ray cluster that has no authentication."""

import os

from aiprod_components.errors import ConfigError


def refuse_open_cluster() -> None:
    """Raise ConfigError if RAY_AUTH_MODE is not set, since `ray start` then requires no token.

    Checking this process's environment is enough. A process that builds a Serve application inherits its node's environment.
    And Ray refuses to connect a command that has a token to a cluster that has none.
    """
    if not os.environ.get("RAY_AUTH_MODE"):
        raise ConfigError(
            "RAY_AUTH_MODE is not set, and whoever reaches a Ray cluster without a token can read its data and run code",
            hint="start every node and command with RAY_AUTH_MODE=token and the same RAY_AUTH_TOKEN, "
            "or with RAY_AUTH_MODE=disabled if something else keeps others out",
        )
