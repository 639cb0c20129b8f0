/** The tests of translated connections once more, on Debian's own kernel: how they are tracked differs between releases of Linux. */
import "../../unit/kernel/conntrack.root.test.ts";
import "../../unit/network/balancer/mesh.root.test.ts";
import "../../unit/network/balancer/ports.root.test.ts";
import "../../unit/network/balancer/vip.root.test.ts";
import "../../unit/network/nft-diff.root.test.ts";
