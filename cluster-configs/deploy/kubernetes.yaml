# Three nodes with TLS, for Kubernetes 1.31 or later. ../../docs/operating/kubernetes.md shows how to
# create the namespace and the secret. A pod's DNS name is POD.SERVICE.NAMESPACE.svc.
apiVersion: v1
kind: Service
metadata: { name: huntlog, namespace: huntlog }
spec:
  clusterIP: None
  # The nodes have to find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: { app: huntlog }
  ports:
    - { name: client, port: 7650 }
    - { name: peer, port: 7651 }
    - { name: admin, port: 7652 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: huntlog, namespace: huntlog }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: huntlog }
---
# Each pod has its own file. A pod that loses its volume can then get a new node id, while the
# other pods keep running.
apiVersion: v1
kind: ConfigMap
metadata: { name: huntlog, namespace: huntlog }
data:
  huntlog-1.toml: |
    node.id = 1
    tls = { cert = "/certs/node1.pem", key = "/certs/node1.key" }
    cluster.initial_members = [
        { id = 1, peer_address = "huntlog-1.huntlog.huntlog.svc:7651", client_address = "huntlog-1.huntlog.huntlog.svc:7650" },
        { id = 2, peer_address = "huntlog-2.huntlog.huntlog.svc:7651", client_address = "huntlog-2.huntlog.huntlog.svc:7650" },
        { id = 3, peer_address = "huntlog-3.huntlog.huntlog.svc:7651", client_address = "huntlog-3.huntlog.huntlog.svc:7650" },
    ]
  huntlog-2.toml: |
    node.id = 2
    tls = { cert = "/certs/node2.pem", key = "/certs/node2.key" }
    cluster.initial_members = [
        { id = 1, peer_address = "huntlog-1.huntlog.huntlog.svc:7651", client_address = "huntlog-1.huntlog.huntlog.svc:7650" },
        { id = 2, peer_address = "huntlog-2.huntlog.huntlog.svc:7651", client_address = "huntlog-2.huntlog.huntlog.svc:7650" },
        { id = 3, peer_address = "huntlog-3.huntlog.huntlog.svc:7651", client_address = "huntlog-3.huntlog.huntlog.svc:7650" },
    ]
  huntlog-3.toml: |
    node.id = 3
    tls = { cert = "/certs/node3.pem", key = "/certs/node3.key" }
    cluster.initial_members = [
        { id = 1, peer_address = "huntlog-1.huntlog.huntlog.svc:7651", client_address = "huntlog-1.huntlog.huntlog.svc:7650" },
        { id = 2, peer_address = "huntlog-2.huntlog.huntlog.svc:7651", client_address = "huntlog-2.huntlog.huntlog.svc:7650" },
        { id = 3, peer_address = "huntlog-3.huntlog.huntlog.svc:7651", client_address = "huntlog-3.huntlog.huntlog.svc:7650" },
    ]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: huntlog, namespace: huntlog }
spec:
  serviceName: huntlog
  # A further pod needs a file above and a certificate, and has to be added as a member.
  replicas: 3
  ordinals: { start: 1 }
  # No pod becomes ready alone, so all have to start together.
  podManagementPolicy: Parallel
  # A rolling update ignores the disruption budget, and stops a pod even while another is down. Evict
  # the pods instead. The null clears the default of a StatefulSet that has had rolling updates.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: { app: huntlog }
  template:
    metadata:
      labels: { app: huntlog }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # One machine must not hold two of the three nodes. Remove this on a single-machine cluster.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: huntlog }
      securityContext:
        runAsNonRoot: true
        fsGroup: 7650
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: node
          # Replace this with the name of the image in your registry.
          image: localhost/huntlog
          imagePullPolicy: IfNotPresent
          args: [run, --config, /etc/huntlog/$(POD).toml]
          env:
            - { name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: HUNTLOG_CLUSTER__NAME, value: huntlog }
            - { name: HUNTLOG_NODE__DATA_DIR, value: /var/lib/huntlog/data }
            - { name: HUNTLOG_LISTEN__CLIENT, value: "0.0.0.0:7650" }
            - { name: HUNTLOG_LISTEN__PEER, value: "0.0.0.0:7651" }
            - { name: HUNTLOG_LISTEN__ADMIN, value: "0.0.0.0:7652" }
            - { name: HUNTLOG_TLS__CA, value: /certs/ca.pem }
            - { name: HUNTLOG_SECURITY__ACCESS_FILE, value: /certs/access.toml }
            - { name: HUNTLOG_HTTP__HOSTS, value: "$(POD).huntlog.huntlog.svc" }
            - { name: HUNTLOG_ADMIN__HOSTS, value: "$(POD).huntlog.huntlog.svc" }
          ports:
            - { name: client, containerPort: 7650 }
            - { name: peer, containerPort: 7651 }
            - { name: admin, containerPort: 7652 }
          # A node that rebuilds a large index gets an hour to start.
          startupProbe:
            httpGet: { scheme: HTTPS, port: admin, path: /livez }
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet: { scheme: HTTPS, port: admin, path: /livez }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { scheme: HTTPS, port: admin, path: /readyz }
            timeoutSeconds: 5
            periodSeconds: 5
          # There is no CPU limit, because a throttled leader misses heartbeats.
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            # A node sizes itself by this limit. `huntctl plan` says how much a load needs.
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/huntlog }
            - { name: config, mountPath: /etc/huntlog, readOnly: true }
            - { name: certs, mountPath: /certs, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: config, configMap: { name: huntlog } }
        - { name: certs, secret: { secretName: huntlog, defaultMode: 0440 } }
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 20Gi }
