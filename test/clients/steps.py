"""Common docker-py calls against the engine at DOCKER_HOST. Prints one line per step: "ok NAME" or "NAME: reason"."""
import docker

client = docker.from_env()


def step(name, work):
    try:
        result = work()
        print(f"ok {name}" if result in (None, True) else f"{name}: {result!r}", flush=True)
    except Exception as error:  # a failed step does not stop the others
        print(f"{name}: {str(error).splitlines()[0] if str(error) else repr(error)}", flush=True)


def get(name):
    return client.containers.get(name)


def made():
    network = client.networks.create("pynet")
    client.volumes.create("pyvol")
    mounts = {"pyvol": {"bind": "/data", "mode": "rw"}}
    command = ["sh", "-c", "echo up; exec sleep 600"]
    client.containers.run("alpine", command, name="py", detach=True, network=network.name, volumes=mounts, labels={"x": "y"})


step("ping", client.ping)
step("version", lambda: client.version()["ApiVersion"] >= "1.41")
step("info", lambda: client.info()["OSType"] == "linux")
step("images", lambda: any("alpine:latest" in image.tags for image in client.images.list()))
step("run", lambda: client.containers.run("alpine", "echo hello", remove=True) == b"hello\n")
step("run, detached, with network and volume", made)
step("list", lambda: [each.name for each in client.containers.list(filters={"label": "x=y"})] == ["py"])
step("logs", lambda: next(get("py").logs(stream=True, follow=True)) == b"up\n")
step("exec", lambda: tuple(get("py").exec_run("sh -c 'echo said; exit 3'")) == (3, b"said\n"))
step("archive", lambda: get("py").get_archive("/etc/passwd")[1]["name"] == "passwd")
step("top", lambda: len(get("py").top()["Processes"]) >= 1)
step("stats", lambda: get("py").stats(stream=False)["memory_stats"]["usage"] > 0)
step("pause", lambda: get("py").pause() or get("py").status == "paused")
step("unpause", lambda: get("py").unpause())
step("commit", lambda: get("py").commit("pyimage").tags == ["pyimage:latest"])
step("restart", lambda: get("py").restart(timeout=0))
step("kill and wait", lambda: get("py").kill() or get("py").wait()["StatusCode"] == 137)
step("remove", lambda: get("py").remove(v=True))
step("the rest", lambda: client.images.remove("pyimage") or client.networks.get("pynet").remove() or client.volumes.get("pyvol").remove())


def missing():
    try:
        get("py")
    except docker.errors.NotFound as error:
        return error.status_code == 404
    return False


step("errors", missing)
print("end")
