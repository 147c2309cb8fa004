# The blackbox exporter's module for the job `wardlock-probe`.
modules:
  wardlock:
    prober: http
    timeout: 5s
    http:
      tls_config:
        ca_file: /etc/wardlock/certs/ca.pem
        cert_file: /etc/wardlock/certs/client.pem
        key_file: /etc/wardlock/certs/client.key
