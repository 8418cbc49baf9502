# Written by python -m tests.promises.surface, which says what the words mean.
commands:
- .venv/bin/aiprod doctor --gpu
- aiprod batch prompts.txt -o videos --frames 9
- aiprod batches list
- aiprod calibrate 'a fox runs over crunching snow' 'a chef slices onions' --model minimax-h3 -o magnitudes.json
- aiprod calibrate 'a fox runs through snow' 'a chef slices onions' --model wan2.2-5b --steps 24 -o magnitudes.json
- aiprod capacity --model fastwan2.2-5b --gpus H100:8
- aiprod capacity --model joyai-echo --gpus H100:8
- aiprod capacity --model minimax-h3 --gpus H100:8
- aiprod capacity --model wan2.1-14b --gpus H100:8 --slo p95=120s
- aiprod capacity --model wan2.2-5b --gpus aiprod-gpu-report.json:8@2.50
- aiprod capacity --model wan2.2-i2v --gpus H100:8,L4:2 --request num_inference_steps=4 --output layout.yaml
- aiprod capacity --traffic examples/capacity/ltx2/traffic.yaml --slo p95=30s --config examples/ltx2/l4-h100.yaml --pools examples/capacity/ltx2/pools.yaml
  --times examples/capacity/ltx2/times.yaml --output planned.yaml
- aiprod capacity --traffic examples/capacity/miniature/traffic.yaml --slo p95=60s
- aiprod capacity calibrate --output times.yaml --result result.json --traffic calibration.yaml
- aiprod capacity calibrate --output times.yaml --server http://gpu-cluster:8000
- aiprod convert my_raft_large.pth FOLDER
- aiprod data caption clips/
- aiprod data caption clips/ --hint 'The pink cross is called zorb.'
- aiprod data caption clips/ --workers 8
- aiprod data check clips/
- aiprod data split archive/ -o clips/ --workers 64
- aiprod data split film.mp4 -o clips/
- aiprod doctor --gpu
- aiprod doctor --gpu --model wan2.2-5b
- aiprod doctor --gpu --model wan2.2-5b --out wan.json
- aiprod doctor --gpu --model wan2.2-i2v --arg precision=float8 --arg split=true --request num_inference_steps=4
- aiprod doctor --gpu --only attention
- aiprod doctor --gpu --only card --out card.json
- aiprod doctor --gpu --only cuda_graphs
- aiprod doctor --gpu --out card.json
- aiprod drain --undo
- aiprod drain --wait
- aiprod evaluate before/ after/
- aiprod fit joyai-echo --card H100
- aiprod fit minimax-h3 --card H100
- aiprod fit wan2.2-5b --card aiprod-gpu-report.json
- aiprod fit wan2.2-t2v --card 4090
- aiprod fit wan2.2-t2v --card 4090 --arg precision=float8 --arg split=true
- aiprod fit wan2.2-t2v --card 4090 --save wan.yaml
- aiprod fit wan2.2-t2v --card card.json --arg precision=float8 --arg split=true
- aiprod generate 'a big blue square moves right on a black background' --image square.png --seed 1 -o square.mp4
- aiprod generate 'a big blue square on a black background' --seed 3 -o square.png
- aiprod generate 'a big orange ball orbits slowly on a black background' --seconds 5 --seed 1 -o long.mp4
- aiprod generate 'a big pink ring moves up slowly on a black background' --best-of 4 --quality-threshold 0.7 --seed 1 -o best.mp4
- aiprod generate 'a big red ball bounces on a navy background' --pipeline text_to_audio --seed 1 -o clicks.wav
- aiprod generate 'a big red ball bounces on a navy background' --seed 3 -o ball.mp4
- aiprod generate 'a big red ball bounces on a navy background' -o ball.mp4 --server http://127.0.0.1:8000
- aiprod generate 'a big red ball stays still on a navy background' --pipeline retake --reference-video ball.mp4 --set from_seconds=1 --set to_seconds=2
  --seed 1 -o retake.mp4
