# Three nodes that share roundsman.yaml. Their web UIs are on http://127.0.0.1:7721 to :7723.
#
#   docker run --rm roundsman keygen > cluster.key
#   docker compose up -d
#   docker compose exec node1 roundsman members
#   docker compose exec node1 roundsman sign-in    # open the link with port 7721
#
# The containers run as user 65534, which must be able to read cluster.key. Restrict access to this
# directory instead of the file.
name: roundsman

x-node: &node
  image: roundsman # docs/guides/install.md describes how to build the image
  restart: unless-stopped
  environment:
    ROUNDSMAN_READ: ${ROUNDSMAN_READ:-} # "open" lets anyone read without signing in
  secrets: [cluster_key]
  configs:
    - { source: roundsman, target: /etc/roundsman/roundsman.yaml }

services:
  # The host name is the node's name, so it must not change when the container is recreated.
  node1:
    <<: *node
    hostname: node1
    ports: ["127.0.0.1:7721:7717"]
    volumes: ["node1:/data"]
  node2:
    <<: *node
    hostname: node2
    ports: ["127.0.0.1:7722:7717"]
    volumes: ["node2:/data"]
  node3:
    <<: *node
    hostname: node3
    ports: ["127.0.0.1:7723:7717"]
    volumes: ["node3:/data"]

configs:
  roundsman: { file: ./roundsman.yaml }

secrets:
  cluster_key: { file: ./cluster.key }

volumes:
  node1:
  node2:
  node3:
