# The keys of the `docker` probe. schema.rs in the config crate describes the notation.
probes:
  docker: text or docker | Judges a Docker or Podman container by its state. The short form is its name.
docker:
  container!: text | The name or ID of the container
  daemon: text | The name of a daemon in 'node.docker'. Defaults to docker.
  grace: duration or off | How long a new container may take to become healthy. Defaults to 2m.
  optional: boolean | A container that is removed or ends normally does not fail. Defaults to false.
