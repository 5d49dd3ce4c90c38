"""A real API server takes the commands of docs/operate/install.md, and real nodes run on what a kubelet would make of the stored objects.

No pod runs. Each node gets a machine with its container's arguments, user and mounts. The first start is before any name resolves, on an
empty volume that everybody may write to. The second is after the volume was given to the fsGroup, with the secret in its default mode. The Job
founds the cluster in between. After that the volumes are emptied, and the nodes only wait. The real controllers judge the disruption budget.
"""

import base64
import json
import os
import shutil
import subprocess
import urllib.request

import pytest
from kit import ROOT, SIX_NODES, TERCET, wait_for
from kit.installation import EDIT
from kit.machines import PATH, Machine, blocks_of, isolate, sh

API_SERVER = """
openssl genrsa -out accounts.key 2048
token=$(openssl rand -hex 16)
echo "$token,trial,1,system:masters" > tokens.csv
kubectl config set-cluster trial --server https://127.0.0.1:6443 --certificate-authority serving/apiserver.crt
kubectl config set-credentials trial --token "$token"
kubectl config set-context trial --cluster trial --user trial
kubectl config use-context trial
etcd --data-dir etcd > etcd.log 2>&1 &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 10.77.0.254 --cert-dir serving \
    --token-auth-file tokens.csv --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer trial \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key > api-server.log 2>&1 &
"""
CONTROLLERS = """
kube-controller-manager --kubeconfig .kube/config --leader-elect=false --secure-port 0 \
    --controllers statefulset,job,disruption,serviceaccount > controllers.log 2>&1 &
"""
READY = json.dumps({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}})


class Pod:
    """What a kubelet does for the template of a StatefulSet or a Job, on a machine."""

    def __init__(self, machine, owner, stored):
        self.machine, self.stored, self.process = machine, stored, None
        self.spec, self.labels = owner["spec"]["template"]["spec"], owner["spec"]["template"]["metadata"]["labels"]
        (self.container,) = self.spec["containers"]
        self.log = machine.dir / f"{machine.name}.log"
        machine.sh(f"ln -s {machine.dir.parent}/bin/tercet /usr/local/bin/tercet")

    def check_service(self):
        """The Service must lead to this pod's ports."""
        service = self.stored["Service", f"tercet-{self.machine.name}"]["spec"]
        assert service["selector"].items() <= self.labels.items() and self.labels["tercet/node"] == self.machine.name
        assert service["publishNotReadyAddresses"]
        assert {port["targetPort"] for port in service["ports"]} <= {port["containerPort"] for port in self.container["ports"]}

    def project(self, volume, path, secret_mode):
        """Writes a secret or a config map as the kubelet does: links into ..data, which is a link itself."""
        if "secret" in volume:
            data = self.stored["Secret", volume["secret"]["secretName"]]["data"]
            files, mode = {name: base64.b64decode(text) for name, text in data.items()}, secret_mode or volume["secret"]["defaultMode"]
        else:
            data = self.stored["ConfigMap", volume["configMap"]["name"]]["data"]
            files, mode = {name: text.encode() for name, text in data.items()}, volume["configMap"]["defaultMode"]
        made = self.machine.dir / volume["name"]
        shutil.rmtree(made, ignore_errors=True)
        (made / "..1").mkdir(parents=True)
        (made / "..data").symlink_to("..1")
        for name, content in files.items():
            (made / "..1" / name).write_bytes(content)
            (made / "..1" / name).chmod(mode)
            (made / name).symlink_to(f"..data/{name}")
        group = self.spec["securityContext"]["fsGroup"]
        self.machine.sh(f"chgrp -R {group} {made}; mkdir -p {path}; umount -q {path} || true; mount --bind -o ro {made} {path}")

    def start(self, secret_mode=None):
        security, volumes = self.spec["securityContext"], {volume["name"]: volume for volume in self.spec["volumes"]}
        for mount in self.container["volumeMounts"]:
            path = mount["mountPath"]
            if mount["name"] in volumes:
                self.project(volumes[mount["name"]], path, secret_mode)
            else:
                self.machine.sh(f"chgrp -R {security['fsGroup']} {path}; chmod -R ug+rwX {path}; find {path} -type d -exec chmod g+s {{}} +")
        user = ["setpriv", f"--reuid={security['runAsUser']}", f"--regid={security['runAsGroup']}", f"--groups={security['fsGroup']}"]
        env = {"PATH": PATH} | {variable["name"]: variable["value"] for variable in self.container.get("env", [])}
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([*self.machine.enter, *user, "tercet", *self.container["args"]], env=env, stderr=log)

    def probe(self):
        """The status of the readiness probe, or None without an answer."""
        assert self.process.poll() is None, self.log.read_text()
        probe = self.container["readinessProbe"]["httpGet"]
        (port,) = [port["containerPort"] for port in self.container["ports"] if port["name"] == probe["port"]]
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            return direct.open(f"http://{self.machine.address}:{port}{probe['path']}", timeout=5).status
        except OSError as error:
            return getattr(error, "code", None)


