/** Switches the checksum offload of a lab host's interface. */
import * as libc from "../../src/kernel/libc.ts";
import type { NetNs } from "../../src/kernel/types.ts";

const [SIOCETHTOOL, ETHTOOL_SRXCSUM, ETHTOOL_STXCSUM] = [0x8946, 0x15, 0x17];

/** Like `ethtool -K eth0 rx on tx on`. */
export function setOffload(ns: NetNs, isOn: boolean): void {
  const fd = ns.run(() => libc.socket(libc.AF_INET, libc.SOCK_DGRAM, 0));
  for (const command of [ETHTOOL_SRXCSUM, ETHTOOL_STXCSUM]) {
    const request = Buffer.from(new ArrayBuffer(128));
    request.write("eth0");
    request.writeBigUInt64LE(libc.pointerTo(request) + 64n, 16);
    request.writeUInt32LE(command, 64);
    request.writeUInt32LE(Number(isOn), 68);
    libc.ioctl(fd, SIOCETHTOOL, Number(libc.pointerTo(request)));
  }
  libc.close(fd);
}
