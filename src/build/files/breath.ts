export { createYielder as breather } from "../../base/yield.ts";
