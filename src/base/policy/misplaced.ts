/** Recognizes policy labels that are misspelt or set on the wrong object, where they would silently protect nothing. */
import { nearest } from "../spelling.ts";

const GROUP = "skein.policy";

/** Also true for near misses such as `skein.polcy.from`, `skein.policies.to` and `skein-policy.from`. */
export function isLikePolicyLabel(label: string): boolean {
  const group = label.toLowerCase().split(/[._-]/, 2).join(".");
  return group.startsWith("skein.polic") || nearest(group, [GROUP]) !== undefined;
}

const remedies = {
  service: "is a service label: set it with --label, or under deploy.labels in a stack file",
  container: "is a service label: policy is not enforced for standalone containers",
  "local network": "needs an overlay network: policy is not enforced on local networks",
};

/** `labels` are those of a service's containers, of a standalone container, or of a local network. */
export function misplacedPolicyProblem(labels: readonly string[], place: keyof typeof remedies): string | undefined {
  const label = labels.find(isLikePolicyLabel);
  return label && `${label} ${remedies[place]}`;
}
