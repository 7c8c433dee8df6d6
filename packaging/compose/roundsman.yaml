# The config of every node in compose.yaml.
cluster:
  # Each node advertises its address on the Compose network. For containers on different machines,
  # publish port 7718 for TCP and UDP, and set `advertise` to the machine's address and that port.
  listen: "0.0.0.0:7718"
  join: ["node1:7718", "node2:7718", "node3:7718"]
  key_file: /run/secrets/cluster_key

targets:
  - { name: node1, http: "http://node1:7717/healthz" }
  - { name: node2, http: "http://node2:7717/healthz" }
  - { name: node3, http: "http://node3:7717/healthz" }
