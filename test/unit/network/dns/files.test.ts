import assert from "node:assert/strict";
import { test } from "node:test";
import { hostsFile, parseResolvConf, resolvConf } from "../../../../src/network/dns/files.ts";
import { hostDns, hostServers } from "../../../../src/network/dns/host-dns.ts";

const none = { servers: [], search: [], options: [] };
const host = parseResolvConf(
  "# comment\nsearch example.com corp\nnameserver 127.0.0.53\nnameserver 192.0.2.53 ; x\noptions edns0\n",
);

test("resolv.conf: embedded resolver, the default bridge's, the host's", () => {
  assert.equal(
    resolvConf("embedded", none, host),
    "search example.com corp\nnameserver 127.0.0.11\noptions edns0 ndots:0\n",
  );
  assert.equal(resolvConf("direct", none, host), "search example.com corp\nnameserver 192.0.2.53\noptions edns0\n");
  assert.equal(
    resolvConf("host", none, host),
    "search example.com corp\nnameserver 127.0.0.53\nnameserver 192.0.2.53\noptions edns0\n",
  );
  const user = { servers: ["198.51.100.1"], search: ["."], options: ["ndots:3"] };
  assert.equal(resolvConf("embedded", user, host), "nameserver 127.0.0.11\noptions ndots:3\n");
  assert.equal(resolvConf("direct", user, host), "nameserver 198.51.100.1\noptions ndots:3\n");
  const loopbackOnly = parseResolvConf("nameserver ::1\nnameserver 127.0.0.1\n");
  assert.equal(resolvConf("direct", none, loopbackOnly), "nameserver 8.8.8.8\nnameserver 8.8.4.4\n");
});

test("on the default bridge a container gets the servers that it can reach", () => {
  const mixed = parseResolvConf("nameserver 2001:db8::53\nnameserver fe80::1%eth0\nnameserver 192.0.2.53\n");
  const of = (ipv4: boolean, ipv6: boolean, host = mixed) => resolvConf("direct", none, host, { ipv4, ipv6 });
  assert.equal(of(true, false), "nameserver 192.0.2.53\n");
  assert.equal(of(true, true), "nameserver 2001:db8::53\nnameserver 192.0.2.53\n");
  assert.equal(of(false, true), "nameserver 2001:db8::53\n");
  const onlySix = parseResolvConf("nameserver 2001:db8::53\n");
  assert.equal(of(true, false, onlySix), "nameserver 8.8.8.8\nnameserver 8.8.4.4\n");
  assert.match(of(false, true, parseResolvConf("")), /^(nameserver 2001:\S+\n){2}$/);
});

test("behind systemd-resolved's stub are the real servers", () => {
  const stub = parseResolvConf("nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch corp\n");
  const real = parseResolvConf("nameserver 192.0.2.53\nsearch corp\n");
  const found = hostDns(stub, () => real);
  assert.deepEqual([found.own, found.real], [stub, real]);
  assert.deepEqual(hostServers(found), ["127.0.0.53", "192.0.2.53"], "the stub knows the split DNS routes");
  assert.equal(hostDns(stub, () => parseResolvConf("")).real, stub, "while it knows no server itself");
  const dnsmasq = parseResolvConf("nameserver 127.0.0.1\n");
  assert.equal(hostDns(dnsmasq, () => real).real, dnsmasq, "another program's");
});

test("hosts: loopback names, extra hosts, the container's own address on each network", () => {
  const text = hostsFile({
    hostname: "box",
    domainname: "example.com",
    addresses: ["10.0.1.3", "172.20.0.2"],
    extraHosts: ["db:10.1.1.1", "six=fd00::1", "gw:host-gateway", "broken"],
    hostGateway: ["172.17.0.1"],
  });
  assert.equal(
    text,
    `127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::\tip6-localnet
ff00::\tip6-mcastprefix
ff02::1\tip6-allnodes
ff02::2\tip6-allrouters
10.1.1.1\tdb
fd00::1\tsix
172.17.0.1\tgw
10.0.1.3\tbox.example.com box
172.20.0.2\tbox.example.com box
`,
  );
});

test("hosts: no IPv6 lines if the user has disabled IPv6", () => {
  const input = { hostname: "box", domainname: "", addresses: ["10.0.1.3"], hostGateway: ["172.17.0.1", "fd00::1"] };
  assert.equal(
    hostsFile({ ...input, extraHosts: ["gw:host-gateway"], withoutIpv6: true }),
    "127.0.0.1\tlocalhost\n172.17.0.1\tgw\n10.0.1.3\tbox\n",
  );
});
