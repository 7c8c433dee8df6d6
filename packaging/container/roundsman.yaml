# Mount your own config over this file: -v ./roundsman.yaml:/etc/roundsman/roundsman.yaml:ro
targets:
  - name: roundsman itself
    http: http://127.0.0.1:7717/healthz
