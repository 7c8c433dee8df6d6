# The keys of the `websocket` probe. schema.rs in the config crate describes the notation.
probes:
  websocket: text or websocket | Opens a WebSocket. The short form is the URL.
discovered_probes:
  websocket: nothing or discovered_websocket | Opens a WebSocket
discovered_websocket:
  +: websocket discovered_url
  -: url
websocket:
  +: ip certificate
  url!: text | A ws:// or wss:// URL
  headers: map of header_value | headers | Request headers
  auth: auth | Credentials
  send: text | A text message to send after the handshake
  expect: text | private | A regex that a message must match
  tls: tls_options | public | TLS options for wss://
