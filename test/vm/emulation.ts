/**
 * How QEMU emulates a machine of any architecture. It has one CPU, because keeping a second one coherent costs more than it
 * gains. While that CPU works, the clock advances by 1 ns per instruction, however slow the emulation or busy the host is.
 * The engines' own timeouts, which no test can scale, then expire as on a small real machine.
 */
export const emulation = ["-accel", "tcg", "-smp", "1", "-icount", "shift=0"];