- aiprod generate 'a big red ball stays still on a striped navy background' --camera dolly_in --seed 1 -o dolly.mp4
- aiprod generate 'a big white ball bounces on a black background' --pipeline audio_to_video --sound ball.mp4 --seed 1 -o heard.mp4
- aiprod generate 'a big yellow ball moves right on a teal background' --keyframe 0=first.png --keyframe 32=last.png --seed 1 -o between.mp4
- aiprod generate 'a big yellow ball on a teal background' --seed 1 -o last.png
- aiprod generate 'a big yellow ball on a teal background' --seed 3 -o first.png
- aiprod generate 'a caption of yours' --model aiprod/distilled -o video.mp4
- aiprod generate 'a caption of yours' --model my-model -o my-model.mp4
- aiprod generate 'a caption of yours' --model trial/distilled -o distilled.mp4
- aiprod generate 'a caption of yours' --model trial/ic_lora --control flow --reference-video film.mp4 --frames 33 -o followed.mp4
- aiprod generate 'a caption of yours' --model trial/keyframe_interpolation --keyframe 0=first.png --keyframe 32=last.png -o between.mp4
- aiprod generate 'a caption of yours' --model trial/ti2vid_one_stage -o one-stage.mp4
- aiprod generate 'a caption of yours' --model trial/ti2vid_two_stages -o two-stages.mp4
- aiprod generate 'a fox runs over crunching snow' --model minimax-h3 -o fox.mp4
- aiprod generate 'a fox runs over snow' --model wan2.2-5b --first-frame-model flux.1-schnell -o fox.mp4
- aiprod generate 'a fox runs over snow' --model wan2.2-5b --size 832x480 --frames 81 -o fox.mp4
- aiprod generate 'a fox runs over snow' --model wan2.2-t2v --lora high_noise_model --lora low_noise_model -o fast.mp4
- aiprod generate 'a fox runs through snow' --model wan2.2-5b --acceleration regular
- aiprod generate 'a small red ball on a navy background' --image start.png --track '0:21,54 32:100,54' --seed 1 -o path.mp4
- aiprod generate 'a small red ball on a navy background' --seed 3 -o start.png
- aiprod generate 'a woman greets the camera in a quiet cafe' --model joyai-echo --reference-image woman.png -o cafe.mp4
- aiprod generate 'a yellow square on a black background' --control flow --reference-video path.mp4 --seed 1 -o followed.mp4
- aiprod generate 'a yellow square on a black background' --control flow --reference-video path.mp4 -o followed.mp4
- aiprod generate 'a zorb moves left' --lora zorb
- aiprod generate 'the fox of <Picture 1> moves as in <Video 1>' --model minimax-h3 --reference-image fox.png --reference-video clip.mp4 -o fox.mp4
- aiprod generate 'waves break on black rocks, gulls cry' --model ltx2.3 --size 1280x704 --frames 121 -o waves.mp4
- aiprod generate 'waves break on black rocks, gulls cry' --model ltx2.3/text_to_audio --seconds 8 -o waves.wav
- aiprod generate motion --pipeline optical_flow --reference-video ball.mp4 -o motion.mp4
- aiprod jobs create 'a big blue square moves down slowly on a black background' --draft --seed 2 -o draft.mp4
- aiprod jobs create 'a big orange ball moves right slowly on a navy background' --seed 3 -o short.mp4
- aiprod jobs create 'a big orange ball orbits slowly on a black background' --seconds 5 --seed 1 --stream
- aiprod jobs create 'a big red ball bounces on a navy background'
- aiprod jobs extend last 'a big red ball bounces on a navy background' --seconds 2 -o extended.mp4
- aiprod jobs finish last -o finished.mp4
- aiprod jobs link last --expires-in 2h
- aiprod jobs link last --to thumbnail
- aiprod jobs play last -o orbit.mp4
- aiprod jobs remix last 'a big red ball bounces on a navy background' -o remixed.mp4
- aiprod k8s apply k8s/overlays/kind --wait
- aiprod k8s apply overlay --wait
- aiprod k8s init joyai-echo --gpus H100:8 --trial-stores
- aiprod k8s init minimax-h3 --gpus H100:8 --trial-stores
- aiprod k8s init wan2.2-5b --gpus H100:8,L4:2 --image registry.example.com/aiprod --storage-class standard-rwx --database 'postgresql://aiprod@db.example.com/aiprod?sslmode=require'
  --redis rediss://redis.example.com:6379 --bucket s3://my-videos/artifacts --env AWS_REGION=eu-central-1
