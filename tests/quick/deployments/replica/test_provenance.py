"""A signed file plays as before, says what made it, and tells when it was changed; what cannot sign is told at start."""

import datetime
import io
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import av
import c2pa
import pytest
import torch
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID
from PIL import Image

from aiprod_components.errors import ConfigError
from aiprod_components.media.decode import decode_video
from aiprod_components.media.output.encode import encode_audio, encode_chunks, encode_mp4, encode_still
from aiprod_components.media.output.encoders import Encoder
from aiprod_components.media.output.options import Encoding
from aiprod_components.tensors import Frames, Waveform
from deployments.messages.orders import Publish
from deployments.replica.provenance import Signer
from tests.support.whole_server import SHORT, whole_server

DETAILS = Publish("videos/video_1/1", "video_1", "miniature", "ti2vid_two_stages")
PEM = serialization.Encoding.PEM
TODAY = (-1, 30)
# Whom a validator believes is its own affair: not being on its list says nothing against a certificate.
UNKNOWN = "signingCredential.untrusted"


@dataclass(frozen=True)
class Pair:
    certificate: Path
    key: Path

    def signer(self):
        return Signer(self.certificate, self.key)


def make_test_certificate(folder, *, key=None, days=TODAY, purpose=True):
    """What C2PA asks for: a chain of two, the signer's for signatures and for a purpose it knows (here: e-mail protection)."""
    authority_key, key = ec.generate_private_key(ec.SECP256R1()), key or ec.generate_private_key(ec.SECP256R1())
    begin, end = (datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=day) for day in days)

    def certificate(name, of, *, authority):
        issuer, subject = (
            x509.Name([x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, "Test"), x509.NameAttribute(x509.NameOID.COMMON_NAME, common)])
            for common in ("Test authority", name)
        )
        usage = x509.KeyUsage(not authority, False, False, False, False, authority, authority, False, False)
        return (
            x509.CertificateBuilder(issuer, subject, of.public_key(), x509.random_serial_number(), begin, end)
            .add_extension(x509.BasicConstraints(ca=authority, path_length=None), critical=True)
            .add_extension(usage, critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(of.public_key()), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(authority_key.public_key()), critical=False)
        )

    signer = certificate("Test signer", key, authority=False)
    if purpose:
        signer = signer.add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.EMAIL_PROTECTION]), critical=False)
    chain = [
        builder.sign(authority_key, hashes.SHA256()) for builder in (signer, certificate("Test authority", authority_key, authority=True))
    ]
    pair = Pair(folder / "certificate.pem", folder / "key.pem")
    pair.certificate.write_bytes(b"".join(one.public_bytes(PEM) for one in chain))
    pair.key.write_bytes(key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()))
    return pair


@pytest.fixture(scope="module")
def signer(tmp_path_factory):
    return make_test_certificate(tmp_path_factory.mktemp("certificate")).signer()


def frames():
    """A gradient that moves."""
    x, y, t = torch.arange(64), torch.arange(48)[:, None], torch.arange(9)[:, None, None]
    pixels = torch.stack([x * 4 + y * 0 + t * 3, y * 5 + x * 0 + t * 0, x + y + t * 7], dim=-1)
    return (pixels % 256).to(torch.uint8)[None]


HUM = Waveform(torch.linspace(0, 600, 12_000).sin().expand(1, 2, -1), 48_000)
FILES = {
    "video/mp4": encode_mp4(Frames(frames(), 16.0)),
    "image/png": encode_still(frames()[0, 0], format="png"),
    "image/webp": encode_still(frames()[0, 0], format="webp"),
    "image/jpeg": encode_still(frames()[0, 0], format="jpeg"),
    "audio/mp4": encode_audio(HUM, container="m4a"),
    "audio/wav": encode_audio(HUM, container="wav"),
}


def signed(signer, media_type):
    return signer.sign(FILES[media_type], media_type, DETAILS)


