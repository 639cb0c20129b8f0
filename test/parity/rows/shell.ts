/** Shell functions shared by the rows. */

/** `serve 5001` starts Debian's registry on that port of the host, and stores its pid in `$registry`. */
export const SERVE = `serve() {
    mkdir -p $scratch/registry-$1
    echo "{version: 0.1, storage: {filesystem: {rootdirectory: $scratch/registry-$1}}, http: {addr: '$address:$1'}}" >$scratch/$1.yml
    docker-registry serve $scratch/$1.yml >/dev/null 2>&1 & registry=$!
  }
  trap 'kill $registry' EXIT`;

/** `until_so 'COMMAND'` waits up to 30 s for a command to succeed. */
export const UNTIL = `until_so() { for n in $(seq 60); do eval "$1" && return; sleep 0.5; done; return 1; }`;