- aiprod k8s init wan2.2-5b --gpus H100:8,L4:2 --image registry.example.com/aiprod --storage-class standard-rwx --trial-stores
- aiprod k8s init wan2.2-t2v wan2.2-i2v --gpus L40S:12 --request size=1280x720 --trial-stores --monitoring -o two-wans
- aiprod k8s render overlay
- aiprod k8s secret k8s/overlays/kind
- aiprod k8s secret overlay
- aiprod k8s secret overlay AIPROD_PEPPER PGPASSWORD REDIS_PASSWORD AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
- aiprod k8s secret overlay PGPASSWORD REDIS_PASSWORD AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
- aiprod k8s status
- aiprod keys create acme --name ci
- aiprod keys create acme --name shop --expires-in 90d
- aiprod keys create bills --scope read --scope admin
- aiprod keys create me
- aiprod keys create me --config /etc/aiprod/serve_config.yaml
- aiprod keys create monitoring --scope metrics
- aiprod keys create ops --name maria --scope operator
- aiprod keys create ops --scope operator
- aiprod keys list acme
- aiprod keys webhook-secret acme
- aiprod operator cancel --model miniature --status queued
- aiprod operator cancel --tenant Acme
- aiprod operator cancel --tenant acme
- aiprod operator cancel --tenant acme --dry-run
- aiprod operator jobs --status failed --since 2h
- aiprod operator log
- aiprod operator log --action cancel --json
- aiprod operator pause
- aiprod operator resume
- aiprod operator retry --error moderation_unavailable --since 2h
- aiprod operator status
- aiprod publish my-model --to USER/my-model
- aiprod publish my-model/ --to USER/NAME
- aiprod publish runs/zorb --to USER/zorb
- aiprod pull wan2.2-5b
- aiprod serve
- aiprod serve --config serve_config.yaml
- aiprod serve --config wan.yaml
- aiprod serve --host 0.0.0.0 --keys
- aiprod serve --model ltx2 --weights /models/LTX-2.3 --arg upsampler=dg845/LTX-2.3-Spatial-Upsampler-Diffusers
- aiprod serve USER/NAME
- aiprod serve Wan-AI/Wan2.2-T2V-A14B-Diffusers --port 8091
- aiprod serve fastwan2.1-t2v-14b
- aiprod serve joyai-echo
- aiprod serve ltx2.3
- aiprod serve ltx2.5 --arg transformer=Lightricks/LTX-2.5/diffusion_models/ltx-2.5-22b-distilled-transformer-comfy-int8-convrot.safetensors --arg
  text_encoder=Lightricks/LTX-2.5/text_encoders/gemma4-12b-with-proj-ltx-2.5-comfy-int8-convrot.safetensors
- aiprod serve miniature --arg flow_estimator=raft_large
- aiprod serve minimax-h3
- aiprod serve minimax-h3 --arg magnitudes=magnitudes.json
- aiprod serve minimax-h3 --arg transformer=Comfy-Org/MiniMax-H3/diffusion_models/minimax_h3_fl2va_pruned_int8_convrot.safetensors --arg text_encoder=Comfy-Org/MiniMax-H3/text_encoders/qwen3vl_32b_minimax_h3_nvfp4_awq.safetensors
  --arg vae=Comfy-Org/MiniMax-H3/vae/minimax_h3_video_vae_int8_convrot.safetensors --arg audio_vae=Comfy-Org/MiniMax-H3/vae/minimax_h3_audio_vae_fp32.safetensors
