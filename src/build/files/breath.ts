export { breather } from "../../base/yield.ts";
