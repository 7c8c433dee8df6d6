#!/bin/bash
# Records the responses of Docker Engine and of Podman for the tests of the `docker` probe and of `docker_sd`.
#
# Usage: record.sh FOLDER. It writes FOLDER/{docker,podman}/NAME.http: the head as sent, and the body without chunking.
# `cargo xtask machine --record FOLDER` runs it on a virtual machine, because it leaves its containers behind.
set -euo pipefail

idle='sleep 86400'

# Requests a path, and stores the response under a name.
save() {
  curl --silent --show-error --include --unix-socket "$socket" --output "$folder/$1.http" "http://localhost$2"
}

inspect() {
  save "${2:-$1}" "/v$version/containers/$1/json"
}

# Repeats a request until the response contains every pattern, because a state can end before a second request.
inspect_when() {
  local container=$1 name=$2 pattern
  shift 2
  for _ in $(seq 600); do
    inspect "$container" "$name"
    for pattern; do
      grep -qE "$pattern" "$folder/$name.http" || { sleep 0.3 && continue 2; }
    done
    return
  done
  echo "$engine: the inspection of $container never matched $*; $name.http has the last response" >&2
}

start() {
  local name=$1 script=$2
  shift 2
  "$engine" run --detach --name "$name" --stop-timeout 1 "$@" "$image" sh -c "$script" >/dev/null
}

import_image() {
  local root
  root=$(mktemp -d)
  mkdir "$root/bin"
  cp "$(command -v busybox)" "$root/bin/"
  for program in sh sleep true false tail; do ln -s busybox "$root/bin/$program"; done
  tar -C "$root" -c . | "$engine" import --change 'ENV PATH=/bin' - "$image"
}

start_containers() {
  start running "$idle" --restart unless-stopped --env SECRET=hunter2-secret --expose 80
  "$engine" create --name created "$image" true >/dev/null
  start finished 'exit 0'
  start stopped "$idle" --restart unless-stopped
  "$engine" stop stopped
  start crashed 'exit 3'
  start oom 'exec tail /dev/zero' --memory 16m --memory-swap 16m
  start labelled "$idle" --label roundsman.check=/healthz --expose 8080
  start hostnet "$idle" --network host
}

# These start late, because under emulation their health checks slow everything else down.
start_checked_containers() {
  start healthy "$idle" --health-cmd true --health-interval 30s
  start unhealthy "$idle" --health-cmd 'echo the database is unreachable; exit 1' --health-interval 30s --health-retries 1
  start starting "$idle" --health-cmd false --health-interval 30s --health-start-period 1h
  start paused "$idle" --health-cmd true --health-interval 30s
}

start_project() {
  local file
  file=$(mktemp -d)/compose.yaml
  cat >"$file" <<YAML
services:
  web: { image: "$image", command: sleep 86400, restart: unless-stopped, expose: [80] }
  db: { image: "$image", command: sleep 86400, restart: unless-stopped, expose: [5432] }
YAML
  local compose=(docker --host "unix://$socket" compose --project-name shop --file "$file")
  "${compose[@]}" up --detach
  "${compose[@]}" run -T web true </dev/null
}

record_loop() {
  local previous='' started
  start looping 'sleep 15; exit 1' --restart always
  for run in 1 2 3 4 5; do
    while :; do
      inspect_when looping "looping-$run" '"Status":"running"'
      started=$(grep -o '"StartedAt":"[^"]*"' "$folder/looping-$run.http")
      [[ $started == "$previous" ]] || break
      sleep 2
    done
    previous=$started
  done
}

id_of() {
  "$engine" inspect --format '{{.Id}}' "$1"
}

# Stores the events of the container with an ID, from a time until now.
save_events() {
  local name=$1 id=$2 since=$3
  local filter="%7B%22container%22%3A%5B%22$id%22%5D%7D"
  sleep 2
  save "$name" "/v$version/events?since=$since&until=$(date +%s)&stream=false&filters=$filter"
}

save_list() {
  save "$1" "/v$version/containers/json?all=1"
}

# Removes containers that would otherwise appear in the recording `list`.
discard() {
  "$engine" rm --force "$@" >/dev/null
}

# Runs a command that is meant to fail.
refused() {
  if "$@"; then
    echo "$engine: \`$*\` succeeded" >&2
    return 1
  fi
}

