# The miniature on one machine with one GPU, which all stages share. One GPU is one pool, with one label:
#   export RAY_AUTH_MODE=token RAY_AUTH_TOKEN=$(openssl rand -hex 32)
#   ray start --head --num-cpus 8 --num-gpus 1 --labels aiprod-pool=small
#   serve deploy examples/clusters/one-gpu.yaml
# `num_gpus` is a replica's share of the GPU. Ray only counts shares, and limits neither work nor memory.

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
  - name: miniature
    route_prefix: null
    import_path: deployments.graph:family
    args: &miniature {name: miniature}
    deployments:
      - name: text_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: vae_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: audio_encoder  # small enough for the CPU
        num_replicas: 1
        graceful_shutdown_timeout_s: 300
        user_config: {threads: 2}
        ray_actor_options: {num_cpus: 0.2, label_selector: {aiprod-pool: small}}
      - name: denoiser
        num_replicas: 1
        max_ongoing_requests: 10  # as many as slots: up to eight take their steps together
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.3, label_selector: {aiprod-pool: small}}
      - name: reward  # small enough for the CPU
        num_replicas: 1
        user_config: {threads: 2}
        ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: upsampler
        num_replicas: 1
        graceful_shutdown_timeout_s: 300
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: refiner
        num_replicas: 1
        max_ongoing_requests: 10  # as many as slots: up to eight take their steps together
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.2, label_selector: {aiprod-pool: small}}
      - name: audio_decoder  # small enough for the CPU
        num_replicas: 1
        graceful_shutdown_timeout_s: 300
        user_config: {threads: 2}
        ray_actor_options: {num_cpus: 0.2, label_selector: {aiprod-pool: small}}
      - name: vae_decoder  # also encodes the file, which needs CPUs
        num_replicas: 1
        graceful_shutdown_timeout_s: 300
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 2, num_gpus: 0.15, label_selector: {aiprod-pool: small}}
      - name: optical_flow
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.05, label_selector: {aiprod-pool: small}}
      - name: family  # the root that Serve requires; it does no work, and needs no process
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}
        ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: small}}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args: {families: [*miniature]}
    deployments:
      - name: ingress
        num_replicas: 1
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: small}}
      - name: dispatcher
        num_replicas: 1
        user_config: {slots: 10, lease_seconds: 15}  # a batch of eight, while one job is encoded and one decoded
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: small}}
