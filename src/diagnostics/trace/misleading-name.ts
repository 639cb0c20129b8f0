/**
 * Adds an explanation to a trace's verdict if the destination may not mean what the user expects: an /etc/hosts entry
 * hides its DNS record, or it is a loopback address and so refers to the source container itself. Pure.
 */
import { isLoopback } from "../../base/net/address.ts";
import { HOST_PLACE, type SourcePlan } from "../../network/trace/protocol.ts";
import { portLabel, type TraceDestination } from "./destination.ts";
import { broken, type TraceVerdict } from "./types.ts";

export function withNameExplained(
  verdict: TraceVerdict,
  source: string,
  { place, ways, hiddenByHostsFile }: Pick<SourcePlan, "place" | "ways" | "hiddenByHostsFile">,
  to: TraceDestination,
): TraceVerdict {
  const address = ways[0]?.address ?? "";
  const { cause } = verdict;
  if (hiddenByHostsFile && verdict.status === "broken") {
    const entry = `The /etc/hosts of ${source} maps ${to.host} to ${address}, which hides ${hiddenByHostsFile}`;
    if (cause !== "unknown-address") return { ...verdict, sentence: `${entry}. ${verdict.sentence}` };
    return broken(cause, `${entry}, and no container is known at that address`, "check extra_hosts or --add-host");
  }
  if (place === HOST_PLACE || !isLoopback(address)) return verdict;
  const meaning = `In ${source}, ${to.host} is the client's own container, not its host or another service`;
  if (cause !== "not-listening" && cause !== "wrong-port")
    return { ...verdict, sentence: `${meaning}. ${verdict.sentence}` };
  return broken(
    cause,
    `${meaning}, and nothing listens on port ${portLabel(to)} there`,
    "to reach another container, use its name or its service's name",
  );
}
