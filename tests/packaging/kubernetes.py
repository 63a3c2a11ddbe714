"""Does with a rendered chart what Kubernetes does: starts pods, probes them, updates StatefulSets, serves Services."""

import asyncio
import itertools
import re
import shutil
import subprocess
import threading
from collections.abc import Mapping
from contextlib import closing, suppress
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import yaml

from tests.cluster.waits import wait_until
from tests.packaging.containers import BRIDGE_ADDRESS, ROOT, USER, Machine

CHART = ROOT / "packaging/helm/zkv"
RELEASE, NAMESPACE = "zkv", "shop"
DELAY_S = 1.0  # until a new name resolves, and until a Service drops a stopping pod
DNS_TTL_S = 8  # until a known name has its new address
WITHIN_S = 120
Manifest = dict[str, Any]


def helm(command: str, *options: str) -> subprocess.CompletedProcess[str]:
    release = [RELEASE] if command == "template" else []
    arguments = [command, *release, str(CHART), f"--namespace={NAMESPACE}", "--set=image.repository=zkv", *options]
    return subprocess.run(["helm", *arguments], capture_output=True, text=True, check=False)


def render(*options: str) -> dict[tuple[str, str], Manifest]:
    """The manifests by kind and name."""
    process = helm("template", *options)
    assert process.returncode == 0, process.stderr
    return {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(process.stdout) if one}


class Pod:
    """One start of a pod. `problems`: what would make Kubernetes restart or kill it."""

    def __init__(self, cluster: "Kubernetes", name: str, template: Manifest, zone: str = "") -> None:
        self.name, self.spec, self.labels = name, template["spec"], template["metadata"]["labels"]
        self.sandbox = cluster.machine.sandbox(name)
        self.is_ready = False
        self.in_service = True
        self.problems = cluster.problems
        self.process: subprocess.Popen[bytes] | None = None
        (self.container,) = self.spec["containers"]
        self._cluster, self._is_ending = cluster, threading.Event()
        self._fields = {"metadata.name": name, "metadata.labels['topology.kubernetes.io/zone']": zone}
        assert self.spec["securityContext"]["runAsUser"] == self.spec["securityContext"]["fsGroup"] == USER

    def start(self, container: Manifest) -> subprocess.Popen[bytes]:
        environment: dict[str, str] = {}
        for source in container.get("envFrom", ()):
            environment |= self._cluster.secrets[source["secretRef"]["name"]]
        for one in container["env"]:
            field = one.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath")
            environment[one["name"]] = self._fields[field] if field else one["value"]
        words = [*container["command"], *container.get("args", ())]
        command = [re.sub(r"\$\((\w+)\)", lambda found: environment[found[1]], word) for word in words]
        mounts = {one["mountPath"]: self._volume(one["name"]) for one in container["volumeMounts"]}
        return self.sandbox.start(command, environment, mounts)

    def _volume(self, name: str) -> Path:
        volume = next((one for one in self.spec["volumes"] if one["name"] == name), {})  # {}: of a claim template
        claim = volume.get("persistentVolumeClaim", {}).get("claimName")
        path = self._cluster.machine.volume(claim or f"{name}-{self.name}")
        if secret := volume.get("secret"):
            content = self._cluster.secrets[secret["secretName"]]
            for item in secret.get("items", [{"key": key, "path": key} for key in content]):
                (path / item["path"]).write_text(content[item["key"]])
                (path / item["path"]).chmod(secret["defaultMode"])
        return path

    def run(self) -> None:
        """Run the containers, and probe until the pod is deleted."""
        for container in self.spec.get("initContainers", ()):
            self.process = self.start(container)
            if self.process.wait():
                self.problems.append(f"{self.name}: {container['name']} has failed")
                return
        self.process = self.start(self.container)
        threading.Thread(target=self._probe, args=("livenessProbe",), daemon=True).start()
        self._probe("readinessProbe")

    def restart(self) -> None:
        """The container crashes. Its next start runs no init container."""
        self.process.kill()
        self.process.wait()
        self.process = self.start(self.container)

    def port(self, name: str) -> int:
        return next(one["containerPort"] for one in self.container["ports"] if one["name"] == name)

    def get(self, path: str, port: str = "metrics", timeout_s: float = 5) -> tuple[int, str]:
        connection = HTTPConnection(self.sandbox.address, self.port(port), timeout=timeout_s)
        with closing(connection), suppress(OSError):
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode().strip()
        return 0, ""

    def _probe(self, kind: str) -> None:
        probe, failures = self.container[kind], 0
        self._is_ending.wait(probe.get("initialDelaySeconds", 0))
        while not self._is_ending.wait(probe["periodSeconds"]):
            status, _ = self.get(probe["httpGet"]["path"], probe["httpGet"]["port"], probe["timeoutSeconds"])
            failures = 0 if status == 200 else failures + 1
            has_failed = failures >= probe["failureThreshold"]
            if kind == "readinessProbe" and (has_failed or not failures):
                self.is_ready = not has_failed
            elif kind == "livenessProbe" and has_failed:
                self.problems.append(f"{self.name} fails its liveness probe")

    def delete(self, *, kills: bool = False) -> None:
        self._is_ending.set()
        threading.Timer(DELAY_S, setattr, (self, "in_service", False)).start()
        self.process.kill() if kills else self.process.terminate()
        if self.process.wait(self.spec["terminationGracePeriodSeconds"]) and not kills:
            self.problems.append(f"{self.name} has ended with status {self.process.returncode}")
        self.sandbox.close()


