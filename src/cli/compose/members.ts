/** The services of a project as the commands see them, and the choice among them. This file is pure. */
import { notFound } from "../../base/errors.ts";
import { swarmServiceName } from "../deploy/translate/inputs.ts";
import type { ComposeProject } from "../deploy/translate/project.ts";

export interface ProjectMember {
  /** The name in the Compose file. */
  readonly key: string;
  /** The name in the swarm. */
  readonly name: string;
  readonly dependencies: readonly { readonly key: string; readonly condition: string; readonly restart: boolean }[];
}

/** `restarts` says whether a service has `restart: true` for a dependency. */
export const projectMembers = (
  project: ComposeProject,
  restarts: (key: string, dependency: string) => boolean = () => false,
): ProjectMember[] =>
  Object.entries(project.services).map(([key, { depends_on }]) => ({
    key,
    name: swarmServiceName(project, key),
    dependencies: Object.entries(depends_on).map(([dependency, { condition }]) => ({
      key: dependency,
      condition,
      restart: restarts(key, dependency),
    })),
  }));

/** The named members, or all if no name is given. */
export function namedMembers(members: readonly ProjectMember[], keys: readonly string[]): ProjectMember[] {
  const unknown = keys.find((key) => !members.some((member) => member.key === key));
  if (unknown !== undefined) throw notFound(`no such service: ${unknown}`);
  return members.filter(({ key }) => keys.length === 0 || keys.includes(key));
}

function closure(
  members: readonly ProjectMember[],
  first: readonly ProjectMember[],
  brings: (chosen: ProjectMember, other: ProjectMember) => boolean,
): ProjectMember[] {
  const all = new Set(first);
  for (const chosen of all) for (const other of members) if (brings(chosen, other)) all.add(other);
  return [...all];
}

export const dependsOn = (member: ProjectMember, { key }: ProjectMember): boolean =>
  member.dependencies.some((dependency) => dependency.key === key);

export const withDependencies = (members: readonly ProjectMember[], first: readonly ProjectMember[]) =>
  closure(members, first, dependsOn);

/** Adds the services that ask to be restarted with these. */
export const withRestartedDependents = (members: readonly ProjectMember[], first: readonly ProjectMember[]) =>
  closure(members, first, (chosen, other) =>
    other.dependencies.some(({ key, restart }) => restart && key === chosen.key),
  );
