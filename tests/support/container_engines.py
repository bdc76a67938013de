"""Scripts that answer as container engines do. The fields are those of Docker 20.10 and Podman 4.3."""

import json


def engine_script(component="Engine", version="27.1.0", **info):
    """Returns lines of a script for `docker`, which answer `version` and `info` and pass over other commands."""
    server = {"Components": [{"Name": component}], "Version": version, "Os": "linux", "Arch": "amd64"}
    usual = {
        "OperatingSystem": "Debian GNU/Linux 12 (bookworm)",
        "KernelVersion": "6.1.0",
        "SecurityOptions": ["name=seccomp,profile=default"],
        "DockerRootDir": "/",
        "MemoryLimit": True,
        "CgroupVersion": "2",
    }
    answers = {"version": {"Server": server}, "info": usual | info}
    return "".join(f"[ $1 = {name} ] && echo '{json.dumps(answer)}' && exit\n" for name, answer in answers.items())


DOCKER = engine_script()
ROOTLESS = engine_script(SecurityOptions=["name=rootless"])
SELINUX = engine_script(SecurityOptions=["name=selinux"])
DESKTOP = engine_script(OperatingSystem="Docker Desktop", KernelVersion="6.10.14-linuxkit")
PODMAN = engine_script("Podman Engine", "5.8.2", SecurityOptions=["name=rootless"])
