# The addresses of these stores.
apiVersion: v1
kind: ConfigMap
metadata:
  name: aiprod
data:
  PGHOST: postgresql
  PGUSER: aiprod
  PGDATABASE: aiprod
  AWS_REGION: us-east-1
  AWS_ENDPOINT_URL: http://s3:9000
  AWS_ALLOW_HTTP: "true"
