/**
 * The options that are compared. A case runs in a shell in its host, where `$DIR` is a directory with a file and a submount,
 * and `$DISK` is a block device. `setup` has created the objects that the cases name.
 */

export const setup = `
mkdir -p $DIR; mount -t tmpfs -o mode=750,size=1m files $DIR; mount --make-shared $DIR
mkdir $DIR/below; mount -t tmpfs -o size=1m below $DIR/below; echo text >$DIR/file; printf 'A=file\\nB=2\\n' >$DIR/env
echo '{"defaultAction":"SCMP_ACT_ALLOW","syscalls":[{"names":["mknodat"],"action":"SCMP_ACT_ERRNO"}]}' >$DIR/seccomp.json
mkdir -p $FLAGS/{ro,inert,diverting}; mount -t tmpfs -o ro,size=1m ro $FLAGS/ro
mount -t tmpfs -o noexec,nosuid,nodev,size=1m inert $FLAGS/inert
mount -t tmpfs -o size=1m diverting $FLAGS/diverting; ln -s /mnt $FLAGS/diverting/self
docker network create --subnet 172.29.1.0/24 one
docker network create --subnet 172.29.2.0/24 -o com.docker.network.driver.mtu=1400 two
docker network create --subnet 172.29.3.0/24 --internal inner
docker network create --subnet 172.29.4.0/24 --ipv6 --subnet fd00:29:4::/64 dual
docker network create -d overlay --subnet 10.29.1.0/24 --attachable over
docker network create -d overlay --subnet 10.29.2.0/24 over2
docker network create -d overlay --subnet 10.29.3.0/24 --internal overinner
echo hidden | docker secret create password -
echo other | docker secret create token -
echo shown | docker config create settings -
docker run -d --name peer --hostname peer --ipc shareable -v shared:/data -e COLOUR=red --expose 80 probe sleep 1000d
docker exec peer mkdir /data/part`;

/** `probe` has files to cover with mounts, and `linked` has links on the way to them. `configured` also sets what an image can set. */
export const dockerfiles = {
  probe: `FROM alpine
COPY probe.sh /probe.sh
RUN mkdir -p /data /mnt /work && echo image >/data/file && chown -R 1000:1000 /data && chmod 750 /data && chmod 700 /mnt
RUN echo app:x:1000:1000::/home/app:/bin/sh >>/etc/passwd && printf 'app:x:1000:\\nstaff:x:50:app\\naudio:x:29:\\n' >>/etc/group
STOPSIGNAL SIGKILL`,
  linked: `FROM probe
RUN ln -s /missing/target /dangling && ln -s . /work/self`,
  configured: `FROM probe
ENV PATH=/bin:/usr/bin:/opt A=image HOME=/work
LABEL from=image
USER app
WORKDIR /work
VOLUME /data
EXPOSE 80 53/udp
HEALTHCHECK --interval=1h --start-interval=1h CMD true
ENTRYPOINT ["env"]`,
};

export interface Case {
  readonly name: string;
  readonly kind: "run" | "service";
  /** The options, and the image. */
  readonly options: string;
  /** The options of the `exec` that follows. */
  readonly exec?: string;
  /** The error with which the bundled crun fails to start it. */
  readonly crunError?: RegExp;
}

const run = (name: string, options: string, exec = ""): Case => ({ name, kind: "run", options, exec });
const service = (name: string, options: string): Case => ({ name: `task-${name}`, kind: "service", options });

