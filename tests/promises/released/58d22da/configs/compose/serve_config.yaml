# The miniature on a machine with two CPUs or more, as compose.yaml starts it. `aiprod serve --config` takes any other in its place.

proxy_location: HeadOnly

http_options: {host: 0.0.0.0, port: 8000}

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
      - {name: text_encoder, user_config: {threads: 2}, ray_actor_options: {num_cpus: 0.1}}
      - {name: vae_encoder, user_config: {threads: 2}, ray_actor_options: {num_cpus: 0.1}}
      - {name: denoiser, user_config: {threads: 2}, ray_actor_options: {num_cpus: 0.5}}
      - {name: reward, user_config: {threads: 2}}
      - {name: upsampler, user_config: {threads: 2}, ray_actor_options: {num_cpus: 0.1}}
      - {name: refiner, user_config: {threads: 2}, ray_actor_options: {num_cpus: 0.5}}
      - {name: vae_decoder, max_ongoing_requests: 2, user_config: {threads: 2}, ray_actor_options: {num_cpus: 0.3}}
      - {name: optical_flow, user_config: {threads: 2}, ray_actor_options: {num_cpus: 0.1}}
      - name: family
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args:
      families: [*miniature]
      keys: true
      database: postgresql+psycopg://  # the PG variables of compose.yaml
      artifacts: s3://aiprod/artifacts
      links: false  # only containers reach the bucket, so files go through the API
    deployments:
      - {name: ingress, ray_actor_options: {num_cpus: 0.1}}
      - {name: dispatcher, user_config: {slots: 2}, ray_actor_options: {num_cpus: 0.1}}
