# The miniature on hosts of three pools, without GPUs (docs/clusters/hosts.md): two hosts `api`, one `cpu`, and `denoise` with one to spare.

proxy_location: EveryNode

http_options:
  host: 0.0.0.0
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
        ray_actor_options: &light {num_cpus: 0.1, label_selector: {aiprod-pool: cpu}}
      - name: vae_encoder
        ray_actor_options: *light
      - name: denoiser
        ray_actor_options: &heavy {num_cpus: 0.5, label_selector: {aiprod-pool: denoise}}
      - name: upsampler
        ray_actor_options: *light
      - name: refiner
        ray_actor_options: *heavy
      - name: audio_decoder
        ray_actor_options: *light
      - name: vae_decoder
        ray_actor_options: *light
      # Few requests need the others: each starts with its first call.
      - name: audio_encoder
        autoscaling_config: &rare {min_replicas: 0, initial_replicas: 0, max_replicas: 1}
        ray_actor_options: *light
      - name: reward
        autoscaling_config: *rare
        ray_actor_options: *light
      - name: optical_flow
        autoscaling_config: *rare
        ray_actor_options: *light
      - name: family
        autoscaling_config: *rare
        ray_actor_options: *light

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args:
      families: [*miniature]
      keys: true
      database: postgresql+psycopg://  # PGHOST, PGUSER, PGDATABASE and PGPASSWORD say the rest
      artifacts: s3://aiprod/artifacts
      links: false  # files go through the API, so clients need not reach the bucket
    deployments:
      - name: ingress
        num_replicas: 2
        max_replicas_per_node: 1
        ray_actor_options: &api {num_cpus: 0.1, label_selector: {aiprod-pool: api}}
      - name: dispatcher
        num_replicas: 2
        max_replicas_per_node: 1
        ray_actor_options: *api