def is_as_signed(data, media_type):
    """Whether the manifest is there and holds, but for the list of those who are believed."""
    try:
        with c2pa.Reader(media_type, io.BytesIO(data)) as reader:
            found = reader.get_validation_results() or {}
    except c2pa.C2paError:
        return False
    return [fault["code"] for fault in found["activeManifest"]["failure"]] == [UNKNOWN]


def test_a_signed_video_in_h265_is_valid_and_plays(signer):
    plain = encode_chunks([frames()], frame_rate=16.0, audio=HUM, encoder=Encoder(Encoding("h265")))
    data = signer.sign(plain, "video/mp4", DETAILS)
    assert is_as_signed(data, "video/mp4")
    assert torch.equal(decode_video(data), decode_video(plain))


@pytest.mark.parametrize("media_type", FILES)
def test_a_signed_file_names_its_model_and_is_valid(signer, media_type):
    data = signed(signer, media_type)
    with c2pa.Reader(media_type, io.BytesIO(data)) as reader:
        assert reader.get_validation_state() == "Valid"
        manifest = reader.get_active_manifest()
    assert manifest["title"] == "video_1"
    (generator,) = manifest["claim_generator_info"]
    assert generator["name"] == "AIPROD" and generator["version"][0].isdigit()
    (created,) = next(one["data"]["actions"] for one in manifest["assertions"] if one["label"] == "c2pa.actions.v2")
    assert created["action"] == "c2pa.created"
    assert created["digitalSourceType"].endswith("/trainedAlgorithmicMedia")
    assert created["parameters"] == {"aiprod.model": "miniature", "aiprod.pipeline": "ti2vid_two_stages"}
    assert "time" not in manifest["signature_info"]  # nobody was asked for it
    assert len(data) - len(FILES[media_type]) < 6000


def test_a_signed_video_plays_as_before_and_still_begins_with_its_index(signer):
    data = signed(signer, "video/mp4")
    assert torch.equal(decode_video(data), decode_video(FILES["video/mp4"]))
    assert data.index(b"moov") < data.index(b"mdat")


@pytest.mark.parametrize("media_type", ["image/png", "image/webp", "image/jpeg"])
def test_a_signed_still_shows_the_same_pixels(signer, media_type):
    with Image.open(io.BytesIO(signed(signer, media_type))) as shown, Image.open(io.BytesIO(FILES[media_type])) as before:
        assert shown.tobytes() == before.tobytes()


@pytest.mark.parametrize("media_type", ["audio/mp4", "audio/wav"])
def test_a_signed_audio_has_the_same_samples(signer, media_type):
    shown, before = (samples_of(data) for data in (signed(signer, media_type), FILES[media_type]))
    assert len(before) >= 12_000 and torch.equal(shown, before)


def samples_of(data):
    with av.open(io.BytesIO(data), "r") as container:
        return torch.cat([torch.from_numpy(frame.to_ndarray()).flatten() for frame in container.decode(audio=0)])


@pytest.mark.parametrize("media_type", FILES)
def test_a_changed_file_or_statement_is_invalid(signer, media_type):
    data = signed(signer, media_type)
    assert is_as_signed(data, media_type)
    of_media = data[:-20] + bytes([data[-20] ^ 1]) + data[-19:]  # the manifest is nearer to the beginning
    statements = [
        data.replace(said, said[:-1] + b"?") for said in (b"trainedAlgorithmicMedia", b"ti2vid_two_stages", b"miniature", b"video_1")
    ]
    assert not any(is_as_signed(changed, media_type) for changed in (of_media, data + b"more", FILES[media_type], *statements))


def test_a_server_that_signs_delivers_raw_frames_without_a_signature(tmp_path):
    pair = make_test_certificate(tmp_path)
    with whole_server(tmp_path / "data", provenance={"certificate": str(pair.certificate), "key": str(pair.key)}) as server:
        mp4, npy = (server.client.download(server.make(SHORT | {"output_format": kind})["id"]).data for kind in ("mp4", "npy"))
    assert is_as_signed(mp4, "video/mp4") and npy.startswith(b"\x93NUMPY")


