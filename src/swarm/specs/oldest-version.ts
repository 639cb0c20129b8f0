/** The oldest Skein that can be in a swarm with this one. This module is pure. */

/** Says why a node with this version of Skein is refused. Docker's versions are all higher. */
export function outdatedNodeRefusal(version: string): string | undefined {
  if (!/^0\.[0-6]\./.test(version)) return undefined;
  return `runs Skein ${version}, and this version works only with nodes of 0.7 or later`;
}
