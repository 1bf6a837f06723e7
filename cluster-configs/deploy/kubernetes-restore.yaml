# Restores a surviving node's data into a new volume; see ../../docs/operating/kubernetes.md.
# Here huntlog-3 has survived, and huntlog-1 has the lowest node id.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: data-huntlog-1, namespace: huntlog, labels: { app: huntlog } }
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: { storage: 20Gi }
---
apiVersion: v1
kind: Pod
metadata: { name: restore, namespace: huntlog }
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    fsGroup: 7650
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: restore
      # Use the image and the cluster's settings of kubernetes.yaml.
      image: localhost/huntlog
      imagePullPolicy: IfNotPresent
      args: [restore, --from, /source/data, --config, /etc/huntlog/huntlog-1.toml]
      env:
        - { name: HUNTLOG_CLUSTER__NAME, value: huntlog }
        - { name: HUNTLOG_NODE__DATA_DIR, value: /var/lib/huntlog/data }
        - { name: HUNTLOG_LISTEN__CLIENT, value: "0.0.0.0:7650" }
        - { name: HUNTLOG_LISTEN__PEER, value: "0.0.0.0:7651" }
        - { name: HUNTLOG_TLS__CA, value: /certs/ca.pem }
        - { name: HUNTLOG_SECURITY__ACCESS_FILE, value: /certs/access.toml }
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: source, mountPath: /source, readOnly: true }
        - { name: data, mountPath: /var/lib/huntlog }
        - { name: config, mountPath: /etc/huntlog, readOnly: true }
        - { name: tmp, mountPath: /tmp }
  volumes:
    - { name: source, persistentVolumeClaim: { claimName: data-huntlog-3 } }
    - { name: data, persistentVolumeClaim: { claimName: data-huntlog-1 } }
    - { name: config, configMap: { name: huntlog } }
    - { name: tmp, emptyDir: {} }
