/** Loaded before a file of tests that is to have only the processor time that nobody else wants. */
import { existsSync, readdirSync, writeFileSync } from "node:fs";
import { constants, setPriority } from "node:os";
import koffi from "koffi";

const LOW = constants.priority.PRIORITY_LOW;
/** Where there is this, the kernel shares time among sessions first, and each engine of a lab has its own. */
const SESSION = "/proc/self/autogroup";

for (const thread of readdirSync("/proc/self/task")) setPriority(Number(thread), LOW);
if (existsSync(SESSION) && koffi.load(null).func("int setsid()")() > 0) writeFileSync(SESSION, String(LOW));
