# Every field of every released probe tag. `golden.hex` holds the bytes that are stored
# for each target; neither file may change.
targets:
  - { name: 2-plain, http: "http://a.example/" }
  - name: 2-full
    http:
      url: "https://a.example/x?y=1"
      method: POST
      headers: { Accept: text/html, X-Key: "${TOKEN}" }
      body: hello
      max_redirects: 5
      expect:
        status: ["200-299", 404]
        body:
          matches: ok
          not_matches: panic
          json:
            - { path: $.a, equals: ok }
            - { path: $.b, not_equals: 1 }
            - { path: $.c, exists: true }
            - { path: $.d, absent: true }
            - { path: $.e, less: 1 }
            - { path: $.f, at_most: 2 }
            - { path: $.g, greater: 3 }
            - { path: $.h, at_least: 4 }
        headers: { A: ^x, B: { present: false }, C: { present: true }, D: { not_matches: y } }
        cert_valid_for: 14d
      max_body: 1MiB
      tls: { server_name: b.example, ca_file: "${FILES}/pem" }
      auth: { basic: { username: bob, password: "${PASSWORD}" } }
      ip: prefer_ipv6
      close: fin
    interval: 5s
    timeout: 1s
    fall: 3 of 5
    rise: 1
    confirm: 1
    paused: true
    labels: { team: pay }
    group: web
    warn: { latency: 500ms, cert_valid_for: 7d }
    depends_on: [2-plain]
  - name: 2-kept
    http:
      url: "https://a.example/"
      follow_redirects: false
      keep_alive: true
      tls: { verify: false }
      auth: { bearer: { token_file: "${FILES}/token" } }
  - name: 30-full
    http:
      url: "https://a.example/"
      headers: { X-Key: { file: "${FILES}/token" } }
      expect:
        latency: 1s
        body: { json: { path: "$.a[*]", equals: 1, any: true } }
      tls: { cert_file: "${FILES}/pem", key_file: "${FILES}/pem", min_version: "1.3" }
      http2: true
      resolver: "tcp://10.0.0.53:53"
  - { name: 30-proxy, http: { url: "http://a.example/", proxy: "socks5://p.example:1080" } }
  - { name: 3-plain, tcp: "a.example:1" }
  - name: 3-full
    tcp:
      address: "[::1]:25"
      tls: true
      cert_valid_for: 48h
      dialogue: [{ expect: ^220 }, { send: "EHLO a\r\n" }]
      ip: ipv6
      close: fin
  - name: 31-full
    tcp:
      address: "a.example:25"
      starttls: smtp
      tls: { min_version: "1.2" }
      dialogue: [{ send_hex: "0a ff" }]
  - { name: 31-imap, tcp: { address: "a.example:1", starttls: imap } }
  - { name: 31-pop3, tcp: { address: "a.example:1", starttls: pop3 } }
  - { name: 31-ftp, tcp: { address: "a.example:1", starttls: ftp } }
  - { name: 31-postgres, tcp: { address: "a.example:1", starttls: postgres } }
  - { name: 11-plain, dns: a.example }
  - name: 11-full
    dns:
      name: a.example
      type: MX
      server: "10.0.0.53:853"
      transport: tls
      tls: { server_name: dns.example }
      expect: { records: ["10 mail.example"], matches: mail, not_matches: old }
      ip: prefer_ipv4
  - name: 11-absent
    dns: { name: a.example, transport: tcp, expect: { absent: true } }
  - { name: 11-code, dns: { name: a.example, expect: { code: NXDOMAIN } } }
  - name: 32-full
    dns: { name: a.example, server: 10.0.0.53, transport: tls, tls: { min_version: "1.3" } }
  - { name: 12-plain, icmp: a.example }
  - { name: 12-full, icmp: { address: a.example, packets: 5, max_loss: 20, ip: ipv4 } }
  - { name: 13-plain, tls: a.example }
  - { name: 13-full, tls: { address: "a.example:993", cert_valid_for: 7d, server_name: b.example } }
  - name: 14-full
    udp:
      address: "a.example:123"
      dialogue: [{ send_hex: "1b 00" }, { send: ping }, { expect: pong }]
      ip: ipv4
  - { name: 15-plain, grpc: "a.example:50051" }
  - name: 15-full
    grpc: { address: "a.example:443", service: pay, tls: true, cert_valid_for: 7d, ip: ipv6 }
  - { name: 16-shell, exec: { command: "check_disk -w 20%", fail_on_warning: false } }
  - { name: 16-full, exec: { command: [check_load, "-w", "4"], fail_on_warning: true } }
  - { name: 17-plain, push: 1d }
  - name: 17-full
    push: { cron: "0 3 * * *", zone: Europe/Berlin, grace: 5m, token: "${TOKEN}" }
  - { name: 402-old, http: { url: "https://a.example/", tls: { min_version: "1.0" } } }
  - { name: 403-old, tcp: { address: "a.example:993", tls: { min_version: "1.1" } } }
  - name: 411-old
    dns: { name: a.example, server: 10.0.0.53, transport: tls, tls: { min_version: "1.0" } }
  - { name: 413-old, tls: { address: a.example, min_version: "1.1" } }
  - { name: 415-old, grpc: { address: "a.example:443", tls: { min_version: "1.0" } } }
