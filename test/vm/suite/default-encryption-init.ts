/** `docker swarm init` on a globally routable address, with a kernel that has WireGuard. */
// @user-mode
// @slowed-clock
import assert from "node:assert/strict";
import { hasKernelFeature } from "../../../src/kernel/feature.ts";

assert.ok(hasKernelFeature("wireguard"));
await import("../../e2e/swarm-init.root.test.ts");
