# Times that others have measured and published, for `python -m benchmarks.sizing.true_size published`.
# Of the first 13, every second one is fitted, beginning with the first. Tuned ones that are added later are held out.
lightx2v-step:
  title: Wan 2.1 I2V 14B, 480p, one step
  card: H100
  seconds: 5.18
  by: LightX2V
  group: fitted
  source: github.com/ModelTC/LightX2V, README.md
  note: Its attention is not stated.
  model: wan2.1-i2v-480p
  fields: {width: 832, height: 480, num_frames: 81, num_inference_steps: 40}
  step: draft
  share: 0.025

sglang-step:
  title: Wan 2.1 I2V 14B, 480p, one step
  card: H100
  seconds: 6.13
  by: SGLang
  group: held out
  source: github.com/ModelTC/LightX2V, README.md
  note: LightX2V's authors took this time.
  model: wan2.1-i2v-480p
  fields: {width: 832, height: 480, num_frames: 81, num_inference_steps: 40}
  step: draft
  share: 0.025

fastwan-1.3b:
  title: FastWan 1.3B, 480p, 3 passes
  card: H200
  seconds: 1.49
  by: FastVideo
  group: fitted
  source: https://haoailab.com/blogs/fastvideo_post_training, table 1
  note: Compiled. The frames follow from a length of 5 s.
  model: wan2.1-1.3b
  fields: {width: 832, height: 480, num_frames: 81}
  options: {attention: flash3}
  step: draft
  share: 0.03

fastwan-14b:
  title: FastWan 14B, 720p, 3 passes
  card: H200
  seconds: 29.5
  by: FastVideo
  group: held out
  source: https://haoailab.com/blogs/fastvideo_post_training, table 1
  note: Compiled. The frames follow from a length of 5 s.
  model: wan2.1-14b
  fields: {width: 1280, height: 720, num_frames: 81}
  options: {attention: flash3}
  step: draft
  share: 0.03

fastwan-5b:
  title: FastWan 5B, 3 passes
  card: H200
  seconds: 2.64
  by: FastVideo
  group: fitted
  source: https://haoailab.com/blogs/fastvideo_post_training, table 1
  note: Compiled.
  model: fastwan2.2-5b
  fields: {width: 1280, height: 704, num_frames: 121}
  options: {attention: flash3}
  step: draft

ltx2:
  title: LTX-2.0, 768x512, 8 steps
  card: H100
  seconds: 6.006
  by: SGLang
  group: held out
  source: github.com/sgl-project/sglang, pull request 23137
  note: The guidance is assumed to be SGLang's default.
  model: ltx2.0
  fields:
    width: 768
    height: 512
    num_frames: 121
    pipeline: ti2vid_one_stage
    num_inference_steps: 8
    guidance_scale: 4.0
    modality_guidance_scale: 1.0
    skip_guidance: null
    audio_guidance: {}
  step: draft

ltx2-float8:
  title: LTX-2.0, 768x512, 8 steps in float8
  card: H100
  seconds: 4.853
  by: SGLang
  group: fitted
  source: github.com/sgl-project/sglang, pull request 23137
  note: The guidance is assumed to be SGLang's default.
  model: ltx2.0
  fields:
    width: 768
    height: 512
    num_frames: 121
    pipeline: ti2vid_one_stage
    num_inference_steps: 8
    guidance_scale: 4.0
    modality_guidance_scale: 1.0
    skip_guidance: null
    audio_guidance: {}
  options: {precision: float8_products}
  step: draft

5b-decoding:
  title: Wan 2.2 5B, decoding 61 frames
  card: H200
  seconds: 1.67
  by: SGLang
  group: held out
  source: github.com/sgl-project/sglang, pull request 34125
  note: In bfloat16, with fused kernels.
  model: wan2.2-5b
  fields: {width: 1280, height: 704, num_frames: 61}
  step: video

a14b-4-steps:
  title: Wan 2.2 A14B, 480p, 4 steps
  card: H100
  seconds: 30
  by: vLLM-Omni
  group: fitted
  source: github.com/vllm-project/vllm-omni, tests/dfx/perf/tests/test_wan22_i2v_vllm_omni.json at 06e9b81
  note: A limit in its CI, for a whole request over HTTP.
  model: wan2.2-i2v
  fields: {width: 832, height: 480, num_frames: 81, num_inference_steps: 4}

a14b-b200:
  title: Wan 2.2 A14B, 720p, 40 steps
  card: B200
  seconds: 412.6
  by: TensorRT-LLM
  group: held out
  source: github.com/NVIDIA/TensorRT-LLM, tech blog 28 at ce4e78c
  note: Compiled.
  model: wan2.2-t2v
  fields: {width: 1280, height: 720, num_frames: 81}

a14b-b200-float8:
  title: Wan 2.2 A14B, 720p, 40 steps in float8
  card: B200
  seconds: 386.0
  by: TensorRT-LLM
  group: fitted
  source: github.com/NVIDIA/TensorRT-LLM, tech blog 28 at ce4e78c
  note: The time in bfloat16, divided by the stated gain of 1.069.
  model: wan2.2-t2v
  fields: {width: 1280, height: 720, num_frames: 81}
  options: {precision: float8_products}

fastwan-b200:
  title: FastWan 5B, whole
  card: B200
  seconds: 3.471
  by: TensorRT-LLM
  group: held out
  source: github.com/NVIDIA/TensorRT-LLM, pull request 19310
  note: Without writing the file.
  model: fastwan2.2-5b
  fields: {width: 1280, height: 704, num_frames: 121}

