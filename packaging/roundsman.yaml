# Check this file with `roundsman validate /etc/roundsman/roundsman.yaml`,
# and apply changes with `systemctl reload roundsman`.

api:
  # The address of the web UI and the API. Use 0.0.0.0:7717 to accept remote connections.
  listen: "127.0.0.1:7717"
  # The API token. The CLI finds it for root and for members of the group roundsman, as in: sudo roundsman sign-in
  token_file: /etc/roundsman/token

defaults: { interval: 10s, timeout: 2s, fall: 3, rise: 2 }

targets:
  - name: roundsman itself
    http: http://127.0.0.1:7717/healthz

  # - name: shop
  #   http:
  #     url: https://shop.example/healthz
  #     expect: { status: ["200-299"], cert_valid_for: 14d }
  #   group: web
  # - name: db
  #   tcp: 10.0.0.9:5432
