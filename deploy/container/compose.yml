# Three nodes on one machine, with Prometheus and Grafana in the profile `observe`. ../INSTALL.md has the commands.
name: wardlock

x-wardlock: &wardlock
  image: wardlock:0.7.0
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *wardlock
  restart: unless-stopped
  stop_grace_period: 30s
  environment:
    WARDLOCK_PEERS: 1=wl1:7401,2=wl2:7401,3=wl3:7401
    WARDLOCK_DATA_DIR: /var/lib/wardlock/data
    WARDLOCK_CERTS: /certs
    WARDLOCK_LISTEN_QUIC: 0.0.0.0:7401
    WARDLOCK_LISTEN_PROBES: 0.0.0.0:7409
    # For the command line in the container.
    WARDLOCK_SERVER: wl1:7401,wl2:7401,wl3:7401

services:
  certs:
    <<: *wardlock
    profiles: [setup]
    command: [certs, --dir=/var/lib/wardlock, --node=1, --node=2, --node=3, "--client=localhost,router"]
    volumes: ["certs:/var/lib/wardlock"]
  wl1:
    <<: *node
    command: [node, --node=1]
    volumes: ["certs:/certs:ro", "wl1:/var/lib/wardlock"]
  wl2:
    <<: *node
    command: [node, --node=2]
    volumes: ["certs:/certs:ro", "wl2:/var/lib/wardlock"]
  wl3:
    <<: *node
    command: [node, --node=3]
    volumes: ["certs:/certs:ro", "wl3:/var/lib/wardlock"]
  router:
    <<: *wardlock
    restart: unless-stopped
    command: [router, "--join=wl1:7401,wl2:7401,wl3:7401", --certs=/certs, "--listen-http=0.0.0.0:7400"]
    environment:
      WARDLOCK_LISTEN_PROBES: 0.0.0.0:7409
    volumes: ["certs:/certs:ro"]
    ports: ["127.0.0.1:7400:7400"]

  prometheus:
    image: docker.io/prom/prometheus:v3.5.0
    profiles: [observe]
    volumes:
      - ../prometheus:/etc/prometheus:ro
      - ./nodes.yml:/etc/prometheus/nodes.yml:ro
      - ./routers.yml:/etc/prometheus/routers.yml:ro
    ports: ["127.0.0.1:9090:9090", "127.0.0.1:3000:3000"]
  grafana:
    image: docker.io/grafana/grafana:12.1.0
    profiles: [observe]
    # The data source is at localhost.
    network_mode: service:prometheus
    depends_on:
      prometheus: {condition: service_started, restart: true}
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana/dashboards:/etc/grafana/wardlock:ro

volumes:
  certs:
  wl1:
  wl2:
  wl3:
