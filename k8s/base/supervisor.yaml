# One small pod that does what KubeRay leaves undone: it hands cards to a new cluster, deletes replaced ones, ends an upgrade that was
# taken back, takes up changed variables, and replaces a head whose autoscaler has ended, or a cluster that has lost Ray's state.
# No call passes through it.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: aiprod-supervisor
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: aiprod-supervisor
rules:
  - {apiGroups: [ray.io], resources: [rayservices], verbs: [get, watch, patch]}
  - {apiGroups: [ray.io], resources: [rayservices/status], verbs: [patch]}
  - {apiGroups: [ray.io], resources: [rayclusters], verbs: [get, list, watch, patch, delete]}
  - {apiGroups: [""], resources: [pods], verbs: [list, watch, patch, delete]}
  - {apiGroups: [""], resources: [pods/exec], verbs: [get, create]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, watch, create, patch]}
  - {apiGroups: [batch], resources: [jobs], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: aiprod-supervisor
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: aiprod-supervisor}
subjects:
  - {kind: ServiceAccount, name: aiprod-supervisor}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: supervisor-to-kubernetes
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/part-of: aiprod
      app.kubernetes.io/component: supervisor
  policyTypes: [Egress]
  egress:
    - ports:
        - {protocol: TCP, port: 443}
        - {protocol: TCP, port: 6443}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: aiprod-supervisor
  labels:
    app.kubernetes.io/part-of: aiprod
spec:
  replicas: 1
  # The old pod stays until the new one is ready, so an image that cannot start leaves a supervisor for the way back.
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {app.kubernetes.io/component: supervisor}
  template:
    metadata:
      labels:
        app.kubernetes.io/part-of: aiprod
        app.kubernetes.io/component: supervisor
    spec:
      serviceAccountName: aiprod-supervisor
      automountServiceAccountToken: true
      enableServiceLinks: false
      terminationGracePeriodSeconds: 1
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: supervisor
          image: aiprod
          imagePullPolicy: IfNotPresent
          command: [aiprod, k8s, supervise, --namespace, $(NAMESPACE), --ready-file, /tmp/ready]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: NVIDIA_VISIBLE_DEVICES, value: void}
          resources:
            requests: {cpu: 100m, memory: 512Mi}
            limits: {cpu: "1", memory: 512Mi}
          readinessProbe:
            exec: {command: [test, -e, /tmp/ready]}
            periodSeconds: 5
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
