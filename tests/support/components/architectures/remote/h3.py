"""Stand-ins for SGLang and vLLM-Omni with MiniMax-H3. They answer as `h3_checks.py` does, and `test_h3.py` compares the two.

They know text and a first frame at H3's own sizes, and refuse the rest.
"""

import base64
import json
from io import BytesIO

from PIL import Image
from starlette.responses import JSONResponse

from tests.support.components.architectures.remote.engines import VllmOmni
from tests.support.components.architectures.remote.h3_checks import accepted

SIZES = {"21:9": (1536, 672), "16:9": (1344, 768), "4:3": (1024, 768), "1:1": (768, 768), "3:4": (768, 1024), "9:16": (768, 1344)}


def require(condition, message):
    if not condition:
        raise ValueError(message)


def frames_of(seconds):
    require(isinstance(seconds, int | float) and 4 <= seconds <= 15, "the duration is not 4 to 15 s")
    asked = round(seconds * 24)
    return asked + (5 - asked) % 17


class H3OnVllmOmni(VllmOmni):
    """Takes the request, and checks it in its worker."""

    failed_status = 400

    def begin(self, job, fields):
        try:
            said = self.check(fields)
        except ValueError as error:
            said = str(error)
        job["error"] = {"message": said}

    def record(self, job):
        return job | {"status": "failed"}

    def check(self, fields):
        if image := fields.get(self.picture):
            sides = Image.open(BytesIO(image)).size
            require(min(sides) >= 256 and max(sides) <= 2.5 * min(sides), "the image is too small or too narrow")
        require(image or fields.get("aspect_ratio") in SIZES, "text needs a named aspect_ratio")
        require(fields.get("fps", 24) == 24, "fps is not 24")
        size = [int(side) // 32 * 32 for side in fields["size"].split("x")]
        require(max(size) <= 4 * min(size), "the canvas is too narrow")
        return accepted("fl2va" if image else "t2va", *size, frames_of(fields["num_frames"] / 24), int(bool(image)))


class H3OnSglang(H3OnVllmOmni):
    """Checks the request before it answers. An uploaded picture is no condition."""

    failed_status = 200

    async def _create(self, request):
        if request.headers["content-type"] == "application/json":
            fields = await request.json()
        else:
            async with request.form() as form:  # with Starlette's limit for a text field, as in the original
                fields = {name: json.loads(value) if name in ("target", "conditions", "seed") else value for name, value in form.items()}
        try:
            job = {"id": f"video_{len(self.asked)}", "error": {"message": self.check(fields)}}
        except ValueError as error:
            return self.refuse(400, str(error))
        self.asked.append(fields)
        self.jobs[job["id"]] = job
        return JSONResponse({"id": job["id"], "status": "queued"})

    def check(self, fields):
        task, target, conditions = fields.get("task"), fields.get("target", {}), fields.get("conditions", [])
        require(task in ("t2va", "fl2va"), "no known task")
        require(fields.get("prompt") and 0 <= fields.get("seed", 0) < 2**63, "no prompt, or a seed out of range")
        others = fields.keys() - {"prompt", "model", "size", "seed", "num_inference_steps", "task", "target", "conditions", self.picture}
        require(not others, f"H3 takes no {others}")
        require(target.get("short_edge") == 768, "target.short_edge is not 768")
        require(len(conditions) == (task == "fl2va"), "the conditions do not fit the task")
        sizes = dict(SIZES)
        for condition in conditions:
            kind, _, data = condition.pop("uri").partition(",")
            is_first = condition == {"type": "image", "role": "keyframe", "frame_index": 0}
            require(is_first and kind == "data:image/png;base64", "the conditions have no first picture")
            sizes["auto"] = Image.open(BytesIO(base64.b64decode(data))).size
        require((size := sizes.get(target.get("aspect_ratio"))) in SIZES.values(), "no known aspect_ratio")
        return accepted(task, *size, frames_of(target.get("duration_seconds")), len(conditions))


STAND_INS = {"vllm-omni": H3OnVllmOmni, "sglang": H3OnSglang}
