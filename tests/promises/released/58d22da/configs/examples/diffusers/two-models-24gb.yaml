# Wan 2.2 5B and FLUX.1 in one process on one GPU with 24 GB; without num_gpus, on the CPU.
#   aiprod serve --config examples/diffusers/two-models-24gb.yaml
# Each stage fits on the card alone. The weights of idle ones wait in main memory, which needs room for all: about 45 GB (computed).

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
  - name: card
    route_prefix: null
    import_path: deployments.graph:shared
    args:
      families:
        - &wan {name: wan, weights: /models/Wan2.2-5B}
        - &flux {name: flux, weights: /models/FLUX.1-schnell, precision: float8}
    deployments:
      - name: stages
        num_replicas: 1
        user_config: {threads: 4, jobs_per_round: 8}  # of one model, while the other waits
        ray_actor_options: {num_cpus: 1, num_gpus: 1}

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
        user_config: {slots: 8, lease_seconds: 15}  # of each model
        ray_actor_options: {num_cpus: 0.5}
