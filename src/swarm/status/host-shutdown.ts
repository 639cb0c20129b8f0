/** The error of a task that its agent has stopped for an orderly shutdown of the host. Managers compare it, so it must not change. */
export const HOST_SHUTDOWN_ERROR = "the host went down";

/** A label of a node: when `skein hosts reboot` began with it, in RFC 3339. Alerts are delayed meanwhile. */
export const REBOOT_SINCE = "skein-hosts.reboot-since";
