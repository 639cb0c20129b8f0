# What installing, upgrading and removing mean for the systemd units. It follows lifecycle.sh in the packages' scripts.
# shellcheck shell=sh disable=SC2086,SC2154 # lifecycle.sh defines the paths, which contain no spaces.

packaged_unit=/usr/lib/systemd/system/skeind.service
# After a failed upgrade, the previous version's unit. It outranks the package's, but not the administrator's.
restored_unit=/usr/local/lib/systemd/system/skeind.service
restored_heading='# Restored after a failed upgrade of Skein. The next upgrade removes this file.'

# Earlier releases lack the script.
docker_units() { [ ! -x $lib/current/bin/docker-units ] || $lib/current/bin/docker-units "$1"; }
has_docker_units() { [ -x $lib/current/bin/docker-units ] && docker_units is-installed; }

# Saves the running version's unit before a package replaces it.
keep_unit() {
  [ -d $lib/current ] && [ -f $packaged_unit ] && [ ! -e $lib/current/skeind.service ] || return 0
  cp $packaged_unit $lib/current/
  [ ! -f $rollback ] || cat $rollback >>$lib/current/skeind.service
}

drop_restored_unit() { if grep -qsxF "$restored_heading" $restored_unit; then rm $restored_unit; fi; }

# `current` is the new release.
update_units() {
  drop_restored_unit
  docker_units refresh
}

# `current` is the previous release again.
restore_units() {
  if [ -f $lib/current/skeind.service ] && [ ! -e $restored_unit ] && ! cmp -s $lib/current/skeind.service $packaged_unit; then
    mkdir -p "${restored_unit%/*}"
    { echo "$restored_heading" && cat $lib/current/skeind.service; } >$restored_unit
  fi
  docker_units refresh
}

offer_docker_units() {
  command -v systemctl >/dev/null || return 0
  # Docker may be stopped only for a while, and its applications must not start on Skein without their volumes.
  if docker_units has-docker; then
    say "Docker is installed on this host, and starting it stops Skein. To replace it, without its data, run: skein takeover units"
    return
  fi
  docker_units install
  # With the units, skeind reads a daemon.json that an earlier Docker may have left.
  if [ -e /etc/docker/daemon.json ] && ! reason=$($lib/current/bin/skeind --validate 2>&1); then
    docker_units remove
    say "$reason"
    say "Skein ignores /etc/docker/daemon.json and does not provide docker.service. After fixing the cause, run: skein takeover units"
  fi
}

# Stops the units that depend on docker.service while their engine still runs.
withdraw_docker_units() {
  if has_systemd && has_docker_units; then systemctl stop docker.socket docker.service || true; fi
  docker_units remove
  if [ "$(readlink /etc/systemd/system/docker.service)" = /dev/null ]; then
    say "Docker is masked. To start it without Skein's containers and volumes, run:"
    say "systemctl unmask docker.service docker.socket && systemctl enable --now docker"
  fi
}
