# The keys of the `dns` probe. schema.rs in the config crate describes the notation.
probes:
  dns: text or dns | Queries a DNS record. The short form is the name.
discovered_probes:
  dns: nothing or discovered_dns | Queries a DNS record
discovered_dns:
  +: dns
  port: text | Overrides the port of the discovered server. It applies only with 'name'.
  name: text | The name to query at the discovered server. By default, the discovered name is queried.
dns:
  +: ip
  name!: text | The fully qualified name to query
  type: text | The record type, such as AAAA, MX or TXT. Defaults to A.
  server: text | HOST or HOST:PORT. Defaults to the system's name servers.
  transport: udp/tcp/tls | The transport. Defaults to udp.
  tls: tls_options | TLS options for the transport tls
  expect: dns_expect | The conditions that the response must satisfy
dns_expect:
  code: NOERROR/FORMERR/SERVFAIL/NXDOMAIN/NOTIMP/REFUSED | The response code. Defaults to NOERROR.
  records: some text | The exact set of records, in any order
  matches: some text | Regexes, each of which must match at least one record
  not_matches: some text | Regexes that must not match any record
  absent: boolean | Requires that no such record exists
