# A node that checks itself: `cargo run --profile quick -- run examples/quickstart.yaml`
# Then open the link that it prints on a terminal, or run: `roundsman status`
node: { name: quickstart }
api: { listen: "127.0.0.1:7717" }
defaults: { interval: 1s, timeout: 500ms, fall: 2, rise: 2 }

targets:
  # This node's own API: an HTTP check with default settings, in short form.
  - name: roundsman api
    http: http://127.0.0.1:7717/healthz
    group: this node

  # The same server by name, with conditions on status, header and JSON body. It must refuse a visitor.
  - name: roundsman summary
    http:
      url: http://localhost:7717/v1/summary
      expect:
        status: 401
        headers: { Content-Type: json }
        body: { json: { path: $.title, equals: Unauthorized } }
    group: this node
    labels: { team: you }

  # A page whose body must match a regex.
  - name: sign-in page
    http:
      url: http://127.0.0.1:7717/sign-in
      expect: { body: { matches: "<title>" } }
    interval: 2s
    group: this node

  # A TCP port, in short form.
  - name: api port
    tcp: 127.0.0.1:7717
    group: this node

  # Nothing listens on port 1, so this target demonstrates an outage.
  - name: nobody there
    tcp: 127.0.0.1:1
    group: on purpose

  # A paused target is not checked.
  - name: being repaired
    http: http://127.0.0.1:7717/readyz
    paused: true
    group: on purpose
