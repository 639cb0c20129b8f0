/** The error of a task that its agent has stopped for an orderly shutdown of the host. Managers compare it, so it must not change. */
export const HOST_SHUTDOWN_ERROR = "the host went down";