- aiprod serve minimax-h3 --arg workflow=ref2va
- aiprod serve my-model
- aiprod serve my-model trial
- aiprod serve my-model/
- aiprod serve turbowan2.1-t2v-1.3b --arg sparsity=0.85
- aiprod serve wan2.2-5b
- aiprod serve wan2.2-5b --arg cuda_graphs=true
- aiprod serve wan2.2-5b --arg loras=my-loras --arg lora_gpu_bytes=1000000000
- aiprod serve wan2.2-5b --arg magnitudes=magnitudes.json
- aiprod serve wan2.2-5b --arg prompt_enhancer=default
- aiprod serve wan2.2-5b --arg tiling=always
- aiprod serve wan2.2-5b --arg transformer=QuantStack/Wan2.2-TI2V-5B-GGUF/Wan2.2-TI2V-5B-Q8_0.gguf
- aiprod serve wan2.2-5b --arg video_crf=20
- aiprod serve wan2.2-t2v --arg loras=lightx2v/Wan2.2-Lightning/Wan2.2-T2V-A14B-4steps-lora-rank64-Seko-V1.1
- aiprod tenants erase acme
- aiprod tenants erase acme --user anna
- aiprod tenants erase acme --user anna --dry-run
- aiprod tenants set acme --weight 2 --max-running 4
- aiprod train clips --new-model specified --output my-model --plan card=gtx1070 'time=6 weeks' hours=150 threads=8
- aiprod train clips/ --new-model small --output my-model complex.steps=30000 refiner.learning_rate=2e-4
- aiprod train clips/ --new-model specified --output my-model --plan card=gtx1070 'time=6 weeks'
- aiprod train clips/ --new-model specified --output my-model --workers 8 device=cuda card=h100 threads=64
- aiprod train clips/ --new-model tiny --output my-model text_encoder=google/flan-t5-small
- aiprod train clips/ --new-model tiny --output trial --steps 3 text_encoder=google/flan-t5-small
- aiprod train clips/ --trigger zorb
- aiprod train clips/ --trigger zorb --workers 8
- aiprod train examples/training/curriculum.yaml --weights my-model
- aiprod train runs/my-model
- aiprod train runs/my-model --part tiny_decoder
- aiprod train runs/my-model --part upsampler --anew --steps 2000
- aiprod train runs/my-model i3d=i3d_torchscript.pt alexnet=alexnet-owt-7be5be79.pth
- aiprod usage
- aiprod usage --since 2026-11 --until 2026-11 --csv
- aiprod usage --tenant acme --group-by user,day
- aiprod webhooks list
configs:
  capacity.md:137: "pools:\n  - {name: large, accelerator: H100, gpus: 1, max: 8, price_per_hour: 2.50}\n  - {name: small, accelerator: L4, gpus:\
    \ 1, max: 2, cpus: 4}\n"
  scaling.md:5: "- name: denoiser\n  num_replicas: 4\n  ray_actor_options: {num_cpus: 1, num_gpus: 1}\n"
  scaling.md:18: "- name: refiner\n  ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: refine}}\n"
  scaling.md:41: "applications:\n  - name: card\n    route_prefix: null\n    import_path: deployments.graph:shared\n    args: {families: [&miniature\
    \ {name: miniature}]}    # these have no application of their own\n    deployments:\n      - name: stages\n        user_config: {threads:\
    \ 4, jobs_per_round: 8}\n        ray_actor_options: {num_cpus: 1, num_gpus: 1}   # without num_gpus: on the CPU\n  - name: api\n    route_prefix:\
    \ /\n    import_path: deployments.graph:api\n    args: {families: [*miniature]}\n"
  scaling.md:76: "applications:\n  - name: wan2.1-14b\n    route_prefix: null\n    import_path: deployments.graph:family\n    args: &large {name:\
    \ wan2.1-14b, shared_stages: [text_encoder]}\n  - name: wan2.1-1.3b\n    route_prefix: null\n    import_path: deployments.graph:family\n \
    \   args: &small {name: wan2.1-1.3b, shared_stages: [text_encoder]}\n  - name: text_encoder\n    route_prefix: null\n    import_path: deployments.graph:shared\n\
    \    args: {families: [*large, *small], stages: [text_encoder]}\n    deployments:\n      - name: stages\n        num_replicas: 2\n       \
    \ max_ongoing_requests: 2\n        ray_actor_options: {num_cpus: 1, num_gpus: 0.5}\n"
  scaling.md:118: "- name: ltx2\n  import_path: deployments.graph:family\n  autoscaling_policy:\n    policy_function: deployments.autoscaling:WorkPolicy\n\
    \    policy_kwargs: {horizon_seconds: 20, smoothing_seconds: 30, stale_seconds: 15}\n  deployments:\n    - name: denoiser\n      autoscaling_config:\
    \ {min_replicas: 0, max_replicas: 8, upscale_delay_s: 0, downscale_delay_s: 60, downscale_to_zero_delay_s: 120}\n"
  scaling.md:171: "- name: wan2.1-14b\n  import_path: deployments.graph:family\n  autoscaling_policy: &policy\n    policy_function: deployments.autoscaling:WorkPolicy\n\
    \    policy_kwargs:\n      cards:\n        - count: 12\n          start_seconds: 60\n          deployments: {wan2.1-14b.denoiser: 1, wan2.2-t2v.denoiser:\
    \ 1}   # the cards of one replica\n  deployments:\n    - name: denoiser\n      autoscaling_config: &scaling {min_replicas: 0, initial_replicas:\
    \ 6, max_replicas: 12, upscale_delay_s: 0, downscale_delay_s: 0}\n- name: wan2.2-t2v\n  import_path: deployments.graph:family\n  autoscaling_policy:\
    \ *policy\n  deployments:\n    - name: denoiser\n      autoscaling_config: *scaling\n"
  acceleration.md:19: 'args: {name: wan2.2-5b, acceleration: regular}

    '
  fitting.md:69: 'args: {name: wan, weights: wan2.2-t2v, precision: float8, split: true}

    '
  ltx2.md:117: "- name: denoiser\n  num_replicas: 1\n  max_ongoing_requests: 1\n  ray_actor_options: {num_cpus: 1, num_gpus: 1}  # in the first\
    \ bundle\n  placement_group_bundles: [{CPU: 1, GPU: 1}, {CPU: 1, GPU: 1}]\n  placement_group_strategy: STRICT_PACK\n"
  other-engines.md:6: "applications:\n  - name: h3\n    route_prefix: null\n    import_path: deployments.graph:family\n    args: &h3\n      name:\
    \ h3\n      engine: vllm-omni\n      url: http://vllm-omni:8000/v1\n      defaults: {size: 1344x768, num_frames: 124, fps: 24}   # otherwise\
    \ 832x480, 81, 16\n      size_multiple: 32\n      dialect:                                               # what this model needs; Wan needs\
    \ none\n        add: {aspect_ratio: $aspect_ratio}\n        omit: [negative_prompt, guidance_scale]\n  - name: api\n    route_prefix: /\n\
    \    import_path: deployments.graph:api\n    args: {families: [*h3]}\n"
  other-engines.md:95: "applications:\n  - name: h3\n    route_prefix: null\n    import_path: deployments.graph:family\n    args: &h3\n      name:\
    \ h3\n      engine: sglang\n      url: http://sglang:30000/v1\n      defaults: {size: 1344x768, num_frames: 124, fps: 24}\n      size_multiple:\
    \ 32\n      dialect:\n        body: json\n        omit: [size, num_frames, fps, input_reference, negative_prompt, guidance_scale]\n      \
    \  add:\n          task: t2va\n          target: {short_edge: $short_edge, aspect_ratio: $aspect_ratio, duration_seconds: $seconds}\n    \
    \    add_with_picture:\n          task: fl2va\n          target: {short_edge: $short_edge, aspect_ratio: auto, duration_seconds: $seconds}\n\
    \          conditions: [{type: image, role: keyframe, frame_index: 0, uri: $input_reference}]\n  - name: api\n    route_prefix: /\n    import_path:\
    \ deployments.graph:api\n    args: {families: [*h3]}\n"
  moving.md:56: "- name: api\n  args:\n    families: [{name: wan2.2-t2v}]\n    aliases: {sora-2: wan2.2-t2v}\n    cancelled_as: failed\n"
  moderation.md:6: "applications:\n  - name: api\n    import_path: deployments.graph:api\n    args:\n      families: [{name: miniature}]\n   \
    \   moderation:\n        text: {url: \"https://api.openai.com/v1\", model: omni-moderation-latest, key_variable: OPENAI_API_KEY}\n       \
    \ pictures: {model: ORG/NAME, refuse: {nsfw: 0.5}}\n        frames_per_second: 1\n"
  operations.md:114: "applications:\n  - name: miniature\n    route_prefix: null\n    import_path: deployments.graph:family\n    args: &miniature\
    \ {name: miniature}                  # with weights and options\n    deployments:                                        # any option of a\
    \ Serve deployment\n      - name: denoiser\n        num_replicas: 2\n        user_config: {threads: 4}\n        ray_actor_options: {num_cpus:\
    \ 1, num_gpus: 1}\n  - name: api\n    route_prefix: /\n    import_path: deployments.graph:api\n    args:\n      families: [*miniature]   \
    \                         # the same args again\n      keys: true\n      database: postgresql://aiprod@db/aiprod\n      artifacts: s3://bucket/prefix\n"
  proxies.md:79: "applications:\n  - name: api\n    import_path: deployments.graph:api\n    args:\n      families: [{name: miniature}]\n     \
    \ keys: true\n      public_url: https://example.com/video\n"
  telemetry.md:19: "scrape_configs:\n  - job_name: aiprod\n    authorization: {credentials_file: /etc/prometheus/aiprod.key}\n    static_configs:\
    \ [{targets: [\"127.0.0.1:8000\"]}]\n  - job_name: ray       # nodes, GPUs, object store; needs aiprod serve --dashboard\n    file_sd_configs:\
    \ [{files: [/tmp/ray/prom_metrics_service_discovery.json]}]\n"
  telemetry.md:107: 'logging_config: {encoding: JSON, additional_log_standard_attrs: [name]}

    '
  upgrades.md:7: "- name: denoiser\n  user_config: {threads: 2, weights: /models/denoiser-7}\n"
  usage.md:22: "- name: api\n  args: {families: [{name: ltx2}], analytics: {gpu_hour_price: 2.5, kept_days: 400}}\n"
  watermarks.md:6: "applications:\n  - name: miniature\n    route_prefix: null\n    import_path: deployments.graph:family\n    args: &miniature\
    \ {name: miniature, watermark: invisible}\n  - name: api\n    route_prefix: /\n    import_path: deployments.graph:api\n    args:\n      families:\
    \ [*miniature]\n      provenance: {certificate: /etc/aiprod/chain.pem, key: /etc/aiprod/key.pem}\n"
  performance.md:5: "- name: denoiser\n  max_ongoing_requests: 8\n  user_config: {batch: 8}\n"
  performance.md:48: "- name: vae_decoder\n  ray_actor_options: {num_cpus: 1, num_gpus: 1}  # in the first bundle\n  placement_group_bundles:\
    \ [{CPU: 1, GPU: 1}, {CPU: 1, GPU: 1}]\n  placement_group_strategy: STRICT_PACK\n"
  performance.md:89: "- name: stages\n  ray_actor_options: {num_cpus: 1, num_gpus: 1}\n  placement_group_bundles: [{CPU: 1, GPU: 1}, {CPU: 1,\
    \ GPU: 1}, {CPU: 1, GPU: 1}, {CPU: 1, GPU: 1}]\n  placement_group_strategy: STRICT_PACK\n"
  performance.md:108: "- name: denoiser\n  ray_actor_options: {num_cpus: 1, num_gpus: 1}\n  placement_group_bundles: [{CPU: 1, GPU: 1}, {CPU:\
    \ 1, GPU: 1}, {CPU: 1, GPU: 1}, {CPU: 1, GPU: 1}]\n  placement_group_strategy: STRICT_PACK\n  max_ongoing_requests: 16\n  user_config: {min_ranks:\
    \ 1}\n"
  performance.md:185: "- name: denoiser\n  user_config: {threads: auto, batch: 8}\n"
  performance.md:208: "- name: text_encoder\n  user_config:\n    prompts: [a big red ball bounces on a navy background, a big white ball grows\
    \ slowly on a teal background]\n"
  controls.md:62: 'args: {name: ltx2, weights: /models/LTX-2.3, depth_estimator: /models/depth-anything-small}

    '
  judging.md:49: "args: {name: ltx2, weights: /models/LTX-2.3, reward: /models/VideoReward}\ndeployments:\n  - {name: reward, ray_actor_options:\
    \ {num_gpus: 1}}\n"
  webhooks.md:28: "applications:\n  - name: api\n    import_path: deployments.graph:api\n    args:\n      families: [{name: miniature}]\n    \
    \  outgoing:\n        enabled: true\n        allow_networks: [10.20.0.0/24]   # only for receivers with private addresses\n"
import paths:
- aiprod_client.grpc_client
- aiprod_components.families.make_family
- aiprod_components.watermarks
- deployments.api.front.grpc.add_video_service
- deployments.api.front.http.middlewares
- deployments.api.leaving.stop_grpc_when_unlisted
- deployments.api.proto.aiprod.v1.video_pb2
- deployments.api.proto.aiprod.v1.video_pb2_grpc
- deployments.autoscaling:WorkPolicy
- deployments.graph:api
- deployments.graph:family
- deployments.graph:shared
- deployments.head.owner_router:OwnerRouter
- deployments.head.stage_router:StageRouter
