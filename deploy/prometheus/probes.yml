# The gateways as your clients reach them, and the blackbox exporter that calls them. The list reads from every shard.
# - labels: {cluster: production, exporter: "app1.example.net:9115"}
#   targets: ["https://wardlock.example.net:7400/api/v1/locks?prefix=probe/&limit=1"]
[]
