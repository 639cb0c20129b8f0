/**
 * A task's error is one text, which ends with the container's output. It is copied into rollouts, jobs, moves, findings
 * and events, also by older nodes, so the output is recognized by the words before it.
 */
export const quotedOutput = /\b(last log lines|health check (?:failed|exited with \d+)): \\*".*/s;
/** The error of a templated secret or config quotes its content. */
const quotedTemplate = /\b(failed to expand templated \w+ [\w.]+(?:: template: expansion(?::\d+)+)?).*/s;

/** Cuts off what a task's error quotes from its container or its secrets. */
export const withoutTaskContent = (text: string): string =>
  text.replace(quotedOutput, "$1: [omitted]").replace(quotedTemplate, "$1: [omitted]");
