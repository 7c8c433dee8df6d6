# The keys of the `udp` probe. schema.rs in the config crate describes the notation.
probes:
  udp: udp | Exchanges UDP datagrams
discovered_probes:
  udp: discovered_udp | Exchanges UDP datagrams
discovered_udp:
  +: udp discovered_port
  -: address
udp:
  +: ip
  address!: text | HOST:PORT
  dialogue!: list of dialogue_step | One datagram per step. The first step must send.