export const cases: readonly Case[] = [
  run("plain", "probe"),
  run("image", "configured"),
  run("overrides", "-u root -w /new/dir -e A=flag -e HOME --entrypoint '' --no-healthcheck configured"),
  run("terminal", "-it probe", "-t"),
  run("terminal-user", "-t -u app probe", "-t -u nobody"),
  run("stdin", "-i --rm probe", "-i"),
  run("env", "--env-file $DIR/env -e A=flag -e EMPTY= -e HOSTNAME=other -e TERM=vt100 probe", "-e B=exec -w /tmp"),
  run("user", "-u app --group-add audio --group-add 777 probe", "-u root"),
  run("user-and-group", "-u app:audio probe", "-u 1000"),
  run("unknown-user", "-u 4242:4343 -w /new probe", "-u 4244"),
  run("names", "-h web --domainname example.test --add-host db:192.0.2.1 --add-host v6=2001:db8::1 probe"),
  run("dns", "--dns 192.0.2.53 --dns-search example.test --dns-option ndots:2 probe"),
  run("init", "--init probe"),
  run("capabilities", "--cap-add NET_ADMIN --cap-add sys_admin --cap-drop MKNOD probe"),
  run("no-capabilities", "--cap-drop ALL --security-opt no-new-privileges probe"),
  run("user-capabilities", "-u app --cap-add NET_ADMIN probe"),
  run("unconfined", "--security-opt seccomp=unconfined --security-opt systempaths=unconfined probe"),
  run("seccomp", "--security-opt seccomp=$DIR/seccomp.json --security-opt writable-cgroups=true probe"),
  run("privileged", "--privileged probe", "--privileged -u app"),
  run("read-only", "--read-only probe"),
  run("devices", "--device /dev/null:/dev/mine:r --device /dev/zero:/mnt/zero --device-cgroup-rule 'c 42:* rm' probe"),
  run("memory", "-m 64m --memory-reservation 32m --memory-swappiness 10 --oom-score-adj 500 --shm-size 8m probe"),
  run("swap", "-m 64m --memory-swap -1 --oom-kill-disable probe"),
  run("cpu", "--cpus 1.5 --cpu-shares 512 --cpuset-cpus 0 --cpuset-mems 0 --pids-limit 100 probe"),
  run(
    "quota",
    "--cpu-period 50000 --cpu-quota 40000 --device-read-bps $DISK:100mb --device-write-iops $DISK:900 probe",
  ),
  run("ulimits", "--ulimit nofile=512:1024 --ulimit core=0 --ulimit nproc=4000 --ulimit cpu=-1 probe"),
  run(
    "sysctls",
    "--sysctl net.core.somaxconn=77 --sysctl kernel.msgmax=4096 --sysctl net.ipv4.ping_group_range='1 2' probe",
  ),
  run("tmpfs", "--tmpfs /data --tmpfs /mnt:exec,size=1m,mode=711,uid=1000 --tmpfs /new --tmpfs /run:ro probe"),
  run("tmpfs-mounts", "--mount type=tmpfs,dst=/mnt --mount type=tmpfs,dst=/data,tmpfs-size=1m,tmpfs-mode=770 probe"),
  run("volumes", "-v named:/data -v /mnt -v other:/new/dir:ro --mount src=empty,dst=/work,volume-nocopy probe"),
  run("volume-options", "--mount src=shared,dst=/mnt,volume-subpath=part --mount src=ram,dst=/data,$RAM probe"),
  run("volumes-from", "--volumes-from peer:ro probe"),
  run("binds", "-v $DIR:/mnt -v $DIR:/data:ro -v $DIR/file:/etc/file -v $DIR/env:/etc/hosts:ro probe"),
  run("propagation", "-v $DIR:/mnt:rshared -v $DIR:/data:rslave,ro -v $DIR:/work:private,z probe"),
  run(
    "recursion",
    "--mount $BIND,dst=/mnt,bind-recursive=disabled --mount $BIND,dst=/data,ro,bind-recursive=writable probe",
  ),
  run("source-flags", "-v $FLAGS/ro:/mnt -v $FLAGS/inert:/data -v $FLAGS/inert:/work:ro probe"),
  run("diverted-read-only", "--tmpfs /mnt -v $FLAGS/diverting:/work/self:ro linked"),
  { ...run("dangling-link", "-v $DIR:/dangling/below linked"), crunError: /creating .*dangling/ },
  run("covered-defaults", "-v $DIR:/dev/shm --tmpfs /tmp -v $DIR/file:/tmp/deep/file probe"),
  run("host-namespaces", "--pid host --ipc host --uts host --cgroupns host probe"),
  run("private-namespaces", "--ipc none --cgroupns private probe"),
  run("shareable", "--ipc shareable probe"),
  run("joined", "--pid container:peer --ipc container:peer --network container:peer probe"),
  run("host-network", "--network host probe"),
  run("no-network", "--network none probe"),
  run("network", "--network one --ip 172.29.1.9 --network-alias www --mac-address 02:00:00:00:00:09 probe"),
  run("networks", "--network name=two,gw-priority=1 --network name=one,driver-opt=$IFNAME=lan0 --dns 192.0.2.53 probe"),
  run("internal", "--network inner probe"),
  run("ipv6", "--network dual probe"),
  run("attachable", "--network over probe"),
  run("ports", "-p 8080:80 -p 127.0.0.1:5353:53/udp --expose 90-91 probe"),
  run("link", "--link peer:db probe"),
  run(
    "metadata",
    `-l a=b --annotation c=d --restart on-failure:3 --stop-timeout 1 --log-driver local --log-opt max-size=1m
     --health-cmd true --health-interval 1h --health-start-interval 1h --health-retries 2 probe`,
  ),
  service("plain", "probe"),
  service("image", "--no-healthcheck configured"),
  service("overlay", "--network over probe"),
  service("overlays", "--network name=over2,alias=www --network over --endpoint-mode dnsrr probe"),
  service("internal", "--network overinner probe"),
  service("ingress", "--network over -p 8081:80 probe"),
  service("host-port", "--mode global -p mode=host,published=8082,target=80 probe"),
  service("host-network", "--network host probe"),
  service("secrets", "--secret password --secret src=token,target=own,uid=1000,mode=0400 --config settings probe"),
  service("secret-twice", "--secret password --secret src=password,target=own,uid=1000,mode=0400 probe"),
  service(
    "mounts",
    `--mount src=task,dst=/data --mount dst=/anonymous --mount $BIND,dst=/mnt,ro --mount type=tmpfs,dst=/work,tmpfs-size=1m
     --read-only probe`,
  ),
  service(
    "process",
    `-u app --group audio -w /work -e 'SLOT={{.Task.Slot}}' --init -t --cap-add NET_ADMIN --cap-drop CHOWN
     --container-label a=b -l c=d --stop-grace-period 1s --log-opt max-size=1m --log-driver json-file probe`,
  ),
  service(
    "names",
    `--hostname '{{.Service.Name}}' --host db:192.0.2.1 --dns 192.0.2.53 --dns-search example.test --dns-option ndots:2
     --network over probe`,
  ),
  service(
    "limits",
    `--limit-cpu 1.5 --limit-memory 64m --limit-pids 100 --reserve-cpu 0.1 --reserve-memory 16m --ulimit nofile=512:1024
     --sysctl net.core.somaxconn=77 --oom-score-adj 300 probe`,
  ),
];

/** Abbreviations in the options. */
export const variables = {
  DIR: "/run/files",
  FLAGS: "/run/flags",
  BIND: "type=bind,src=/run/files",
  RAM: "volume-opt=type=tmpfs,volume-opt=device=tmpfs,volume-opt=o=size=1m,volume-label=a=b",
  IFNAME: "com.docker.network.endpoint.ifname",
};
