/** An encrypted network with a newer Docker Engine as a worker of Skein: over IPv6, on another data path port than Docker's own. */
// @user-mode
import { encryptedSuite } from "../encrypted.ts";

encryptedSuite({
  title: "a newer Docker managed by Skein over IPv6",
  name: "vmj",
  subnet: "10.112.0.0/24",
  dockerd: "worker-1",
  newer: true,
  addresses: { manager: "fd98::1", "worker-1": "fd98::2", "worker-2": "fd98::3" },
  networks: { sealed: { option: "encrypted", mtu: 1404 } },
});
