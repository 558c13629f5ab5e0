# Example Prometheus configuration that scrapes the members and loads the alert rules.
global:
  scrape_interval: 15s

rule_files: [alerts.yaml]

scrape_configs:
  - job_name: cstore
    static_configs:
      - targets: ["db1.example:28017", "db2.example:28017", "db3.example:28017"]
    # If the members set admin_token_file, put the same token in a file that Prometheus can read:
    # authorization:
    #   credentials_file: /etc/prometheus/cstore.token
    # If the members have a certificate, use TLS so that the token is not sent in plaintext:
    # scheme: https
    # tls_config:
    #   ca_file: /etc/prometheus/cstore-ca.pem
