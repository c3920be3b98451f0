# Three coordinators with TLS. They need the Secret `quorate-tls`; docs/operations/deployment.md has the steps.
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorate
data:
  # For the coordinators and the recovery pod. It is passed as a variable, because the image sets one that overrides the file.
  data-dir: /var/lib/quorate/data
  # One file for all members. The seeds contain the namespace, so they are set in the StatefulSet.
  node.toml: |
    [listen]
    # All addresses of the pod, IPv4 and IPv6.
    client = "[::]:7101"
    peer = "[::]:7201"
    metrics = "[::]:7301"

    [cluster]
    name = "quorate"

    [security]
    mode = "tls"
    ca = "/etc/quorate/tls/ca.crt"
    certificate = "/etc/quorate/tls/tls.crt"
    key = "/etc/quorate/tls/tls.key"
    members = ["coordinator"]
    admin = "admin"
---
# Gives each pod a stable name: quorate-N.quorate.NAMESPACE.svc.
apiVersion: v1
kind: Service
metadata:
  name: quorate
spec:
  ipFamilyPolicy: PreferDualStack
  clusterIP: None
  # A coordinator becomes ready only after it has found the others.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - { name: client, port: 7101 }
    - { name: peer, port: 7201 }
    - { name: https, port: 7301 }
---
# One address for clients and the web UI. It leads to ready coordinators only.
apiVersion: v1
kind: Service
metadata:
  name: quorate-client
spec:
  ipFamilyPolicy: PreferDualStack
  selector:
    app.kubernetes.io/name: quorate
  ports:
    - { name: client, port: 7101 }
    - { name: https, port: 7301 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  serviceName: quorate
  replicas: 3
  # The first pod cannot become ready alone.
  podManagementPolicy: Parallel
  # Kubernetes' own rolling update ignores the PodDisruptionBudget and, under Parallel, unready pods with lower numbers: it
  # would stop a second coordinator while one is down. After a change, run config/kubernetes/roll-out.
  updateStrategy: { type: OnDelete }
  # A new version must stay up this long before roll-out stops the next member.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 7101
        runAsGroup: 7101
        fsGroup: 7101
        # Otherwise every start would open the data to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          # One node must never hold a quorum. For a trial on fewer than three nodes, see trial-patch.yaml.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: quorate
      containers:
        - name: coordinator
          # Build config/container/Containerfile and push it to your registry.
          image: localhost/quorate:0.7.0
          args: [serve, --config, /etc/quorate/config/node.toml]
          env:
            - name: QUORATE_DATA_DIR
              valueFrom: { configMapKeyRef: { name: quorate, key: data-dir } }
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: DOMAIN
              value: quorate.$(POD_NAMESPACE).svc
            # The voters. Further replicas join as learners.
            - name: QUORATE_CLUSTER_SEEDS
              value: quorate-0.$(DOMAIN):7201,quorate-1.$(DOMAIN):7201,quorate-2.$(DOMAIN):7201
            - name: QUORATE_ADVERTISE_PEER
              value: $(POD_NAME).$(DOMAIN):7201
          ports:
            - { name: client, containerPort: 7101 }
            - { name: peer, containerPort: 7201 }
            - { name: https, containerPort: 7301 }
          # /live does not need a quorum, so an outage restarts nobody. It responds once the data is loaded.
          startupProbe:
            httpGet: { scheme: HTTPS, port: https, path: /live }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { scheme: HTTPS, port: https, path: /live }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { scheme: HTTPS, port: https, path: /ready }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          # The memory limit sets the default store quota. A CPU limit would delay heartbeats.
          resources:
            requests: { cpu: 500m, memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          # Without subPath, which would hide renewed certificates.
          volumeMounts:
            - { name: config, mountPath: /etc/quorate/config, readOnly: true }
            - { name: tls, mountPath: /etc/quorate/tls, readOnly: true }
            - { name: data, mountPath: /var/lib/quorate }
      volumes:
        - name: config
          configMap: { name: quorate }
        - name: tls
          secret: { secretName: quorate-tls, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
