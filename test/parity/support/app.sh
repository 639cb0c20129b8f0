#!/bin/bash
# The workload of every scenario. It reports to observer.ts over a connection that lasts as long as the task, and needs
# no mount for that, because mounts change how a task is scheduled.
#   VERSION       set by the image. "crash" exits before it is healthy, and "unhealthy" never becomes healthy
#   EXIT          makes it a one-shot task with this exit status
#   START_SECONDS how long it takes to become ready
#   STOP_SECONDS  how long it takes to exit after SIGTERM
#   LOCK_PORT     a port on the loopback that it needs for itself, and waits 4 s for
#   SERVER        its process name, such as a database server's
# Files in /world, if that is mounted, stand for what a task depends on:
#   down, refuses-VERSION, NODE   it exits with 1
#   idle-VERSION                  it exits with 0, like a worker whose queue is empty
#   unhealthy-VERSION             it fails its health check
# shellcheck disable=SC2153 # These variables come from the environment.
[ "$VERSION" != crash ] || exit 1
[ -z "$SERVER" ] || printf %s "$SERVER" >/proc/self/comm
# Prints the status with which the world makes it exit, if it does.
fate() {
  if [ -e /world/down ] || [ -e "/world/refuses-$VERSION" ] || [ -f "/world/$NODE" ]; then
    echo 1
  elif [ -e "/world/idle-$VERSION" ]; then
    echo 0
  fi
}
status=$(fate)
[ -z "$status" ] || exit "$status"
report() { echo "$*" >&3; }
trap 'report stopping; sleep "${STOP_SECONDS:-0}"; report exited; exit 0' TERM
exec 3<>"/dev/tcp/$OBSERVER"

version=$VERSION
for file in /run/secrets/* /conf; do [ ! -f "$file" ] || version+=+$(<"$file"); done
storage=-
if [ -w /data ]; then
  storage=$(stat -c %d:%i /data)
  echo "$version" >>/data/log
fi
report started "$SERVICE" "$TASK" "$version" "$storage"
if [ -n "$EXIT" ]; then
  report exited
  exit "$EXIT"
fi
if [ "$VERSION" != unhealthy ] && [ ! -e "/world/unhealthy-$VERSION" ]; then
  sleep "${START_SECONDS:-0}"
  # The observer knows of a ready task before the engine does.
  report ready
  read -ru 3
  : >/tmp/healthy
fi
if [ -n "$LOCK_PORT" ]; then
  tries=0
  until busybox httpd -p "127.0.0.1:$LOCK_PORT"; do
    ((++tries <= 8)) || { report exited; exit 1; }
    sleep 0.5
  done
fi
while [ -d /world ]; do
  status=$(fate)
  [ -z "$status" ] || { report exited; exit "$status"; }
  [ ! -e "/world/unhealthy-$VERSION" ] || rm -f /tmp/healthy
  sleep 0.5
done
sleep 86400 &
wait
