/** Debian's ufw, unpacked and never installed. */
import { debianLatest } from "./debian-latest.ts";

/** The first call needs a network. */
export const unpackedUfw = (): string => debianLatest("ufw", ["ufw"], "bookworm");

/** Shell commands that give a lab host its own copy of ufw in `$UFW`, with the default rules. */
export const copyUfw = (): string => `cp -a ${unpackedUfw()} $UFW
cp $UFW/usr/share/ufw/iptables/*.rules $UFW/etc/ufw
printf 'ENABLED=no\\nLOGLEVEL=off\\n' >$UFW/etc/ufw/ufw.conf
sed -i "s,^IPT_SYSCTL=.*,IPT_SYSCTL=$UFW/etc/ufw/sysctl.conf," $UFW/etc/default/ufw`;

export const DEFINE_UFW = `UFW=/run/ufw
ufw() { PYTHONPATH=$UFW/usr/lib/python3/dist-packages $UFW/usr/sbin/ufw --rootdir=$UFW --datadir=$UFW "$@"; }`;
