# LTX-2 with guidance on one machine with eight H100 (80 GB), for videos that are finished sooner, not for more of them: two GPUs share the tokens
# of each draft. So there are three denoisers with two GPUs instead of the six of eight-h100.yaml, which explains the rest.
#   aiprod serve --config examples/ltx2/eight-h100-pairs.yaml
# Each bundle is a process with its GPU. The replica runs in the first one, so its ray_actor_options must match it.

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
  - name: ltx2
    route_prefix: null
    import_path: deployments.graph:family
    args: &ltx2 {name: ltx2, weights: /models/LTX-2.3, variant: dev, precision: bfloat16}
    deployments:
      - name: text_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.35}
      - name: vae_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1}
      - name: audio_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05}
      - name: denoiser
        num_replicas: 3
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1}
        placement_group_bundles: [{CPU: 1, GPU: 1}, {CPU: 1, GPU: 1}]
        placement_group_strategy: STRICT_PACK
      - name: upsampler
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1}
      - name: refiner
        num_replicas: 1
        max_ongoing_requests: 8  # as many as slots: up to eight take their steps together
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1}
      - name: audio_decoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1}
      - name: vae_decoder  # also encodes the file, which needs CPUs
        num_replicas: 1
        user_config: {threads: 8}
        ray_actor_options: {num_cpus: 2, num_gpus: 0.25}
      - name: optical_flow
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05}
      - name: family  # the root that Serve requires; it does no work, and needs no process
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args: {families: [*ltx2]}
    deployments:
      - name: ingress
        num_replicas: 1
        ray_actor_options: {num_cpus: 0.5}
      - name: dispatcher
        num_replicas: 1
        user_config: {slots: 8, lease_seconds: 15}  # more than denoisers, so that they never wait for jobs
        ray_actor_options: {num_cpus: 0.5}
