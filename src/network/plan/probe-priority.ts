/**
 * The packet priorities by which Skein's tables recognize the probes of `skein trace`. Only a table outside the container
 * can set them, because a veth resets the priority.
 */

/** The flow log does not record the packet. */
export const PROBE_PRIORITY = "736b:1";
/** Also, `to` labels let it pass, as they would once the task has resolved the name. */
export const ADMITTED_PRIORITY = "736b:2";
