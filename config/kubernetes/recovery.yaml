# A pod with the volume and configuration of quorate-0, for `quorate recover` and `quorate snapshot restore` while the
# coordinators are stopped. docs/operations/deployment.md has the steps.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  # The StatefulSet uses an existing claim of this name. Keep the spec equal to its volumeClaimTemplates.
  name: data-quorate-0
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 10Gi }
---
apiVersion: v1
kind: Pod
metadata:
  name: quorate-recovery
  labels:
    app.kubernetes.io/name: quorate-recovery
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 7101
    runAsGroup: 7101
    fsGroup: 7101
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: recovery
      image: localhost/quorate:0.7.0
      command: [sleep]
      args: [infinity]
      env:
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - name: DOMAIN
          value: quorate.$(POD_NAMESPACE).svc
        - name: QUORATE_CLUSTER_SEEDS
          value: quorate-0.$(DOMAIN):7201,quorate-1.$(DOMAIN):7201,quorate-2.$(DOMAIN):7201
        - name: QUORATE_DATA_DIR
          valueFrom: { configMapKeyRef: { name: quorate, key: data-dir } }
      # Both commands hold the whole state in memory.
      resources:
        requests: { cpu: 500m, memory: 2Gi }
        limits: { memory: 2Gi }
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: config, mountPath: /etc/quorate/config, readOnly: true }
        - { name: tls, mountPath: /etc/quorate/tls, readOnly: true }
        - { name: data, mountPath: /var/lib/quorate }
  volumes:
    - name: config
      configMap: { name: quorate }
    - name: tls
      secret: { secretName: quorate-tls, defaultMode: 0440 }
    - name: data
      persistentVolumeClaim: { claimName: data-quorate-0 }
