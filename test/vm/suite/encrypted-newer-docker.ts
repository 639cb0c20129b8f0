/** An encrypted network with Skein as a worker of a newer Docker Engine: over IPv6, on another data path port than Docker's own. */
// @user-mode
import { encryptedSuite } from "../encrypted.ts";

encryptedSuite({
  title: "managed by a newer Docker over IPv6",
  name: "vmi",
  subnet: "10.111.0.0/24",
  dockerd: "manager",
  newer: true,
  addresses: { manager: "fd98::1", "worker-1": "fd98::2" },
  networks: { sealed: { option: "encrypted", mtu: 1404 } },
});
