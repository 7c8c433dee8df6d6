# The keys of the `icmp` probe. schema.rs in the config crate describes the notation.
probes:
  icmp: text or icmp | Sends ICMP echo requests. The short form is the host.
discovered_probes:
  icmp: nothing or discovered_icmp | Sends ICMP echo requests
discovered_icmp:
  +: icmp
  -: address
icmp:
  +: ip
  address!: text | A host name or IP address
  packets: 1..100 | public | The number of echo requests per check. Defaults to 1.
  max_loss: 0..99 | public | The percentage of packets that may be lost. Defaults to 0.
  source: text | private | The source IP address, which also determines the address family
  ttl: 1..255 | private | The TTL or hop limit. Defaults to the system's.
