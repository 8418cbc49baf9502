# AIPROD on one machine, with PostgreSQL, an S3 store, Prometheus and Grafana: docs/installing.md#docker-compose
#   sh compose/make-env.sh && docker compose up --build --detach
# Every port is open to this machine alone. The server's options are in compose/serve_config.yaml.
name: aiprod

x-aiprod: &aiprod
  image: aiprod:0.5.0-cpu
  environment:
    PGHOST: postgresql
    PGUSER: aiprod
    PGDATABASE: aiprod
    PGPASSWORD: ${PGPASSWORD:?run sh compose/make-env.sh first}
    AIPROD_ADMIN_DATABASE: postgresql+psycopg://  # for `aiprod keys` without --config
    AWS_REGION: us-east-1
    AWS_ENDPOINT_URL: http://s3:9000
    AWS_ALLOW_HTTP: "true"
    AWS_ACCESS_KEY_ID: ${AWS_ACCESS_KEY_ID:?run sh compose/make-env.sh first}
    AWS_SECRET_ACCESS_KEY: ${AWS_SECRET_ACCESS_KEY:?run sh compose/make-env.sh first}
    AIPROD_PEPPER: ${AIPROD_PEPPER:?run sh compose/make-env.sh first}
  volumes:
    - ./compose/serve_config.yaml:/etc/aiprod/serve_config.yaml:ro
    - server:/var/lib/aiprod
  cap_drop: [ALL]
  security_opt: [no-new-privileges:true]

services:
  server:  # its health check is in the image
    <<: *aiprod
    build:
      context: .
      target: cpu
      args:
        TORCH_INDEX: ${TORCH_INDEX:-}  # where PyTorch serves its builds for CPUs, which are gigabytes smaller
    command: [aiprod, serve, --verbose, --host, 0.0.0.0, --config, /etc/aiprod/serve_config.yaml]
    init: true
    shm_size: 2gb  # Ray's object store
    stop_grace_period: 80s
    restart: unless-stopped
    ports: ["127.0.0.1:8000:8000", "127.0.0.1:9000:9000"]
    depends_on:
      postgresql: {condition: service_healthy}
      s3: {condition: service_healthy}

  metrics-key:  # creates the API key with which Prometheus reads /metrics, once
    <<: *aiprod
    command:
      - sh
      - -c
      - |
        cd /var/lib/aiprod
        test -s metrics.key && exit
        aiprod keys create monitoring --scope metrics --config /etc/aiprod/serve_config.yaml > new.key && mv new.key metrics.key
    healthcheck: {disable: true}
    depends_on:
      server: {condition: service_healthy}

  postgresql:  # jobs, keys and tenants
    image: postgres:17.5-bookworm
    command: [postgres, -c, log_error_verbosity=terse]  # an error's details quote rows, which have prompts
    environment:
      POSTGRES_USER: aiprod
      POSTGRES_DB: aiprod
      POSTGRES_PASSWORD: ${PGPASSWORD:?run sh compose/make-env.sh first}
    volumes: ["postgresql:/var/lib/postgresql/data"]
    restart: unless-stopped
    healthcheck:
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, aiprod, --dbname, aiprod]
      interval: 5s
      retries: 12

  s3:  # the bucket `aiprod`, which is a folder: uploads, result cache, finished videos
    image: versity/versitygw:v1.11.0
    entrypoint: [sh, -c, "mkdir -p /data/buckets/aiprod /data/about && exec versitygw posix /data/buckets"]
    environment:
      ROOT_ACCESS_KEY: ${AWS_ACCESS_KEY_ID:?run sh compose/make-env.sh first}
      ROOT_SECRET_KEY: ${AWS_SECRET_ACCESS_KEY:?run sh compose/make-env.sh first}
      VGW_PORT: ":9000"
      VGW_HEALTH: /healthz
      VGW_META_SIDECAR: /data/about
    volumes: ["s3:/data"]
    restart: unless-stopped
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:9000/healthz"]
      interval: 5s
      retries: 12

  prometheus:
    image: prom/prometheus:v3.5.0
    volumes:
      - ./compose/prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ./k8s/alerts/rules.yaml:/etc/prometheus/rules.yaml:ro
      - {type: volume, source: server, target: /var/lib/aiprod, read_only: true, volume: {nocopy: true}}
      - prometheus:/prometheus
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:9090/-/healthy"]
      interval: 10s
    depends_on:
      metrics-key: {condition: service_completed_successfully}

  grafana:  # user admin, password GRAFANA_PASSWORD of .env
    image: grafana/grafana:13.2.3
    environment:
      GF_SECURITY_ADMIN_PASSWORD: ${GRAFANA_PASSWORD:?run sh compose/make-env.sh first}
      GF_ANALYTICS_REPORTING_ENABLED: "false"
    volumes:
      - ./compose/grafana/datasources.yaml:/etc/grafana/provisioning/datasources/aiprod.yaml:ro
      - ./compose/grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/aiprod.yaml:ro
      - ./k8s/dashboards:/etc/aiprod/dashboards:ro
      - grafana:/var/lib/grafana
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:3000/api/health"]
      interval: 10s
    depends_on:
      prometheus: {condition: service_started}

volumes: {server: {}, postgresql: {}, s3: {}, prometheus: {}, grafana: {}}