# Records how a container with `--rm` ends: by its script, or by the command that follows the script.
record_removal() {
  local name=$1 script=$2 id since
  shift 2
  start "$name" "$script" --rm --network none --memory 16m --memory-swap 16m
  inspect "$name" temporary
  id=$(id_of "$name")
  since=$(date +%s)
  (($# == 0)) || "$engine" "$@" "$name"
  inspect_when "$name" "$name" '^HTTP/1.1 404'
  save_events "$name" "$id" "$since"
}

record_removals() {
  record_removal events-crashed 'sleep 15; exit 3'
  record_removal events-finished 'sleep 15'
  record_removal events-oom 'sleep 15; exec tail /dev/zero'
  record_removal events-stopped "$idle" stop
  record_removal events-removed "$idle" rm --force
}

# Records a container whose first run ends by its script, or by the command that follows the script.
record_restart() {
  local name=$1 script=$2 since
  shift 2
  start "$name" "[ -e /ran ] && exec $idle; : >/ran; $script" \
    --restart unless-stopped --network none --memory 16m --memory-swap 16m
  since=$(date +%s)
  if (($# == 0)); then
    inspect_when "$name" "$name" '"RestartCount":1' '"Status":"running"'
  else
    "$engine" "$@" "$name"
    inspect "$name"
  fi
  save_events "events-$name" "$(id_of "$name")" "$since"
  discard "$name"
}

record_restarts() {
  record_restart restarted-oom 'sleep 12; exec tail /dev/zero'
  record_restart restarted-crash 'sleep 12; exit 3'
  record_restart restarted-by-hand "$idle" restart
}

record_failed_starts() {
  refused "$engine" run --detach --name start-failed "$image" no-such-program
  inspect start-failed

  start port-taken-later "$idle" --restart unless-stopped --publish 18080:80
  "$engine" stop port-taken-later
  start port-owner "$idle" --publish 18080:80
  refused start port-taken "$idle" --restart unless-stopped --publish 18080:80
  inspect port-taken
  refused "$engine" start port-taken-later
  inspect port-taken-later

  save_list list-start-failed
  discard start-failed port-taken port-taken-later port-owner
}

# Starts a container that is healthy, and whose next health check is ten minutes away.
start_rarely_checked() {
  local name=$1
  local options=(--restart unless-stopped --health-cmd true --health-interval 10m)
  # Docker's first check would otherwise come after a whole interval.
  [[ $engine == podman ]] || options+=(--health-start-period 15s --health-start-interval 2s)
  start "$name" "$idle" "${options[@]}"
  inspect_when "$name" "$name" '"Status":"healthy"'
}

record_interrupted_health() {
  start_rarely_checked unpaused
  # In the start period, Docker would check again at once.
  sleep 15
  "$engine" pause unpaused
  "$engine" unpause unpaused
  inspect unpaused
  save_list list-unpaused

  "$engine" stop unpaused
  inspect unpaused checked-stopped
  "$engine" start unpaused
  inspect unpaused checked-started
  inspect_when unpaused checked-restarted '"Status":"healthy"'
  "$engine" restart unpaused
  inspect unpaused checked-restarted
  discard unpaused
}

record_live_restore() {
  local settings=/etc/docker/daemon.json
  sed --in-place=.before '1s/{/{ "live-restore": true,/' "$settings"
  # The unit's own reload needs /bin/kill, which the machine lacks.
  systemctl kill --kill-whom main --signal HUP docker
  start_rarely_checked restored
  sleep 15
  systemctl restart docker
  inspect restored
  save_list list-restored

  discard restored
  mv "$settings.before" "$settings"
  systemctl restart docker
}

# The classic builder runs each step in a container, and keeps that of a failed step.
record_build() {
  local step=''
  printf 'FROM %s\nRUN sleep 15; exit 1\n' "$image" | DOCKER_BUILDKIT=0 refused docker build - &
  until [[ $step ]]; do
    sleep 1
    step=$(docker ps --quiet)
  done
  inspect "$step" building
  save_list list-building

  wait $!
  inspect "$step" build-failed
  save_list list-build-failed
  discard "$step"
}

# A digit can be the first of two IDs only by chance, which is certain with more than sixteen containers.
record_ambiguous() {
  local prefix
  prefix=$("$engine" ps --all --quiet | cut -c 1 | sort | uniq -d | sed -n 1p)
  inspect "$prefix" ambiguous
}

record() {
  engine=$1 socket=$2 folder=$3/$1 image=localhost/busybox:1
  mkdir -p "$folder"
  save ping /_ping
  version=$(tr -d '\r' <"$folder/ping.http" | sed -n 's/^Api-Version: //Ip')
  save old-version /v1.11/containers/json
  save new-version /v1.99/containers/json
  inspect no-such-container missing

  import_image
  if [[ $engine == docker ]]; then
    record_build
    record_live_restore
  fi
  record_interrupted_health
  record_failed_starts
  record_restarts
  record_removals
  start_containers
  start_project
  record_loop
  start_checked_containers
  inspect_when healthy healthy '"Status":"healthy"'
  inspect_when unhealthy unhealthy '"Status":"unhealthy"'
  inspect_when paused paused '"Status":"healthy"'
  "$engine" pause paused
  inspect_when oom oom '"Status":"exited"'
  for name in running starting paused created finished stopped crashed labelled hostnet $("$engine" ps --all --format '{{.Names}}' | grep ^shop); do
    inspect "$name"
  done

  # Podman restarts a container without a delay, so this one starts last, and its state there is not called `restarting`.
  start restarting 'exit 1' --restart always
  inspect_when restarting restarting '"RestartCount":([3-9]|[1-9][0-9])' '"Running":false|"Restarting":true'
  save_list list
  record_ambiguous
  "$engine" stop restarting looping
}

record docker /run/docker.sock "$1"
# Docker's firewall rules and health checks would interfere with Podman's.
docker unpause paused
docker ps --quiet | xargs docker kill
podman system service --time 0 unix:///run/podman.sock &
until [[ -S /run/podman.sock ]]; do sleep 1; done
record podman /run/podman.sock "$1"
