# The keys of the `grpc` probe. schema.rs in the config crate describes the notation.
probes:
  grpc: text or grpc | Calls the gRPC health service. The short form is HOST:PORT.
discovered_probes:
  grpc: nothing or discovered_grpc | Calls the gRPC health service
discovered_grpc:
  +: grpc discovered_port
  -: address
grpc:
  +: ip certificate
  address!: text | HOST:PORT. With TLS, the default port is 443.
  service: text | public | The service to check. Defaults to the whole server.
  tls: boolean or tls_options | public | Uses TLS
