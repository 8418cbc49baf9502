"""Make a plan decode its video with the family's tiny decoder (TAEHV), which is faster than the VAE."""

from dataclasses import replace

from aiprod_components.calls import DecodeTiny, DecodeVideo
from aiprod_components.families.base import Family
from aiprod_components.plan import Plan


def with_tiny_decoder(plan: Plan, family: Family) -> Plan:
    """Replace the final decoder, unless the family has no tiny decoder or the result has no frames.

    A long video is made in chunks, and each chunk continues from frames of the previous chunk. The VAE still decodes
    those frames. The final video does not reuse them, so that all chunks come from the same decoder and look alike.
    """
    *earlier, last = plan.steps
    if family.tiny_decoder is None or not isinstance(last.call, DecodeVideo):
        return plan
    without_reuse = replace(last.call, decoded=(), decoded_frames=0)  # `decoded` lists the chunks that the VAE has decoded
    call = DecodeTiny(**vars(without_reuse))
    return replace(plan, steps=(*earlier, replace(last, call=call)))