1.3b-a100:
  title: Wan 2.1 1.3B, 480p, one step
  card: A100
  seconds: 3.78
  by: FastVideo
  group: fitted
  source: github.com/hao-ai-lab/FastVideo, docs/inference/optimizations.md
  note: Compiled.
  model: wan2.1-1.3b
  fields: {width: 832, height: 480, num_frames: 81}
  step: draft
  share: 0.02

5b-a100:
  title: Wan 2.2 5B, 50 steps
  card: A100
  seconds: 288.3
  by: vLLM-Omni
  group: plain
  source: github.com/vllm-project/vllm-omni, recipes/Wan-AI/Wan2.2-TI2V-5B-A100.md
  note: Not compiled. It decodes in tiles, and writes the file.
  model: wan2.2-5b
  fields: {width: 1280, height: 704, num_frames: 121}
  options: {reference: true}

a14b-h100:
  title: Wan 2.2 A14B, 720p, 40 steps
  card: H100
  seconds: 1041.5
  by: Wan's code
  group: plain
  source: github.com/Wan-Video/Wan2.2, README.md
  note: It offloads weights.
  model: wan2.2-t2v
  fields: {width: 1280, height: 720, num_frames: 81}
  options: {reference: true, attention: flash3}

a14b-a100:
  title: Wan 2.2 A14B, 720p, 40 steps
  card: A100
  seconds: 2735.7
  by: Wan's code
  group: plain
  source: github.com/Wan-Video/Wan2.2, README.md
  note: It offloads weights.
  model: wan2.2-t2v
  fields: {width: 1280, height: 720, num_frames: 81}
  options: {reference: true}

5b-4090:
  title: Wan 2.2 5B, 50 steps
  card: RTX 4090
  seconds: 534.7
  by: Wan's code
  group: plain
  source: github.com/Wan-Video/Wan2.2, README.md
  note: It offloads weights.
  model: wan2.2-5b
  fields: {width: 1280, height: 704, num_frames: 121}
  options: {reference: true}

14b-flash2:
  title: Wan 2.1 14B, 720p, 50 steps
  card: H200
  seconds: 1746.5
  by: FastVideo
  group: plain
  source: https://haoailab.com/blogs/fastvideo_post_training, table 1
  note: Not compiled.
  model: wan2.1-14b
  fields: {width: 1280, height: 720, num_frames: 81}
  options: {reference: true, attention: flash}
  step: draft

1.3b-h100:
  title: Wan 2.1 1.3B, 480p, one step
  card: H100
  seconds: 1.04
  by: FlashDreams
  group: held out
  source: https://nvidia.github.io/flashdreams/pr-preview/pr-267/benchmarks.html
  note: 81 frames and two passes a step are assumed.
  model: wan2.1-1.3b
  fields: {width: 832, height: 480, num_frames: 81}
  step: draft
  share: 0.02

sage-480p:
  title: Wan 2.1 I2V 14B, 480p, 40 steps with Sage
  card: H200
  seconds: 216
  by: LightX2V
  group: held out
  source: github.com/ModelTC/LightX2V, docs/EN/source/getting_started/benchmark_source.md at 0d6b494
  note: Its configuration 2.
  model: wan2.1-i2v-480p
  fields: {width: 832, height: 480, num_frames: 81, num_inference_steps: 40}
  options: {attention: sage}

sage-720p:
  title: Wan 2.1 I2V 14B, 720p, 40 steps with Sage
  card: H200
  seconds: 751
  by: LightX2V
  group: held out
  source: github.com/ModelTC/LightX2V, docs/EN/source/getting_started/benchmark_source.md at 0d6b494
  note: Its configuration 2.
  model: wan2.1-i2v-720p
  fields: {width: 1280, height: 720, num_frames: 81, num_inference_steps: 40}
  options: {attention: sage}

sage-float8:
  title: Wan 2.1 I2V 14B, 480p, 40 steps with Sage in float8
  card: H200
  seconds: 191
  by: LightX2V
  group: held out
  source: github.com/ModelTC/LightX2V, docs/EN/source/getting_started/benchmark_source.md at 0d6b494
  note: Its configuration 3, which decodes in tiles.
  model: wan2.1-i2v-480p
  fields: {width: 832, height: 480, num_frames: 81, num_inference_steps: 40}
  options: {attention: sage, precision: float8_products}

sage-4090:
  title: Wan 2.1 I2V 14B, 480p, 40 steps with Sage in float8
  card: RTX 4090
  seconds: 630
  by: LightX2V
  group: held out
  source: github.com/ModelTC/LightX2V, docs/EN/source/getting_started/benchmark_source.md at 0d6b494
  note: Its configuration 6, which offloads blocks.
  model: wan2.1-i2v-480p
  fields: {width: 832, height: 480, num_frames: 81, num_inference_steps: 40}
  options: {attention: sage, precision: float8_products}

flux:
  title: FLUX.1 dev, 1024x1024, 28 steps
  card: H100
  seconds: 6.71
  by: xDiT
  group: plain
  source: github.com/xdit-project/xDiT, docs/performance/flux.md at 0124baf
  note: Not compiled. Its attention is not stated.
  model: flux.1-dev
  fields: {width: 1024, height: 1024, num_frames: 1, num_inference_steps: 28}
  options: {reference: true}
