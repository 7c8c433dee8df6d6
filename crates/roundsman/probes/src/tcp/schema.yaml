# The keys of the `tcp` probe. schema.rs in the config crate describes the notation.
probes:
  tcp: text or tcp | Opens a TCP connection. The short form is HOST:PORT.
discovered_probes:
  tcp: nothing or discovered_tcp | Opens a TCP connection
discovered_tcp:
  +: tcp discovered_port
  -: address
tcp:
  +: ip close certificate starttls
  address!: text | HOST:PORT
  tls: boolean or tls_options | public | Uses TLS
  dialogue: list of dialogue_step | Text to send and responses to expect, in order
starttls:
  starttls: smtp/imap/pop3/ftp/postgres | public | Upgrades the connection to TLS with this protocol
