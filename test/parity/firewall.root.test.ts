/** Firewall verdicts with iptables-legacy. `vm/suite/firewall-newer.ts` has iptables-nft, ufw and Docker's routing mesh. */
import { firewallSuite } from "./firewall/suite.ts";

firewallSuite("fwl", "10.231.1.0/24", "legacy");
