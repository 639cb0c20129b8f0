/** Repeats the DNAT tests on Debian's kernel, because conntrack's behaviour differs between Linux releases. */
import "../../unit/kernel/conntrack.root.test.ts";
import "../../unit/network/balancer/mesh.root.test.ts";
import "../../unit/network/balancer/ports.root.test.ts";
import "../../unit/network/balancer/vip.root.test.ts";
import "../../unit/network/nft-diff.root.test.ts";
