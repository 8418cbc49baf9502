"""Build the media type of a streamed mp4, such as `video/mp4; codecs="avc1.64001f, mp4a.40.2"` (RFC 6381).

A browser's MediaSource API needs the media type, with the codecs, to play a stream.
"""


def media_type_of(header: bytes) -> str:
    """Return the media type of an mp4 that AIPROD has encoded. `header` is the start of the file."""
    # An mp4 consists of "boxes" with four-letter names. The box `avcC` marks H.264 video, and `mp4a` marks audio.
    # Our video is H.264 or H.265, and our audio is always AAC-LC ("mp4a.40.2").
    video = _name_h264(header) if b"avcC" in header else _name_h265(header)
    audio = ", mp4a.40.2" if b"mp4a" in header else ""
    return f'video/mp4; codecs="{video}{audio}"'


def _name_h264(header: bytes) -> str:
    """Return the codec string of H.264. Bytes 1 to 3 of the box `avcC` are the profile, the constraints and the level."""
    record = header.partition(b"avcC")[2]
    return f"avc1.{record[1:4].hex()}"


def _name_h265(header: bytes) -> str:
    """Return the codec string of H.265, from the profile, tier, level and constraints in the box `hvcC`.

    The format requires the 32 profile compatibility flags in reverse bit order.
    """
    record = header.partition(b"hvcC")[2]
    profile = record[1] & 0x1F  # the low five bits
    tier = "H" if record[1] & 0x20 else "L"  # the next bit: High or Main tier
    compatible = int(f"{int.from_bytes(record[2:6]):032b}"[::-1], 2)
    constraints = "".join(f".{byte:02X}" for byte in record[6:12].rstrip(b"\0"))
    level = record[12]
    return f"hvc1.{profile}.{compatible:X}.{tier}{level}{constraints}"