def check_budget(here):
    """While one node has no pod at all, no other one may be evicted. The Job's pod does not count."""

    def evict(name):
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": f"tercet-{name}-0"}})
        return here(f"echo '{eviction}' | kubectl create --raw '/api/v1/namespaces/tercet/pods/tercet-{name}-0/eviction?dryRun=All' -f - 2>&1 || true")

    def healthy():
        return json.loads(here("kubectl -n tercet get pdb tercet -o json"))["status"]["currentHealthy"]

    here(CONTROLLERS)
    wait_for("the controllers make seven pods", lambda: len(here("kubectl -n tercet get pods -o name").split()) == 7, patience=120, pause=1)
    here(f"kubectl -n tercet get pods -o name | xargs kubectl -n tercet patch --subresource status -p '{READY}'")
    wait_for("the budget counts six", lambda: healthy() == 6, pause=1)
    assert '"Success"' in evict("b1")
    here("kubectl -n tercet scale statefulset tercet-a1 --replicas 0")
    wait_for("the budget counts five", lambda: healthy() == 5, pause=1)
    assert "disruption budget" in evict("b1")


@pytest.mark.long
@pytest.mark.root
@pytest.mark.stage("kubernetes")
def trial(dir):
    dir.chmod(0o755)
    (dir / "bin").mkdir()
    shutil.copy(TERCET, dir / "bin/tercet")
    work = shutil.copytree(ROOT / "node/deploy/kubernetes", dir / "work")
    env = {"PATH": f"{dir}/bin:{os.environ['PATH']}", "HOME": str(work)}

    def here(script):
        return sh(script, env=env, cwd=work)

    here(API_SERVER)
    wait_for("the API server is ready", lambda: here("kubectl get --raw /readyz || true") == "ok", patience=120, pause=1)
    (block,) = [block for block in blocks_of("Kubernetes") if block.startswith("# In that copy\n")]
    here(f"{EDIT}\n{block}")
    # The namespace's level of pod security only warns of a StatefulSet.
    here("kubectl create namespace dry; kubectl label namespace dry pod-security.kubernetes.io/warn=restricted")
    here("kubectl -n dry apply --dry-run=server --validate=strict --warnings-as-errors -f .")
    assert "cannot use generate name with apply" in here("kubectl -n dry apply -f once 2>&1 || true"), "only `create` founds"
    found = json.loads(here("kubectl -n tercet get jobs,statefulsets,services,secrets,configmaps -o json"))["items"]
    stored = {(item["kind"], item["metadata"]["name"]): item for item in found}

    pods = [Pod(Machine(dir, name, number), stored["StatefulSet", f"tercet-{name}"], stored) for name, number, _ in SIX_NODES]
    for pod in pods:
        pod.check_service()
        resources = pod.container["resources"]
        assert resources["limits"]["memory"] == resources["requests"]["memory"], "a node sizes its filters by the limit"
        pod.machine.disk.chmod(0o777)
        pod.start()
    for pod in pods:
        assert wait_for("an answer to the probe", pod.probe) == 503, "a node that finds no other is not ready"
    ops = Machine(dir, "ops", 9)
    for machine in [ops, *(pod.machine for pod in pods)]:
        machine.resolve({f"tercet-{pod.machine.name}.tercet.svc": pod.machine.address for pod in pods})
    here("tercet certs client --ca safe/ca --out certs/trial human/clearing.1")
    (job,) = [Pod(ops, item, stored) for item in found if item["kind"] == "Job"]
    job.start()
    assert job.process.wait(timeout=120) == 0, job.log.read_text()

    def call(arguments):
        for pod in pods:
            wait_for(f"{pod.machine.name} is ready", lambda pod=pod: pod.probe() == 200)
        return ops.sh(f"{dir}/bin/tercet {arguments} --endpoint tercet-c1.tercet.svc:7201 --certs {work}/certs/trial")

    call("journal create kept --currency CNY --business-date 2026-01-05")
    for pod in pods:
        pod.process.kill()
        pod.process.wait()
    for pod in pods:
        pod.start(secret_mode=0o644)
    assert "kept" in call("journal list")
    for pod in pods:
        assert (pod.machine.disk / "data" / pod.machine.name).stat().st_mode & 0o077 == 0, "the data is the node's alone again"
    assert "PERMISSION_DENIED" in ops.sh(f"tercet transfer --to b1 --endpoint tercet-a1.tercet.svc:7201 --certs {work}/certs/trial 2>&1 || true")

    for pod in pods:
        pod.process.kill()
        pod.process.wait()
        shutil.rmtree(pod.machine.disk / "data")
    for pod in pods:
        pod.start()
    check_budget(here)
    assert [wait_for("an answer to the probe", pod.probe) for pod in pods] == [503] * 6, "nodes on empty volumes wait"
    return "the manifests found a cluster once, its nodes start twice, and the budget keeps five of them"


def setup_module():
    isolate()
