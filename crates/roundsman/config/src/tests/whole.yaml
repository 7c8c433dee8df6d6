# Every key of this version once; `hostile.rs` damages it.
node: { name: a, zone: eu-1, weight: 1 }
api:
  listen: "127.0.0.1:7717"
  token: ${TOKEN}
  tokens: [{ name: ann, role: operate, token: x1 }]
  allow_targets: [10.0.0.0/8]
cluster: { listen: "10.0.0.1:7718" }
metrics: { per_target: true }
defaults: { interval: 10s, timeout: 2s, fall: 3 of 5, rise: 2, confirm: 2 }
targets:
  - name: shop
    http:
      url: "https://${HOST}/healthz"
      method: POST
      headers: { Accept: "text/html", X-Key: "${TOKEN}" }
      body: |
        a
        b
      follow_redirects: true
      max_redirects: 5
      expect:
        status: ["200-299", 404]
        body:
          matches: [ok, 'fine$']
          not_matches: panic
          json: { path: $.status, equals: ok }
        headers: { Content-Type: ^text/, X-Gone: { present: false } }
        cert_valid_for: 14d
      max_body: 10MiB
      tls: { server_name: b, verify: true }
      auth: { basic: { username: bob, password: "${PASSWORD}" } }
      keep_alive: false
      ip: any
      close: reset
    interval: 5s
    timeout: 1s
    fall: 3
    rise: 1
    confirm: 0
    paused: false
    labels: { team: pay, tier: 1 }
    group: web
  - name: db
    tcp: "10.0.0.9:5432"
  - name: mail
    tcp:
      address: "[::1]:25"
      tls: true
      cert_valid_for: 48h
      dialogue:
        - expect: ^220
        - send: "EHLO a\r\n"
      ip: ipv6
      close: fin
