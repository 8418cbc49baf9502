"""Implement `aiprod publish`, which uploads a finished run's LoRA or a trained model to the Hugging Face Hub."""

import re
from pathlib import Path
from typing import Annotated

import typer

from aiprod.cli.exits import AsJson, err, print_result, warn
from aiprod_components.errors import ConfigError, InvalidRequestError, UnavailableError
from aiprod_components.hub.timeouts import install_timeouts

REPOSITORY = re.compile(r"[\w.-]+/[\w.-]+", re.ASCII)  # USER/NAME
UNAUTHORIZED_STATUSES = (401, 403)  # the HTTP statuses for a missing or insufficient token


def publish(
    run: Annotated[
        Path,
        typer.Argument(metavar="RUN", help="The folder of a finished run, such as runs/zorb, or of a whole model.", show_default=False),
    ],
    to: Annotated[str, typer.Option(metavar="USER/NAME", help="The repository. It is created if it does not exist.")],
    public: Annotated[
        bool, typer.Option("--public", help="Create the repository as public, or allow uploading to one that is public already.")
    ] = False,
    replace: Annotated[
        bool, typer.Option("--replace", help="Also replace files in the repository that were edited there, or came from elsewhere.")
    ] = False,
    hub: Annotated[str, typer.Option(envvar="HF_ENDPOINT", help="The URL of the hub.")] = "https://huggingface.co",
    as_json: AsJson = False,
) -> None:
    """Publish a LoRA or a model, with its samples and a model card. Log in with `hf auth login` before, or set HF_TOKEN."""
    if not REPOSITORY.fullmatch(to):
        raise InvalidRequestError(f"--to must be USER/NAME, such as me/zorb, got {to!r}", field="to")
    with err.status("writing the model card"):
        from httpx2 import HTTPError
        from huggingface_hub import HfApi
        from huggingface_hub.errors import HfHubHTTPError

        from aiprod.training.hub_upload import upload

        files = _files_of(run, repository=to)
    install_timeouts()
    api = HfApi(endpoint=hub)
    try:
        uploaded = upload(api, to, files, public=public, replace=replace)
    except HfHubHTTPError as error:
        if error.response.status_code in UNAUTHORIZED_STATUSES:
            raise ConfigError(f"{hub} lets nobody write to {to} without a token for it; run `hf auth login`, or set HF_TOKEN") from error
        raise
    except HTTPError as error:
        raise UnavailableError(f"{hub} does not answer ({error}); try again, or name another one with --hub") from error
    err.say(f"{', '.join(uploaded.files)} are at {hub}/{to}")
    if uploaded.has_foreign_model_card:
        warn(f"{to} keeps its own README.md, which may describe earlier weights; --replace uploads the new card")
    if public and uploaded.is_private:
        warn(f"{to} was private, and stays so, since its history would be public too; change that at {hub}/{to}/settings")
    record = {"url": f"{hub}/{to}", "commit_url": uploaded.commit_url, "files": uploaded.files, "private": uploaded.is_private}
    print_result(uploaded.commit_url, record, as_json=as_json)


def _files_of(folder: Path, *, repository: str) -> dict[str, Path | bytes]:
    from aiprod_components.families.model_file import MODEL_FILE

    if (folder / MODEL_FILE).is_file():
        from aiprod.training.model_upload import model_files

        return model_files(folder, repository=repository)
    from aiprod.training.finetune.model_card import files_to_publish

    return files_to_publish(folder, repository=repository)
