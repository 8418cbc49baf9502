"""Sign a finished file with a C2PA manifest, a statement of what made it.

The statement names the model that generated the file, and becomes invalid if the file is changed. No timestamp
authority is used, so a signature is valid only as long as its certificate.
"""

import io
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from typing import Any

import c2pa
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from PIL import Image

from aiprod_components.errors import ConfigError
from deployments.messages.orders import Publish
from deployments.version import RELEASE

GENERATOR = {"name": "AIPROD", "version": RELEASE}  # how the manifest names the software that made the file
# IPTC's term for "made by a generative model".
AI_GENERATED_SOURCE_TYPE = "http://cv.iptc.org/newscodes/digitalsourcetype/trainedAlgorithmicMedia"
# Settings of the C2PA library: embed no thumbnail, and do not verify each file again after signing.
SETTINGS = {"builder": {"thumbnail": {"enabled": False}}, "verify": {"verify_after_sign": False}}

# The signature algorithm that C2PA prescribes for each elliptic curve.
CURVES = {"secp256r1": "es256", "secp384r1": "es384", "secp521r1": "es512"}


class Signer:
    """Signs with a certificate chain and its private key, both PEM files. Raises ConfigError when they cannot sign."""

    def __init__(self, certificate: Path, key: Path) -> None:
        self._certificate = certificate
        chain_pem = _read(certificate, "certificate")
        key_pem = _read(key, "key")
        # Check that the chain is in order, and that the key belongs to the chain's first certificate.
        first_certificate = _check_chain(chain_pem, certificate)
        private_key = _parse_private_key(key_pem, key)
        algorithm = _check_pair(first_certificate, private_key, at=f"provenance: {certificate} and {key}")
        try:
            timestamp_url = None  # no timestamp authority
            signer = c2pa.Signer.from_info(c2pa.C2paSignerInfo(algorithm, chain_pem, key_pem, timestamp_url))
            self._context = c2pa.Context.from_dict(SETTINGS, signer=signer)
            # C2PA checks a certificate only when it signs. Sign a tiny image now, so that a bad certificate is
            # reported before the first video is made.
            dummy_details = Publish("", "test", "none", "none")  # prefix, title, family and pipeline
            self._signed(_small_image(), "image/png", dummy_details)
        except c2pa.C2paError as error:
            raise ConfigError(
                f"provenance: C2PA does not sign with {certificate} ({error}); its key usage must be digital signature, and its extended "
                "key usage e-mail protection, document signing or C2PA's own"
            ) from error

    def sign(self, data: bytes, media_type: str, details: Publish) -> bytes:
        """Return the file with its manifest, about 3 kB longer. `details` has the manifest's title, model and pipeline.

        Raises ConfigError, for instance when the certificate has expired.
        """
        try:
            return self._signed(data, media_type, details)
        except c2pa.C2paError as error:
            raise ConfigError(
                f"provenance: {self._certificate} cannot sign a file of {media_type} ({error}); renew the certificate if it has expired"
            ) from error

    def _signed(self, data: bytes, media_type: str, details: Publish) -> bytes:
        signed = io.BytesIO()
        with c2pa.Builder(_manifest(details), self._context) as builder:
            builder.sign(media_type, io.BytesIO(data), signed)
        return signed.getvalue()


def _manifest(details: Publish) -> dict[str, Any]:
    created = {
        "action": "c2pa.created",
        "digitalSourceType": AI_GENERATED_SOURCE_TYPE,
        "softwareAgent": GENERATOR,
        "parameters": {"aiprod.model": details.family, "aiprod.pipeline": details.pipeline},
    }
    return {
        "title": details.title,
        "claim_generator_info": [GENERATOR],
        "assertions": [{"label": "c2pa.actions.v2", "data": {"actions": [created]}}],
    }


def _read(file: Path, what: str) -> bytes:
    try:
        return file.read_bytes()
    except OSError as error:
        raise ConfigError(f"provenance.{what}: {file} cannot be read ({error.strerror}); name a PEM file that is on every node") from error


def _check_chain(chain: bytes, file: Path) -> x509.Certificate:
    """Return the signer's own certificate."""
    try:
        certificates = x509.load_pem_x509_certificates(chain)
    except ValueError as error:
        raise ConfigError(f"provenance.certificate: {file} has no PEM certificate; it must have the signer's, then its issuers'") from error
    for certificate, issuer in pairwise(certificates):
        try:
            certificate.verify_directly_issued_by(issuer)
        except (ValueError, TypeError, InvalidSignature) as error:
            names = f"{issuer.subject.rfc4514_string()} follows {certificate.subject.rfc4514_string()}"
            raise ConfigError(
                f"provenance.certificate: in {file}, {names} and has not issued it; put the signer's first, and each one's issuer behind it"
            ) from error
    return certificates[0]


def _small_image() -> bytes:
    image = io.BytesIO()
    Image.new("RGB", (8, 8)).save(image, "png")
    return image.getvalue()


def _parse_private_key(secret: bytes, file: Path) -> PrivateKeyTypes:
    try:
        return load_pem_private_key(secret, password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise ConfigError(f"provenance.key: {file} has no PEM private key without a password") from error


def _algorithm(key: object) -> str | None:
    """Return C2PA's name for the algorithm of such a key. None: it has none."""
    if isinstance(key, ec.EllipticCurvePrivateKey):
        return CURVES.get(key.curve.name)
    if isinstance(key, rsa.RSAPrivateKey):
        return "ps256"
    return "ed25519" if isinstance(key, ed25519.Ed25519PrivateKey) else None


def _check_pair(certificate: x509.Certificate, key: PrivateKeyTypes, *, at: str) -> str:
    """Return the algorithm that both are for."""
    if certificate.public_key() != key.public_key():
        raise ConfigError(f"{at} do not belong together; name the key that the certificate was issued for")
    if not certificate.not_valid_before_utc <= datetime.now(UTC) <= certificate.not_valid_after_utc:
        valid = f"{certificate.not_valid_before_utc:%Y-%m-%d} to {certificate.not_valid_after_utc:%Y-%m-%d}"
        raise ConfigError(f"{at}: the certificate is valid from {valid}; renew it")
    if (algorithm := _algorithm(key)) is None:
        raise ConfigError(f"{at}: C2PA does not sign with such a key; use one on a curve ({', '.join(CURVES)}), Ed25519 or RSA")
    return algorithm
