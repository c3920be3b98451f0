# Two workers with TLS. They need the Secret `quorate-worker-tls` and the account `worker`; docs/operations/deployment.md has the
# steps. Workers keep their state in the cluster: they are a StatefulSet for the DNS names that their certificate covers.
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate-worker
data:
  # The components of sample-network.toml. Replace them with yours, and add their programs to the image.
  components.toml: |
    [upper]
    command = ["tr", "a-z", "A-Z"]
    batch = { keys = "line" }

    [log]
    command = ["sh", "-c", "cat >&2"]
    batch = { keys = "drop" }
---
# Gives each pod a stable name: quorate-worker-N.quorate-worker.NAMESPACE.svc.
apiVersion: v1
kind: Service
metadata:
  name: quorate-worker
spec:
  ipFamilyPolicy: PreferDualStack
  clusterIP: None
  # Messages flow as soon as a worker registers, and while it stops.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate-worker
  ports:
    - { name: messages, port: 7400 }
    - { name: metrics, port: 7401 }
---
# The metrics port has no authentication, so only the namespace of your Prometheus may reach it. The kubelet's probes are
# always allowed. Add the port of any HTTP source here.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: quorate-worker
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: quorate-worker
  policyTypes: [Ingress]
  ingress:
    # Senders authenticate with TLS.
    - ports: [{ port: messages }]
    - ports: [{ port: metrics }]
      from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate-worker
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-worker
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate-worker
spec:
  serviceName: quorate-worker
  replicas: 2
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate-worker
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate-worker
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The pause container becomes PID 1 and reaps the children that programs leave behind.
      shareProcessNamespace: true
      # Time to finish the messages in flight.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 7101
        runAsGroup: 7101
        fsGroup: 7101
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: worker
          image: localhost/quorate:0.7.0
          args:
            - worker
            - run
            - --name=$(POD_NAME)
            - --components=/etc/quorate/config/components.toml
            - --listen=[::]:7400
            - --address=$(POD_NAME).quorate-worker.$(POD_NAMESPACE).svc:7400
            - --metrics=[::]:7401
            # The NetworkPolicy above protects that port.
            - --plain=metrics
            - --capacity=cpu=1,memory=1GiB
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: DOMAIN
              value: quorate.$(POD_NAMESPACE).svc
            # Each coordinator by name, so that failover does not wait for a readiness probe.
            - name: QUORATE_ENDPOINTS
              value: quorate-0.$(DOMAIN):7101,quorate-1.$(DOMAIN):7101,quorate-2.$(DOMAIN):7101
            - { name: QUORATE_CA, value: /etc/quorate/tls/ca.crt }
            - { name: QUORATE_CERT, value: /etc/quorate/tls/tls.crt }
            - { name: QUORATE_KEY, value: /etc/quorate/tls/tls.key }
          ports:
            - { name: messages, containerPort: 7400 }
            - { name: metrics, containerPort: 7401 }
          # These show that the process responds. `quorate worker list` shows whether it is registered.
          livenessProbe:
            httpGet: { port: metrics, path: /metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { port: metrics, path: /metrics }
            periodSeconds: 5
            timeoutSeconds: 5
          # Keep --capacity in step.
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: config, mountPath: /etc/quorate/config, readOnly: true }
            - { name: tls, mountPath: /etc/quorate/tls, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: config
          configMap: { name: quorate-worker }
        - name: tls
          secret: { secretName: quorate-worker-tls, defaultMode: 0440 }
        - name: tmp
          emptyDir: {}
