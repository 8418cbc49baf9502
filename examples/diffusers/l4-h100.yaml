# Wan 2.2 A14B and FLUX.1 on one machine with an L4 (24 GB) and an H100: a node of Ray for each GPU, so that every stage gets the right one.
#   export RAY_AUTH_MODE=token RAY_AUTH_TOKEN=$(openssl rand -hex 32)
#   CUDA_VISIBLE_DEVICES=0 ray start --head --num-cpus 8 --num-gpus 1 --labels aiprod-pool=small                          # the L4
#   CUDA_VISIBLE_DEVICES=1 ray start --address 127.0.0.1:6379 --num-cpus 8 --num-gpus 1 --labels aiprod-pool=large        # the H100
#   serve deploy examples/diffusers/l4-h100.yaml
# Wan makes videos from images: given ones, or with `first_frame_model: flux` those of FLUX.1. In float8 the weights take about 15 GB of the L4 and
# 44 GB of the H100 (computed).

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
  - name: wan
    route_prefix: null
    import_path: deployments.graph:family
    args: &wan {name: wan, weights: /models/Wan2.2-I2V-A14B, precision: float8}
    deployments:
      - name: text_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.3, label_selector: {aiprod-pool: small}}
      - name: vae_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: denoiser
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.7, label_selector: {aiprod-pool: large}}
      - name: vae_decoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.2, label_selector: {aiprod-pool: small}}
      - name: optical_flow  # on the CPU, from its first request on
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.1}
      - name: family
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}

  - name: flux
    route_prefix: null
    import_path: deployments.graph:family
    args: &flux {name: flux, weights: /models/FLUX.1-schnell, precision: float8}
    deployments:
      - name: text_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.3, label_selector: {aiprod-pool: small}}
      - name: denoiser
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.3, label_selector: {aiprod-pool: large}}
      - name: vae_decoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: family
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args: {families: [*wan, *flux]}
    deployments:
      - name: ingress
        num_replicas: 1
        ray_actor_options: {num_cpus: 0.5}
      - name: dispatcher
        num_replicas: 1
        user_config: {slots: 6, lease_seconds: 15}  # others are prepared and encoded while one computes
        ray_actor_options: {num_cpus: 0.5}
