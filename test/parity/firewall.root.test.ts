/** Firewall verdicts with both variants of iptables. `vm/suite/firewall-newer.ts` adds those of Docker's routing mesh. */
import { firewallSuite } from "./firewall/suite.ts";

for (const variant of ["nft", "legacy"] as const) firewallSuite("fwl", "10.231.1.0/24", variant);
