/** The rarely used parts of `skein doctor`. They are a separate bundle, because they load much of the engine. */
export { reportWithoutDaemon } from "../../diagnostics/doctor/without-daemon.ts";
export { writeBundle } from "./bundle.ts";
