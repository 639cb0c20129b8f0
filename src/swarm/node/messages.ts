/**
 * Errors for operations that the node's state does not allow. They use Docker's texts where Docker has the same state.
 * (moby: daemon/cluster/errors.go, swarm.go)
 */
import { conflict, SkeinError, unavailable } from "../../base/errors.ts";
import { ENCRYPTION_SETTING } from "../../base/net/default-encryption.ts";
import type { UnreachableAddress } from "../types.ts";

export const LEAVING_DELETES =
  "Leaving deletes this host's swarm identity and task containers and, on a manager, its copy of the swarm's services, secrets and configs, which may be the only one.";

export const FORCING_DISCARDS =
  "--force-new-cluster removes all other managers and discards the changes that this one has not received.";

/**
 * If the node has an `error`, the user is probably trying to repair it. Docker's advice to leave the swarm is then
 * followed by a warning about what leaving deletes.
 */
export const alreadyInSwarm = (error = "") =>
  unavailable(
    'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.' +
      (error && ` ${LEAVING_DELETES} This node reports: ${error}`),
  );

export const notInSwarm = () => unavailable("This node is not part of a swarm");

export const notManager = () =>
  unavailable(
    'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.',
  );

export const notManagerButWorker = () =>
  unavailable(
    "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.",
  );

export const managerNotReady = () =>
  unavailable("This node is not a swarm manager. Manager is being prepared or has trouble connecting to the cluster.");

export const READMISSION =
  'To get a new certificate, run "docker swarm join-token" with this node\'s role on a manager, then run the command that it prints on this host. The node keeps its ID and data.';

export const certificatesExpired = () => unavailable(`Swarm certificates have expired. ${READMISSION}`);

export const selfRenewalFailed = (reason: string) =>
  unavailable(`Swarm certificates have expired. This manager failed to renew them and will retry: ${reason}`);

export const certificateLost = (reason: string) =>
  `swarm-node.key does not belong to swarm-node.crt. This node failed to recover the key's certificate and will retry: ${reason}`;

export const stateLost = (stateDir: string) =>
  `${stateDir} has a manager's data, but no state.json. To run the swarm from this data, use "docker swarm init --force-new-cluster". ` +
  `${FORCING_DISCARDS} To give the data up, use "docker swarm leave --force". ${LEAVING_DELETES}`;

export const leavingSuperseded = (dirs: readonly string[]) =>
  unavailable(
    `This node keeps the data from its time as a manager in ${dirs.join(" and ")}, which leaving deletes. Move or delete it first, or use \`--force\`.`,
  );

export const cannotReadmit = () =>
  new SkeinError("notImplemented", "this swarm's managers cannot renew an expired certificate: they run Docker");

export const duplicateNode = (reason: string) =>
  unavailable(
    `${reason}. This host runs no tasks. If it is a copy, run "docker swarm leave --force" here and join it as a new node. ${LEAVING_DELETES} ` +
      'If it replaces the other host, shut that one down, then run the command from "docker swarm join-token" here.',
  );

export const REMOVED =
  "This node was removed from the swarm, and has stopped its tasks. Their containers and volumes remain. " +
  `To use this host again, run "docker swarm leave --force" and join it as a new node. ${LEAVING_DELETES}`;

export const UNKNOWN_NODE =
  "The swarm's managers do not know this node, as happens if they were restored from a backup that is older than its join. " +
  'Its tasks keep running, unmanaged. Run "docker swarm leave --force" here, which stops them and keeps their volumes, ' +
  `then the command that "docker swarm join-token" prints on a manager. ${LEAVING_DELETES}`;

export const removedElsewhere = (addr: string) =>
  `the manager at ${addr} has removed this node from its swarm, but this manager has a quorum and keeps running. ` +
  `If the swarm has split in two, choose the side to keep. Run "docker swarm leave --force" on the other side's nodes, and join them again. ${LEAVING_DELETES}`;

export function addressGone(addresses: readonly string[], isManager: boolean, isOnlyManager: boolean): string {
  const command = isOnlyManager
    ? '"docker swarm init --force-new-cluster --advertise-addr ADDRESS"'
    : `the command from "docker swarm join-token ${isManager ? "manager" : "worker"}" with "--advertise-addr ADDRESS"`;
  return (
    `this node uses ${addresses.join(" and ")} in the swarm, but the host no longer has that address, so other nodes cannot reach it. ` +
    `Restore the address, or run ${command} on this host; the node keeps its ID and data`
  );
}

export const notLocked = () => conflict("swarm is not locked");

export const joinTimeout = () =>
  unavailable(
    'Timeout was reached before node joined. The attempt to join the swarm will continue in the background. Use the "docker info" command to see the current swarm status of your node.',
  );

export function joinedUnreached(address: string, { seen, reachesSeen }: UnreachableAddress): SkeinError {
  const remedy = reachesSeen
    ? `The manager does reach it at ${seen}, so repeat this command with --advertise-addr ${seen}.`
    : seen === address
      ? "Allow TCP and UDP port 7946 and the data path port, by default UDP 4789, between all nodes; this node then gets such tasks by itself."
      : `Its connections come from ${seen}, so it seems to be behind NAT. Either repeat this command with an --advertise-addr that all nodes reach, such as a VPN's, or run "docker swarm leave" here and "skein swarm encryption wireguard" on a manager, and join again as a worker.`;
  return unavailable(
    `This node joined the swarm, but gets no task on an overlay network, because the manager cannot connect to TCP port 7946 of ${address}. ${remedy}`,
  );
}

export const joinFailed = (reason: string) => `this host failed to join the swarm: ${reason}`;

export const promotionWaits = (reason: string) =>
  `This node's manager has not started yet, and keeps trying: ${reason}`;

export const locked = () =>
  unavailable(
    'Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.',
  );

export const leavingLocked = () =>
  unavailable(
    `Swarm is encrypted and locked. Please unlock it first or use \`--force\` to ignore this message. ${LEAVING_DELETES}`,
  );

/** The error for a manager that tries to leave without --force. The counts in `managers` include this manager. */
export function leavingManager(managers: { reachable: number; unreachable: number } | undefined): SkeinError {
  let text = "You are attempting to leave the swarm on a node that is participating as a manager. ";
  if (!managers) {
    text += "Doing so may lose the consensus of your cluster. ";
  } else {
    const { reachable, unreachable } = managers;
    const total = reachable + unreachable;
    const losesQuorum = reachable - 1 < Math.floor((total - 1) / 2) + 1 || total <= 2;
    if (losesQuorum) {
      if (reachable === 1 && unreachable === 0) {
        text +=
          "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message. ";
        return unavailable(text);
      }
      text += `Removing this node leaves ${reachable - 1} managers out of ${total}. Without a Raft quorum your swarm will be inaccessible. `;
    }
  }
  text +=
    "The only way to restore a swarm that has lost consensus is to reinitialize it with `--force-new-cluster`. Use `--force` to suppress this message.";
  return unavailable(managers ? text : `${text} ${LEAVING_DELETES}`);
}

export const cannotEncrypt = (obstacle: string) =>
  new SkeinError(
    "invalid",
    `the new swarm would encrypt its networks with WireGuard, but ${obstacle}. To create it without encryption, set "${ENCRYPTION_SETTING}": "none" in /etc/skein/skeind.json and restart skeind`,
  );

export const STORE_UNUSABLE = "This manager cannot use the swarm's store";
