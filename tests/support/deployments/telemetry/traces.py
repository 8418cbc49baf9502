"""Tell when all spans of a job have arrived."""

STEPS = ["prompt", "draft", "doubled", "refined", "video"]


def job_is_told(spans):
    """Each process sends by itself, so that the last word may come first: the steps', the dispatcher's, and the answer to the request."""
    there = {span.name for span in spans}
    wanted = {f"step {step}" for step in STEPS} | {"attempt", "generate_content miniature"}
    return wanted <= there and any("VideoService/" in name or name.startswith("POST ") for name in there)
