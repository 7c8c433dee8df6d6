# Monitors all containers of this host. The web UI is on port 7717.
#
#   echo "DOCKER_GID=$(stat -c %g /var/run/docker.sock)" > .env
#   docker compose up -d
#   docker exec roundsman roundsman sign-in
#
# Compose builds the image unless you have loaded that of a release. After an update of the source, add --build.
name: monitoring

services:
  roundsman:
    image: roundsman
    build: . # only if the image is missing
    pull_policy: never
    container_name: roundsman
    restart: unless-stopped
    network_mode: host # reaches the containers of every network
    group_add: ["${DOCKER_GID:?set it to the output of stat -c %g /var/run/docker.sock}"]
    environment:
      ROUNDSMAN_DOCKER: /var/run/docker.sock
      ROUNDSMAN_DOCKER_SD: "true"
      ROUNDSMAN_READ: ${ROUNDSMAN_READ:-} # "open" lets anyone read without signing in
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
      - data:/data

volumes:
  data:
