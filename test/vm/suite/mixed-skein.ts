/** A mixed swarm managed by Skein, on a kernel with IPVS, where Docker's load balancer works too. */
import { mixedSuite } from "../mixed.ts";

mixedSuite("a mixed swarm managed by Skein, with IPVS", "vmx", "10.184.0.0/24", "skeind");
