/** Encrypted networks of hosts that reach each other by IPv6. */
// @user-mode
import { encryptedSuite } from "../encrypted.ts";

encryptedSuite({
  title: "over IPv6",
  name: "vmg",
  subnet: "10.185.0.0/24",
  addresses: { manager: "fd98::1", "worker-1": "fd98::2" },
  networks: { sealed: { option: "encrypted", mtu: 1404 }, tunnel: { option: "encrypted=wireguard", mtu: 1350 } },
});
