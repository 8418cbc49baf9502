# Clips, runs, fetched weights and the cache of latents, which all workers read and write.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: aiprod-training
  labels:
    app.kubernetes.io/part-of: aiprod
spec:
  accessModes: [ReadWriteMany]
  resources:
    requests:
      storage: 500Gi
