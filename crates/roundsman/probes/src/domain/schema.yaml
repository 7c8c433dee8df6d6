# The keys of the `domain` probe. schema.rs in the config crate describes the notation.
probes:
  domain: text or domain | Checks the registration of a domain through RDAP. The short form is the name.
discovered_probes:
  domain: nothing or discovered_domain | Checks the registration of a domain through RDAP
discovered_domain:
  +: domain
  -: name
domain:
  name!: text | A domain, or a host name in it
  expires: text | private | The expiry date as YYYY-MM-DD, for a registry that publishes none. It replaces the lookup.
  server: text | url | The base URL of an RDAP server, which replaces the bootstrap file
  bootstrap: text | url | The URL of the file that lists the RDAP servers. Defaults to that of IANA.
  proxy: text | proxy | http://HOST:PORT or socks5://HOST:PORT
  tls: tls_options | public | TLS options for the bootstrap and RDAP servers
