# For /etc/grafana/provisioning/datasources: the Prometheus that scrapes the nodes.
apiVersion: 1
datasources:
  - name: Prometheus
    type: prometheus
    access: proxy
    url: http://127.0.0.1:9090
    jsonData:
      # Prometheus's scrape_interval.
      timeInterval: 15s
