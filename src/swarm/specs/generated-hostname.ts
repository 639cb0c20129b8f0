/** The host names that an engine gives to containers whose user has chosen none. */

/** Such a name is the short ID of the container that first had it. */
export const isGeneratedHostname = (name: string): boolean => /^[0-9a-f]{12}$/.test(name);

/** A program with the engine's socket may look up its own container by its host name, which must then be that container's ID. */
export const mayInspectItself = (mounts: readonly { readonly source: string }[]): boolean =>
  mounts.some(({ source }) => /\/(docker|skein)\.sock$/.test(source));
