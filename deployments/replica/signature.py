"""Sign a finished video with the operator's certificate, to state which model made it (its "provenance").

`provenance.py` does the signing, with the optional C2PA library. This module imports `provenance.py` only on first
use, so that a replica that signs nothing does not need the library.
"""

from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING

from aiprod_components.errors import ConfigError
from aiprod_components.extras import install_command
from deployments.config.settings import ProvenanceArgs
from deployments.messages.orders import Publish

if TYPE_CHECKING:
    from deployments.replica.provenance import Signer


def check_provenance(args: ProvenanceArgs) -> None:
    """Check that the configured certificate and key can sign. Raises ConfigError if not, or if the library is not installed."""
    try:
        _signer(args.certificate, args.key)
    except ImportError as error:
        raise ConfigError(f"provenance needs c2pa-python; install it with: {install_command('c2pa')}") from error


def sign_video(data: bytes, media_type: str, *, details: Publish, credentials: ProvenanceArgs) -> bytes:
    """Return the file with a signed C2PA manifest.

    `details` has the title, model and pipeline for the manifest, and `credentials` names the certificate and key.
    """
    return _signer(credentials.certificate, credentials.key).sign(data, media_type, details)


@lru_cache(maxsize=4)
def _signer(certificate: str, key: str) -> "Signer":
    from deployments.replica.provenance import Signer

    return Signer(Path(certificate), Path(key))