def test_several_threads_sign_at_once(signer):
    with ThreadPoolExecutor(4) as threads:
        made = list(threads.map(lambda _: signed(signer, "video/mp4"), range(40)))
    assert all(is_as_signed(data, "video/mp4") for data in made)
    assert len(set(made)) == 40  # each has an id of its own


KEYS = {
    "P-384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "P-521": lambda: ec.generate_private_key(ec.SECP521R1()),
    "RSA": lambda: rsa.generate_private_key(65537, 2048),
    "Ed25519": ed25519.Ed25519PrivateKey.generate,
}


@pytest.mark.parametrize("kind", KEYS)
def test_every_kind_of_key_that_c2pa_knows_signs(tmp_path, kind):
    assert is_as_signed(signed(make_test_certificate(tmp_path, key=KEYS[kind]()).signer(), "image/png"), "image/png")


def test_missing_files_are_named(tmp_path):
    pair = make_test_certificate(tmp_path)
    with pytest.raises(ConfigError, match=r"provenance\.certificate: .*missing\.pem.*No such file"):
        Signer(tmp_path / "missing.pem", pair.key)
    with pytest.raises(ConfigError, match=r"provenance\.key: .*missing\.pem.*No such file"):
        Signer(pair.certificate, tmp_path / "missing.pem")


def test_files_that_are_not_pem_are_named(tmp_path):
    pair = make_test_certificate(tmp_path)
    with pytest.raises(ConfigError, match=r"key\.pem has no PEM certificate"):
        Signer(pair.key, pair.key)
    with pytest.raises(ConfigError, match=r"certificate\.pem has no PEM private key"):
        Signer(pair.certificate, pair.certificate)


def test_a_key_behind_a_password_is_refused(tmp_path):
    pair = make_test_certificate(tmp_path)
    key = serialization.load_pem_private_key(pair.key.read_bytes(), password=None)
    locked = key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.BestAvailableEncryption(b"word"))
    pair.key.write_bytes(locked)
    with pytest.raises(ConfigError, match="without a password"):
        pair.signer()


def test_a_key_of_another_certificate_is_refused(tmp_path):
    (tmp_path / "other").mkdir()
    with pytest.raises(ConfigError, match="do not belong together"):
        Signer(make_test_certificate(tmp_path).certificate, make_test_certificate(tmp_path / "other").key)


@pytest.mark.parametrize("days", [(-10, -1), (1, 10)])
def test_a_certificate_that_is_not_valid_today_is_refused(tmp_path, days):
    with pytest.raises(ConfigError, match=r"valid from \d{4}-.*renew"):
        make_test_certificate(tmp_path, days=days).signer()


def test_a_curve_that_c2pa_does_not_know_is_refused(tmp_path):
    with pytest.raises(ConfigError, match=r"C2PA.*such a key"):
        make_test_certificate(tmp_path, key=ec.generate_private_key(ec.SECP256K1())).signer()


def test_a_certificate_that_is_not_for_signing_is_refused_at_start(tmp_path):
    with pytest.raises(ConfigError, match=r"key usage.*digital signature"):
        make_test_certificate(tmp_path, purpose=False).signer()


@pytest.mark.parametrize("order", ["authority first", "another's authority"])
def test_a_broken_chain_is_refused(tmp_path, order):
    (tmp_path / "other").mkdir()
    pair, other = make_test_certificate(tmp_path), make_test_certificate(tmp_path / "other")
    (first, second), (_, foreign) = (x509.load_pem_x509_certificates(one.certificate.read_bytes()) for one in (pair, other))
    chain = (second, first) if order == "authority first" else (first, foreign)
    pair.certificate.write_bytes(b"".join(one.public_bytes(PEM) for one in chain))
    with pytest.raises(ConfigError, match=r"not issued.*signer's first"):
        pair.signer()


def test_a_file_that_is_not_media_is_refused(signer):
    with pytest.raises(ConfigError, match="cannot sign a file of video/mp4"):
        signer.sign(b"not an mp4", "video/mp4", DETAILS)
