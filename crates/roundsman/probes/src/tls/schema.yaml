# The keys of the `tls` probe. schema.rs in the config crate describes the notation.
probes:
  tls: text or tls | Performs a TLS handshake. The short form is HOST or HOST:PORT.
discovered_probes:
  tls: nothing or discovered_tls | public | Performs a TLS handshake
discovered_tls:
  +: tls discovered_port
  -: address
tls:
  +: ip close certificate starttls tls_options
  address!: text | HOST or HOST:PORT. The default port is 443.
