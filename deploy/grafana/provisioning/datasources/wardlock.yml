# Leave this file out if Grafana knows your Prometheus already: the dashboards let you choose their data source.
apiVersion: 1
datasources:
  - name: Wardlock Prometheus
    uid: wardlock-prometheus
    type: prometheus
    access: proxy
    url: http://localhost:9090
    jsonData:
      # The scrape interval. The dashboards' rates set their own, which suits any scrape interval up to a minute.
      timeInterval: 15s
