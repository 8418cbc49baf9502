"""Serve an engine's own routes and request checks for MiniMax-H3, without the model: `python h3_checks.py ENGINE PORT`.

Only the worker is replaced. It fails each job that passes the checks, and the failure says what it would have made.
"""

import sys
from types import SimpleNamespace

import uvicorn
from fastapi import FastAPI

MODEL, PIPELINE = "MiniMaxAI/MiniMax-H3", "MiniMaxH3Pipeline"


def accepted(task, width, height, frames, images):
    return f"accepted {task} {width}x{height}, {frames} frames, {images} pictures"


def add_sglang(app):
    from sglang.multimodal_gen.configs.pipeline_configs.minimax_h3 import MiniMaxH3PipelineConfig
    from sglang.multimodal_gen.runtime.entrypoints.openai import video_api
    from sglang.multimodal_gen.runtime.pipelines_core.stages.model_specific_stages.minimax_h3 import resolved_plan
    from sglang.multimodal_gen.runtime.server_args import ServerArgs, set_global_server_args

    async def work(job, batch, *, resources, **_):
        plan = resolved_plan.minimax_h3_plan_from_batch(batch)
        shape = (plan.shape[name] for name in ("width", "height", "frame_count"))
        error = {"message": accepted(plan.task, *shape, len(plan.materials))}
        await video_api.VIDEO_STORE.update_fields(job, {"status": "failed", "error": error})
        await resources.aclose()

    set_global_server_args(ServerArgs(model_path=MODEL, pipeline_class_name=PIPELINE, pipeline_config=MiniMaxH3PipelineConfig()))
    video_api._dispatch_job_async = work
    app.include_router(video_api.router)


def add_vllm_omni(app):
    from vllm_omni.entrypoints.openai.api_server import router
    from vllm_omni.entrypoints.openai.serving_video import OmniOpenAIServingVideo
    from vllm_omni.errors import OmniClientError
    from vllm_omni.model_executor.models.minimax_h3.encoder_processing import prepare_encoder_inputs

    def work(*, prompt, sampling_params_list, **_):
        inputs = prepare_encoder_inputs(prompt, sampling_params_list[0])
        media = inputs.media
        raise OmniClientError(accepted(media.task, media.width, media.height, media.num_frames, len(inputs.images)))

    worker = SimpleNamespace(od_config=SimpleNamespace(model_class_name=PIPELINE), generate=work)
    stage = SimpleNamespace(stage_type="diffusion", final_output=True, final_output_type="video")
    app.state.openai_serving_video = OmniOpenAIServingVideo.for_diffusion(worker, MODEL, [stage])
    app.state.api_server_count = 1
    app.include_router(router)


if __name__ == "__main__":
    engine, port = sys.argv[1:]
    app = FastAPI()
    app.add_api_route("/health", lambda: None)
    {"sglang": add_sglang, "vllm-omni": add_vllm_omni}[engine](app)
    uvicorn.run(app, host="127.0.0.1", port=int(port))
