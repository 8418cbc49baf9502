# Models on other servers, behind AIPROD's queue: docs/models/other-engines.md. Keep those that you have, and name their addresses.
#   H3_KEY=… aiprod serve --config examples/other-engines.yaml

proxy_location: HeadOnly

http_options:
  host: 127.0.0.1
  port: 8000

grpc_options:
  port: 9000
  grpc_servicer_functions:
    - deployments.api.front.grpc.add_video_service
    - grpc_health.v1.health_pb2_grpc.add_HealthServicer_to_server

applications:
  # H3's licence excludes the EU, the UK, South Korea and the USA; the page above has its other limits.
  - name: h3
    route_prefix: null
    import_path: deployments.graph:family
    args: &h3
      name: h3
      engine: vllm-omni
      url: [http://vllm-omni-1:8000/v1, http://vllm-omni-2:8000/v1]
      model: MiniMaxAI/MiniMax-H3
      key_variable: H3_KEY
      defaults: {size: 1344x768, num_frames: 124, fps: 24}
      size_multiple: 32
      prompt_bytes: 16000
      dialect:
        add: {aspect_ratio: $aspect_ratio}
        omit: [negative_prompt, guidance_scale]
    deployments: &waiting
      - name: engine
        num_replicas: 1  # enough for 64 videos at a time; fastvideo takes no more
        ray_actor_options: {num_cpus: 0.1}
      - name: family
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}

  - name: wan
    route_prefix: null
    import_path: deployments.graph:family
    args: &wan {name: wan, engine: sglang, url: http://sglang:30000/v1, defaults: {size: 1280x720, num_frames: 81, fps: 16}}
    deployments: *waiting

  - name: fastwan
    route_prefix: null
    import_path: deployments.graph:family
    args: &fastwan {name: fastwan, engine: fastvideo, url: http://fastvideo:8000/v1, defaults: {size: 832x480, num_frames: 81, fps: 16}}
    deployments: *waiting

  - name: cosmos
    route_prefix: null
    import_path: deployments.graph:family
    args: &cosmos {name: cosmos, engine: tensorrt-llm, url: http://trtllm:8000/v1, defaults: {size: 1280x720, num_frames: 93, fps: 16}}
    deployments: *waiting

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args: {families: [*h3, *wan, *fastwan, *cosmos]}
    deployments:
      - name: ingress
        num_replicas: 1
        ray_actor_options: {num_cpus: 0.1}
      - name: dispatcher
        num_replicas: 1
        user_config: {slots: 8, lease_seconds: 15}
        ray_actor_options: {num_cpus: 0.1}
