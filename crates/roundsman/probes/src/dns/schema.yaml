# The keys of the `dns` probe. schema.rs in the config crate describes the notation.
probes:
  dns: text or dns | Queries a DNS record. The short form is the name.
discovered_probes:
  dns: nothing or discovered_dns | Queries a DNS record
discovered_dns:
  +: dns
  port: text | public | Overrides the port of the discovered server. It applies only with 'name'.
  name: text | private | The name to query at the discovered server. By default, the discovered name is queried.
dns:
  +: ip
  name!: text | The fully qualified name to query
  type: text | public | The record type, such as AAAA, MX or TXT. Defaults to A.
  server: text | private | HOST or HOST:PORT. Defaults to the system's name servers.
  transport: udp/tcp/tls | public | The transport. Defaults to udp.
  tls: tls_options | public | TLS options for the transport tls
  expect: dns_expect | The conditions that the response must satisfy
dns_expect:
  code: NOERROR/FORMERR/SERVFAIL/NXDOMAIN/NOTIMP/REFUSED | private | The response code. Defaults to NOERROR.
  records: some text | private | The exact set of records, in any order
  matches: some text | public | Regexes, each of which must match at least one record
  not_matches: some text | public | Regexes that must not match any record
  absent: boolean | private | Requires that no such record exists
