"""Open a server's storage, such as its job database, for the operator's commands. The server's serve_config.yaml says where it is."""

import os
from pathlib import Path

from pydantic import ValidationError

from aiprod_components.errors import ConfigError
from aiprod_components.files.config_files import read_yaml
from deployments.config.defaults import API_BUILDER
from deployments.config.settings import ApiArgs
from deployments.storage.stores import Storage, find_or_create_storage, find_storage

# The environment variable with the database's URL. Containers set it, because the config that a command reads by default
# in a container is not the config that the server runs with.
DATABASE_VARIABLE = "AIPROD_ADMIN_DATABASE"


def open_admin_storage(config: Path) -> Storage:
    """Open the storage that the config names, and create what is missing. Raises ConfigError.

    A database of an older release is not migrated, so it can only be read.
    """
    return find_or_create_storage(_storage_args(config))


def find_admin_storage(config: Path) -> Storage | None:
    """Open the storage as `open_admin_storage` does, or return None if it has no database yet."""
    return find_storage(_storage_args(config))


def _storage_args(config: Path) -> ApiArgs:
    """Return the `args` of the config's application `api`. Raises ConfigError.

    If they name neither a database nor a data folder, the database is taken from DATABASE_VARIABLE.
    """
    args = _api_args(config)
    if args.database is None and args.data is None:
        args = args.model_copy(update={"database": os.environ.get(DATABASE_VARIABLE) or None})
    is_in_kuberay = "KUBERAY_GEN_RAY_START_CMD" in os.environ
    if is_in_kuberay and not (args.database and os.environ.get("AIPROD_PEPPER")):
        # This pod does not know the server's database, or its pepper (the secret with which API keys are hashed).
        # Going on would create a new one, and the server would reject the API keys that the command makes.
        lacking = "AIPROD_PEPPER" if args.database else DATABASE_VARIABLE
        way_out = "run this in a pod with the label aiprod-api=yes"
        raise ConfigError(f"this pod has no {lacking}; {way_out}", field=lacking)
    return args


def _api_args(config: Path) -> ApiArgs:
    """Read only the API's args. Checking the whole config takes seconds, so that is done only to explain a mistake."""
    content = read_yaml(config, error_type=ConfigError).content
    try:
        (api,) = [each for each in content["applications"] if each["import_path"] == API_BUILDER]
        return ApiArgs.model_validate(api["args"])
    except LookupError, TypeError, ValueError, ValidationError:
        from deployments.config.serve_config import read_config

        return read_config(config)[0].api.args
