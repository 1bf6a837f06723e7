# Three nodes, Prometheus and Grafana on one machine, without TLS. All containers share one network
# namespace, so the loopback addresses in cluster-configs work both among them and on the host.
name: huntlog

x-configurations: &configurations ../three-node:/etc/huntlog:ro

# The image has no curl. The script's argument is the node's admin port.
x-ready: &ready >-
  exec 3<>/dev/tcp/127.0.0.1/$$0 &&
  printf 'GET /readyz HTTP/1.0\r\nHost: localhost\r\n\r\n' >&3 &&
  grep -q '^HTTP/1.. 200' <&3

x-node: &node
  image: localhost/huntlog
  pull_policy: never
  network_mode: service:network
  environment:
    # A published port does not reach a listener on loopback.
    HUNTLOG_SECURITY__INSECURE: "true"
  # Without a limit, each node would count on the whole machine's memory.
  mem_limit: 512m
  stop_grace_period: 20s
  read_only: true
  # `huntlog-node inspect --verify` copies the index there.
  tmpfs: [/tmp]
  cap_drop: [ALL]

services:
  # This holds the namespace, so that any other container can be stopped.
  network:
    build: { context: ../.., dockerfile: cluster-configs/deploy/Containerfile }
    image: localhost/huntlog
    pull_policy: build
    entrypoint: [sleep, infinity]
    init: true
    ports:
      - 127.0.0.1:7650:7650
      - 127.0.0.1:7660:7660
      - 127.0.0.1:7670:7670
      - 127.0.0.1:9090:9090
      - 127.0.0.1:3000:3000
  node1:
    <<: *node
    command: [run, --config, /etc/huntlog/node1.toml, "--listen-client=0.0.0.0:7650"]
    volumes: [*configurations, "node1:/var/lib/huntlog"]
    healthcheck: { test: [CMD, bash, -c, *ready, "7652"], interval: 5s }
  node2:
    <<: *node
    command: [run, --config, /etc/huntlog/node2.toml, "--listen-client=0.0.0.0:7660"]
    volumes: [*configurations, "node2:/var/lib/huntlog"]
    healthcheck: { test: [CMD, bash, -c, *ready, "7662"], interval: 5s }
  node3:
    <<: *node
    command: [run, --config, /etc/huntlog/node3.toml, "--listen-client=0.0.0.0:7670"]
    volumes: [*configurations, "node3:/var/lib/huntlog"]
    healthcheck: { test: [CMD, bash, -c, *ready, "7672"], interval: 5s }
  prometheus:
    image: docker.io/prom/prometheus:v3.5.0
    network_mode: service:network
    volumes:
      - ../prometheus:/etc/prometheus:ro
      - prometheus:/prometheus
  grafana:
    image: docker.io/grafana/grafana:12.0.2
    network_mode: service:network
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana:/var/lib/grafana/dashboards/huntlog:ro

volumes:
  node1:
  node2:
  node3:
  prometheus:
