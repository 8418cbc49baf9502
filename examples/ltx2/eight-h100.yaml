# LTX-2 with guidance on one machine with eight H100 (80 GB): 30 steps of four passes, then 3 steps of the refiner, whose distilled LoRA is fused
# into its weights (/models/LTX-2.3/loras/distilled.safetensors).
#   aiprod serve --config examples/ltx2/eight-h100.yaml
# A guided draft takes eight times as long as its refinement, so six GPUs denoise and one refines. Encoders, decoders and the upsampler share the
# eighth: they have about 37 GB of weights (computed) and work for a fraction of a second a video. Their shares add up to one GPU, and Ray
# cannot place them elsewhere, because denoisers and refiner take whole GPUs.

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
        num_replicas: 6
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1}
      - name: upsampler
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1}
      - name: refiner
        num_replicas: 1
        max_ongoing_requests: 12  # as many as slots: up to eight take their steps together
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
        user_config: {slots: 12, lease_seconds: 15}  # more than denoisers, so that they never wait for jobs
        ray_actor_options: {num_cpus: 0.5}
