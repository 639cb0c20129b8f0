export { VirtualClock } from "../../src/base/time/virtual-clock.ts";
