# For /etc/grafana/provisioning/dashboards. Copy the files huntlog-*.json to the path below.
apiVersion: 1
providers:
  - name: huntlog
    folder: huntlog
    type: file
    options:
      path: /var/lib/grafana/dashboards/huntlog
