/** Shell that rows share. */

/** Debian's registry on a port of the host: `serve 5001`, with its number in `$registry`. */
export const SERVE = `serve() {
    mkdir -p $scratch/registry-$1
    echo "{version: 0.1, storage: {filesystem: {rootdirectory: $scratch/registry-$1}}, http: {addr: '$address:$1'}}" >$scratch/$1.yml
    docker-registry serve $scratch/$1.yml >/dev/null 2>&1 & registry=$!
  }
  trap 'kill $registry' EXIT`;

/** `until_so 'COMMAND'` waits until a command says yes, half a minute at most. */
export const UNTIL = `until_so() { for n in $(seq 60); do eval "$1" && return; sleep 0.5; done; return 1; }`;
