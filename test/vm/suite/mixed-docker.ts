/** A mixed swarm managed by Docker Engine, on a kernel with IPVS, where Docker's load balancer works too. */
import { mixedSuite } from "../mixed.ts";

mixedSuite("a mixed swarm managed by the real Docker Engine, with IPVS", "vmy", "10.185.0.0/24", "dockerd");
