/** The commands that each CLI runs, and their expected output. */

/** A shell command, which must exit with 0, and a pattern for its output. */
export type Step = readonly [line: string, expected: RegExp];

const any = /^/;

export const dockerSteps: readonly Step[] = [
  ["$docker version", /Server:[\s\S]*API version/],
  ["$docker info", /Storage Driver/],
  ["$docker images --format '{{.Repository}}'", /alpine/],
  ["$docker run --rm alpine echo hello", /^hello\n$/],
  ["echo typed | $docker run --rm -i alpine cat", /^typed\n$/],
  ["$docker run --rm alpine sh -c 'exit 7'; [ $? = 7 ]", any],
  ["$docker network create cnet", /^[0-9a-f]{64}\n$/],
  ["$docker volume create cvol", /^cvol\n$/],
  [
    "$docker run -d --name c1 --network cnet -v cvol:/data -p 127.0.0.1::80 -e A=1 -l x=y alpine sh -c 'echo up; exec sleep 600'",
    /^[0-9a-f]{64}\n$/,
  ],
  ["$docker ps --filter label=x=y --format '{{.Names}} {{.Status}}'", /^c1 Up/],
  ["$docker port c1", /80\/tcp -> 127\.0\.0\.1:\d+/],
  ["$docker logs c1", /^up\n$/],
  ["$docker exec -e B=2 c1 sh -c 'echo $A$B'", /^12\n$/],
  ["$docker run --rm --network cnet alpine ping -c 1 -w 5 c1", /1 packets received|1 received/],
  ["$docker cp $scratch/file c1:/data/file && $docker cp c1:/data/file - | tar -xO", /^hello\n$/],
  ["$docker exec c1 touch /new && $docker diff c1", /^A \/new$/m],
  ["$docker top c1", /sleep 600/],
  ["$docker stats --no-stream --format '{{.Name}}' c1", /^c1\n$/],
  ["$docker inspect -f '{{.State.Running}} {{.Config.Labels.x}}' c1", /^true y\n$/],
  ["$docker update --memory 64m --memory-swap 64m c1", /c1/],
  ["$docker pause c1 && $docker unpause c1", /c1/],
  ["$docker rename c1 c2 && $docker restart -t 0 c2", /c2/],
  ["$docker commit c2 cimage && $docker history cimage", /IMAGE/],
  ["$docker save cimage | $docker load", /Loaded image: cimage/],
  ["$docker stop -t 0 c2 && $docker wait c2", /137/],
  ["$docker events --since 5m --until 0s --filter label=x=y --format '{{.Action}}'", /create[\s\S]*start/],
  ["$docker build -t cbuilt $scratch/built && $docker run --rm cbuilt cat /what", /^made of hello$/m],
  ["$docker build -t cbuilt $scratch/built 2>&1 && $docker rmi cbuilt", /cached?\b/i],
  ["$docker rm -v c2 && $docker rmi cimage && $docker volume rm cvol && $docker network rm cnet", /cnet/],
  ["$docker system df", /Images/],
  ["$docker inspect nosuch 2>&1; [ $? = 1 ]", /No such object: nosuch/i],
  ["$docker swarm init --advertise-addr 127.0.0.1", /is now a manager/],
  ["$docker service create -q --name cs --replicas 2 alpine sleep 600", any],
  ["$docker service ls --format '{{.Name}} {{.Replicas}}'", /^cs 2\/2\n$/],
  ["$docker service scale cs=1", /converged/],
  ["$docker node ls", /Leader/],
  ["$docker service rm cs && $docker swarm leave --force", /left the swarm/],
];

/** The Dockerfile for the build steps. `file` is in the same directory. */
export const dockerfile = `FROM alpine
COPY file /file
RUN echo "made of $(cat /file)" >/what
`;

export const composeFile = `
services:
  web:
    image: alpine
    command: sleep 600
    stop_signal: SIGKILL
    networks: [front]
    volumes: ["data:/data"]
    depends_on: [store]
    environment: { A: "1" }
  made:
    build: built
    command: sleep 600
    stop_signal: SIGKILL
    networks: [front]
  store:
    image: alpine
    command: sh -c "echo stored; exec sleep 600"
    stop_signal: SIGKILL
    networks: { front: { aliases: [db] } }
networks: { front: {} }
volumes: { data: {} }
`;

export const composeSteps: readonly Step[] = [
  ["$compose -p cproject config", /alpine/],
  ["$compose -p cproject up -d --build", any],
  ["$compose -p cproject exec -T made cat /what", /^made of hello$/m],
  ["$compose -p cproject ps", /web/],
  ["$compose -p cproject exec -T web ping -c 1 -w 5 db", /1 packets received|1 received/],
  ["$compose -p cproject logs store", /stored/],
  ["$compose -p cproject up -d --scale store=2 && $compose -p cproject ps -q store | wc -l", /^2$/m],
  ["$compose -p cproject run --rm -T web sh -c 'echo A=$A'", /^A=1$/m],
  ["$compose -p cproject restart -t 0 web", any],
  ["$compose -p cproject stop -t 0 && $compose -p cproject start", any],
  [
    "$compose -p cproject down -v -t 0 && $docker ps -aq --filter label=com.docker.compose.project=cproject | wc -l",
    /^0$/m,
  ],
];

/** Debian's package `ansible` has the modules for Docker. */
export const ansibleSteps: readonly Step[] = [
  [
    `$ansible community.docker.docker_image -a "name=ansible:1 source=build build={'path':'$scratch/built'}"`,
    /CHANGED/,
  ],
  [
    "$ansible community.docker.docker_container -a 'name=played image=ansible:1 command=\"sleep 600\" published_ports=127.0.0.1::80'",
    /CHANGED/,
  ],
  ["$docker ps --filter name=played --format '{{.Image}}'", /^ansible:1\n$/],
  ["$ansible community.docker.docker_container -a 'name=played state=absent force_kill=true'", /CHANGED/],
  ["$docker rmi ansible:1", /Untagged/],
];
