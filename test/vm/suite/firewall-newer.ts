/** Firewall verdicts of Skein and a newer Docker Engine, on a kernel where Docker's routing mesh works. */
// @user-mode
import { firewallSuite } from "../../parity/firewall/suite.ts";

firewallSuite("fwn", "10.231.2.0/24", "nft");