class Kubernetes:
    """The pods of a release. `secrets`: the content of each Secret."""

    def __init__(
        self, machine: Machine, manifests: Mapping[tuple[str, str], Manifest], secrets: Mapping[str, dict[str, str]]
    ) -> None:
        self.machine, self.manifests, self.secrets = machine, manifests, secrets
        self.pods: dict[str, Pod] = {}
        self.problems: list[str] = []
        self._turns = itertools.count()
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def _set_of(self, pod: str) -> Manifest:
        return self.manifests["StatefulSet", pod.rpartition("-")[0]]["spec"]

    def names(self, *roles: str) -> list[str]:
        sets = {role: self.manifests["StatefulSet", f"{RELEASE}-{role}"]["spec"] for role in roles}
        return [f"{RELEASE}-{role}-{index}" for role in roles for index in range(sets[role]["replicas"])]

    def create(self, *names: str) -> None:
        """Start pods of StatefulSets together. Their names resolve before they are ready."""
        for name in names:
            spec = self._set_of(name)
            assert spec["podManagementPolicy"] == "Parallel"
            assert self.manifests["Service", spec["serviceName"]]["spec"]["publishNotReadyAddresses"]
            delay_s = DNS_TTL_S if name in self.pods else DELAY_S
            pod = self.pods[name] = Pod(self, name, spec["template"], zone=f"zone-{name[-1]}")
            host = f"{name}.{spec['serviceName']}.{NAMESPACE}.svc.cluster.local"
            threading.Timer(delay_s, self.machine.set_name, (host, pod.sandbox.address)).start()
            threading.Thread(target=pod.run, daemon=True).start()

    def wait_until_available(self, *names: str) -> None:
        """As updates of a Parallel StatefulSet and disruption budgets, which ignore `minReadySeconds`."""

        def is_available(name: str) -> bool:
            assert self.problems == [], self.problems
            return self.pods[name].is_ready

        wait_until(lambda: all(map(is_available, names)), f"{names} are available", within_s=WITHIN_S)

    def roll(self, role: str) -> None:
        """A rolling update: from the last pod to the first, each after the previous one is available."""
        for name in reversed(self.names(role)):
            self.pods[name].delete()
            self.create(name)
            self.wait_until_available(name)

    def lose_volume(self, name: str) -> None:
        shutil.rmtree(self.machine.volume(f"data-{name}"))

    def execute(self, name: str, *command: str) -> int:
        """As `kubectl exec`. The output goes to the pod's log."""
        pod = self.pods[name]
        return pod.start(pod.container | {"command": command, "args": []}).wait(WITHIN_S)

    def run_job(self, name: str) -> int:
        """Run a pod of a CronJob, and return its exit status."""
        pod = self.pods[name] = Pod(
            self, name, self.manifests["CronJob", name]["spec"]["jobTemplate"]["spec"]["template"]
        )
        return pod.start(pod.container).wait(WITHIN_S)

    def serve(self, name: str) -> str:
        """Pass each connection to the Service on to one of its ready pods. Returns its host name."""
        spec, host = self.manifests["Service", name]["spec"], f"{name}.{NAMESPACE}.svc.cluster.local"
        for port in spec["ports"]:
            forward = partial(self._forward, spec["selector"], port["targetPort"])
            listening = asyncio.start_server(forward, BRIDGE_ADDRESS, port["port"])
            asyncio.run_coroutine_threadsafe(listening, self._loop).result()
        self.machine.set_name(host, BRIDGE_ADDRESS)
        return host

    def expose(self, port: int) -> str:
        """Let pods reach a server on the loopback address. Returns its HOST:PORT for them."""
        listening = asyncio.start_server(partial(_relay, "127.0.0.1", port), BRIDGE_ADDRESS, port)
        asyncio.run_coroutine_threadsafe(listening, self._loop).result()
        return f"{BRIDGE_ADDRESS}:{port}"

    async def _forward(
        self, selector: dict[str, str], port: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        selected = [pod for pod in [*self.pods.values()] if selector.items() <= pod.labels.items()]
        ready = [pod for pod in selected if pod.in_service and pod.is_ready]
        with closing(writer):
            if ready:
                pod = ready[next(self._turns) % len(ready)]
                await _relay(pod.sandbox.address, pod.port(port), reader, writer)


async def _relay(host: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError):
        far_reader, far_writer = await asyncio.open_connection(host, port)
        await asyncio.gather(_copy(reader, far_writer), _copy(far_reader, writer))


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError):
        while data := await reader.read(65_536):
            writer.write(data)
            await writer.drain()
