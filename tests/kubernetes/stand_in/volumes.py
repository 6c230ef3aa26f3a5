"""The volumes of a pod: claims, Secrets, its service account, and the annotations of the pod."""

from __future__ import annotations

import base64
import os
import re
import shutil
import tempfile
from pathlib import Path

from .api import Api, Mirror


class NotYet(Exception):
    """The pod waits for an object or an image."""


def field(pod: dict, path: str) -> str:
    """The value of a `fieldPath` of the downward API."""
    if annotation := re.fullmatch(r"metadata\.annotations\['(.*)'\]", path):
        return pod["metadata"].get("annotations", {}).get(annotation[1], "")
    section, name = path.split(".")
    return pod[section][name]


class Volumes:
    """`paths` maps the name of each volume to its directory."""

    def __init__(self, pod: dict, directory: Path):
        self.paths: dict[str, Path] = {}
        self._pod = pod
        self._directory = directory
        self._namespace = pod["metadata"]["namespace"]
        self._group = pod["spec"].get("securityContext", {}).get("fsGroup")
        self._projected: dict[str, dict[str, bytes]] = {}

    def attach_claims(self, api: Api, disks: Path) -> None:
        """Binds each claim to a directory that is named after its UID: a new claim gets an empty disk."""
        for volume in self._pod["spec"].get("volumes", []):
            if "persistentVolumeClaim" not in volume:
                continue
            name = volume["persistentVolumeClaim"]["claimName"]
            path = f"/api/v1/namespaces/{self._namespace}/persistentvolumeclaims/{name}"
            claim = api.request("GET", path)
            if claim is None or "deletionTimestamp" in claim["metadata"]:
                raise NotYet(f"the claim {name} is missing")
            api.request("PATCH", f"{path}/status", {"status": {"phase": "Bound"}})
            disk = disks / claim["metadata"]["uid"]
            (disk / "lost+found").mkdir(parents=True, exist_ok=True)
            if self._group is not None:
                os.chown(disk, 0, self._group)
                disk.chmod(0o2775)
            self.paths[volume["name"]] = disk

    def project_account(self, api: Api) -> None:
        """Creates the volume that the API server adds for a service account. Its token is never renewed."""
        namespace = f"/api/v1/namespaces/{self._namespace}"
        for volume in self._pod["spec"].get("volumes", []):
            if "projected" not in volume:
                continue
            sources = {kind: source for item in volume["projected"]["sources"] for kind, source in item.items()}
            token, authority, fields = (sources[kind] for kind in ("serviceAccountToken", "configMap", "downwardAPI"))
            pod = {"kind": "Pod", "apiVersion": "v1", **{key: self._pod["metadata"][key] for key in ("name", "uid")}}
            request = {"spec": {"expirationSeconds": token["expirationSeconds"], "boundObjectRef": pod}}
            account = self._pod["spec"]["serviceAccountName"]
            issued = api.request("POST", f"{namespace}/serviceaccounts/{account}/token", request)
            config_map = api.request("GET", f"{namespace}/configmaps/{authority['name']}")
            if issued is None or config_map is None:
                raise NotYet(f"the service account {account} or the ConfigMap {authority['name']} is missing")
            files = {token["path"]: issued["status"]["token"]}
            files.update({item["path"]: config_map["data"][item["key"]] for item in authority["items"]})
            files.update({item["path"]: field(self._pod, item["fieldRef"]["fieldPath"]) for item in fields["items"]})
            encoded = {path: text.encode() for path, text in files.items()}
            self._publish(volume["name"], encoded, volume["projected"]["defaultMode"])

    def project(self, secrets: Mirror) -> None:
        """Creates or updates the files of all other volumes."""
        for volume in self._pod["spec"].get("volumes", []):
            if source := volume.get("secret"):
                data = (secrets.find(self._namespace, source["secretName"]) or {}).get("data", {})
                items = [item for item in source["items"] if item["key"] in data]
                if items != source["items"] and not source.get("optional"):
                    raise NotYet(f"the Secret {source['secretName']} is missing or incomplete")
                files = {item["path"]: base64.b64decode(data[item["key"]]) for item in items}
            elif source := volume.get("downwardAPI"):
                items = source["items"]
                files = {item["path"]: field(self._pod, item["fieldRef"]["fieldPath"]).encode() for item in items}
            elif "persistentVolumeClaim" in volume or "projected" in volume:
                continue
            else:
                raise NotImplementedError(f"the stand-in has no such volume: {volume}")
            if self._projected.get(volume["name"]) != files:
                self._publish(volume["name"], files, source["defaultMode"])

    def _publish(self, name: str, files: dict[str, bytes], mode: int) -> None:
        """Replaces all files at once, as the kubelet does: each is a link into the link `..data`."""
        directory = self.paths[name] = self._directory / name
        directory.mkdir(parents=True, exist_ok=True)
        current, new = directory / "..data", Path(tempfile.mkdtemp(prefix="..", dir=directory))
        new.chmod(0o755)
        for file, content in files.items():
            (new / file).write_bytes(content)
            os.chown(new / file, 0, self._group or 0)
            (new / file).chmod(mode if self._group is None else mode | 0o440)
        old = current.resolve() if current.exists() else None
        (directory / "..data_tmp").symlink_to(new.name)
        (directory / "..data_tmp").replace(current)
        if old:
            shutil.rmtree(old)
        else:
            for file in files:
                (directory / file).symlink_to(f"..data/{file}")
        self._projected[name] = files
