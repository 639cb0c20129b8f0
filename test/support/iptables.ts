/** Chooses the variant of iptables without changing this machine's alternatives. */
import { mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

/** Until it is disposed of, new processes find this variant under the usual names. */
export function useIptables(variant: "nft" | "legacy"): Disposable {
  const dir = mkdtempSync(join(tmpdir(), "iptables-"));
  for (const program of ["iptables", "ip6tables"]) {
    for (const suffix of ["", "-save", "-restore"]) {
      symlinkSync(`/usr/sbin/xtables-${variant}-multi`, join(dir, program + suffix));
    }
  }
  const { PATH } = process.env;
  process.env.PATH = `${dir}:${PATH}`;
  return {
    [Symbol.dispose]() {
      process.env.PATH = PATH;
      rmSync(dir, { recursive: true });
    },
  };
}
