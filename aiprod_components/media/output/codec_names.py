"""Build an mp4's media type with its codecs string (RFC 6381) from its header. A browser's MediaSource needs it to play a stream."""


def media_type_of(header: bytes) -> str:
    """Return the media type of one of our streams."""
    # "mp4a.40.2" is AAC-LC.
    video = _name_h264(header) if b"avcC" in header else _name_h265(header)
    audio = ", mp4a.40.2" if b"mp4a" in header else ""
    return f'video/mp4; codecs="{video}{audio}"'


def _name_h264(header: bytes) -> str:
    """Return the codec string of H.264: the profile, constraints and level that follow the version in the box `avcC`."""
    record = header.partition(b"avcC")[2]
    return f"avc1.{record[1:4].hex()}"


def _name_h265(header: bytes) -> str:
    """Return the codec string of H.265, from the profile, tier, level and constraints in the box `hvcC`.

    The string has the 32 flags of the compatible profiles in reverse bit order.
    """
    record = header.partition(b"hvcC")[2]
    profile = record[1] & 0x1F
    tier = "H" if record[1] & 0x20 else "L"
    compatible = int(f"{int.from_bytes(record[2:6]):032b}"[::-1], 2)
    constraints = "".join(f".{byte:02X}" for byte in record[6:12].rstrip(b"\0"))
    return f"hvc1.{profile}.{compatible:X}.{tier}{record[12]}{constraints}"
