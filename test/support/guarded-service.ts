/** The job that a release must do on every platform: a service on an overlay network, with a policy and a published port. */

/** Shell commands for a manager with the image box:1. `constraint` places the service. */
export const createGuardedService = (constraint = "node.role==manager"): string => `set -e
docker network create -d overlay --attachable net
docker service create -d --no-resolve-image --name web --network net --constraint ${constraint} -p 8080:80 --init \\
  --label skein.policy.80.from=container:friend box:1 httpd -f -p 80 -h /etc
for name in friend stranger; do docker run -d --name $name --network net --init box:1 sleep 1d; done`;

/** Prints the task's host name if the container may call the service. */
export const callFrom = (container: "friend" | "stranger", timeoutSeconds = 3): string =>
  `docker exec ${container} /bin/busybox timeout ${timeoutSeconds} wget -qO- http://web/hostname`;
