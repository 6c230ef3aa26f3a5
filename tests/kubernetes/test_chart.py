"""The rendered chart, without running pods."""

from __future__ import annotations

import json

import release
import yaml
from stand_in import REPOSITORY
from stand_in.image import version

SERVICE = {"type": "LoadBalancer", "annotations": {"example.com/internal": "true"}}
ALL_OPTIONS = {
    "replicas": 7,
    "image": {"repository": "images.example.com/quorate", "tag": "1", "pullPolicy": "Always", "pullSecrets": ["pull"]},
    "settings": {"min_free_disk_bytes": 268435456, "allowed_hosts": ["a.example.com"], "storage_engine": "segments"},
    "listenAddress": "[::]",
    "storage": {"size": "20Gi", "className": "fast"},
    "service": SERVICE,
    "tls": {"serverSecret": "server", "peerSecret": "peer"},
    "access": {"adminSecret": "admin", "peerNetworkIsPrivate": True},
    "dns": {"enabled": True, "tokenSecret": "dns", "service": {**SERVICE, "clusterIP": "10.96.0.53"}},
    "consul": {"enabled": True, "tokenSecret": "consul", "rules": ["read */*", "register default/*"]},
    "eureka": {"enabled": True, "tokenSecret": "eureka", "rules": ["read default/*", "register default/*"]},
    "xds": {"enabled": True, "service": SERVICE},
    "logins": {"enabled": True},
    "backup": {"enabled": True, "every": "1h30m", "keep": 5, "tokenSecret": "backup", "storage": {"className": "slow"}},
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}, "tokenSecret": "metrics"},
    "prometheusRule": {"enabled": True, "labels": {"release": "prometheus"}, "without": ["QuorateGuardRaised"]},
    "sync": {
        "enabled": True,
        "clusterName": "east",
        "import": ["default"],
        "export": ["default/db*", "default/cache", "kube-public/*"],
        "acceptCluster": "ab" * 16,
        "tokenSecret": "sync",
    },
    "mirrors": {
        "1": {"to": "consul+https://consul.example.com", "tokenSecret": "one", "remote": {"tls": True}},
        "x" * 28 + "-tls": {
            "from": "a.example.com:7300,[2001:db8::1]:7300",
            "standby": True,
            "namespaces": ["default", "shop"],
            "allowRemoval": True,
            "tokenSecret": "long",
            "remote": {"tokenSecret": "west", "caSecret": "west", "certSecret": "west-client"},
            "resources": {"limits": {"memory": "256Mi"}},
        },
    },
    "resources": {"limits": {"memory": "1Gi"}},
    "requireSeparateNodes": True,
    "nodeSelector": {"kubernetes.io/os": "linux"},
    "tolerations": [{"key": "dedicated", "operator": "Exists"}],
    "priorityClassName": "system-cluster-critical",
    "podLabels": {"team": "platform"},
    "podAnnotations": {"example.com/owner": "platform"},
    "extraVolumes": [{"name": "probes", "configMap": {"name": "probes"}}],
    "extraVolumeMounts": [{"name": "probes", "mountPath": "/etc/probes"}],
}

SECURE = "access.adminSecret=a,tls.peerSecret=p,backup.enabled=false"
SYNC = "sync.enabled=true,sync.clusterName=east,sync.import={default}"
MIRROR = "mirrors.west.from=west.example.com"
ONLY_SYNC = f"{SYNC},sync.only=true,sync.endpoints={{quorate.example.com:7300}}"

# Each with the text that its error must contain.
WRONG_VALUES = {
    "replicas=4": "replicas",
    "replicas=0": "replicas",
    "replicas=9": "replicas",
    "replica=5": "replica",
    "tls.secret=a": "secret",
    "tls.serverSecret=Not_A_Name": "serverSecret",
    "storage.size=10": "storage/size",
    "backup.every=often": "backup/every",
    "backup.every=1s1h": "backup/every",
    "consul.rules=null": "rules",
    "eureka.rules=null": "rules",
    "settings.listen_eureka=a": "settings.listen_eureka",
    "backup.keep=0": "backup/keep",
    "dns.rules={access-manage}": "dns/rules",
    "settings.bootstrap=true": "settings.bootstrap",
    "settings.logLevel=debug": "logLevel",
    "settings.tls_mode=off": "tls_mode",
    "access.adminSecret=a": "tls.peerSecret",
    "access.adminSecret=a,tls.peerSecret=p": "backup.tokenSecret",
    f"{SECURE},settings.peer_tls_mode=optional": "peer_tls_mode",
    f"{SECURE},dns.enabled=true": "dns.tokenSecret",
    f"{SECURE},dns.enabled=true,dns.tokenSecret=a": "must differ",
    f"{SECURE},dns.enabled=true,dns.tokenSecret=t,consul.enabled=true,consul.tokenSecret=t": "must differ",
    f"{SECURE},clusterSecret=c": "clusterSecret",
    "image.tag=0.4.0": "image.tag",
    "settings.insecure=true": "settings.insecure",
    "settings.tls_names=a": "tls_names",
    "prometheusRule.enabled=true": "serviceMonitor.enabled",
    "prometheusRule.enabled=true,serviceMonitor.enabled=true,prometheusRule.without={Typo}": "Typo",
    "restore.snapshot=newest,backup.enabled=false": "backup.enabled",
    "restore.snapshot=../a,backup.enabled=true": "restore/snapshot",
    "sync.enabled=true,sync.import={a}": "sync.clusterName",
    "sync.enabled=true,sync.clusterName=east": "sync.import",
    "sync.clusterName=East": "sync/clusterName",
    "sync.import={*}": "sync/import",
    "sync.export={db}": "sync/export",
    "sync.export={*/db}": "sync/export",
    "sync.keepEmpty=1d": "sync/keepEmpty",
    "sync.leaseTtl=1s": "sync/leaseTtl",
    "sync.logLevel=loud": "sync/logLevel",
    "sync.purge=true": "sync.enabled",
    f"{SYNC},sync.purge=true,stopped=true": "stopped",
    f"{SYNC},{SECURE}": "sync.tokenSecret",
    f"{SYNC},{SECURE},sync.tokenSecret=a": "must differ",
    f"{SYNC},sync.only=true": "sync.endpoints",
    f"{SYNC},sync.caSecret=ca": "sync.only",
    f"{ONLY_SYNC},sync.credentialsSecret=c,sync.tokenSecret=t": "sync.credentialsSecret",
    f"{ONLY_SYNC},insecure=true": "insecure",
    f"{ONLY_SYNC},dns.enabled=true": "dns.enabled",
    f"{ONLY_SYNC},tls.serverSecret=s": "tls.serverSecret",
    f"{ONLY_SYNC},{MIRROR}": "mirrors",
    "mirrors.West.from=a": "West",
    "mirrors.local.from=a": "local",
    "mirrors.west.form=a": "form",
    "mirrors.west.standby=true": "`from` or `to`",
    f"{MIRROR},mirrors.west.to=a": "`from` or `to`",
    f"{MIRROR},mirrors.west.namespaces={{*}}": "west/namespaces",
    f"{MIRROR},mirrors.west.remove=true,stopped=true": "stopped",
    f"{MIRROR},mirrors.west.remote.credentialsSecret=w,mirrors.west.remote.caSecret=w": "credentialsSecret",
    f"{MIRROR},{SECURE}": "mirrors.west.tokenSecret",
    f"{MIRROR},{SECURE},mirrors.west.tokenSecret=a": "must differ",
    "mirrors.new.to=consul://a,mirrors.new.standby=true": "mirrors.new.standby",
    "mirrors.old.from=consul://a,mirrors.old.namespaces={a,b}": "mirrors.old.namespaces",
}


class Chart(release.Namespace):
    def setUp(self) -> None:
        super().setUp()
        (self.directory / "all.json").write_text(json.dumps(ALL_OPTIONS))

    def render(self, arguments: str, kind: str) -> list[dict]:
        objects = yaml.safe_load_all(self.shell(f"helm template {arguments}"))
        return [found for found in objects if found and found["kind"] == kind]

    def assert_firing(self, group: dict, series: list[dict], firing: list[int]) -> None:
        """Checks that exactly the rules of `group` with these indexes fire."""
        alerts = [
            {
                "eval_time": "6m",
                "alertname": rule["alert"],
                "exp_alerts": [{"exp_labels": rule["labels"], "exp_annotations": rule["annotations"]}] * (n in firing),
            }
            for n, rule in enumerate(group["rules"])
        ]
        case = {"interval": "1m", "input_series": series, "alert_rule_test": alerts}
        (self.directory / "group.json").write_text(json.dumps({"groups": [group]}))
        (self.directory / "case.json").write_text(json.dumps({"rule_files": ["group.json"], "tests": [case]}))
        self.shell("promtool test rules case.json")

    def test_sync_alerts_when_it_is_missing_or_outdated_or_denied(self):
        values = f"{ONLY_SYNC},serviceMonitor.enabled=true,prometheusRule.enabled=true"
        (rendered,) = self.render(f"quorate deploy/helm --set '{values}'", "PrometheusRule")
        (group,) = rendered["spec"]["groups"]
        job = f'job="sync-quorate.{self.namespace}"'
        self.assert_firing(group, [], [0])
        for current, reason, firing in [(1, "no_ports", []), (0, "unavailable", [0]), (1, "denied", [1])]:
            series = [
                {"series": f"quorate_kubernetes_current{{{job}}}", "values": f"{current}x10"},
                {"series": f'quorate_kubernetes_problems{{{job},reason="{reason}"}}', "values": "1x10"},
            ]
            self.assert_firing(group, series, firing)

    def test_empty_sections_have_their_defaults_also_in_a_parent_with_two_aliases(self):
        defaults = yaml.safe_load((release.CHART / "values.yaml").read_text())
        sections = {key for key, value in defaults.items() if isinstance(value, (dict, list))}
        empty = dict.fromkeys(sections - {"resources", "toolResources", "podSecurityContext"})
        nested = {"dns": {"service": None}, "sync": {"import": None}, "mirrors": {"west": None}}
        expected = self.shell("helm template quorate deploy/helm")
        entries = {"settings": {"tls_mode": None, "log_format": None}, "podLabels": {"team": None}}
        for values in (empty, nested, entries, {"global": None, "enabled": True}):
            (self.directory / "empty.json").write_text(json.dumps(values))
            self.assertEqual(self.shell("helm template quorate deploy/helm -f empty.json"), expected)

        self.shell("helm package deploy/helm --destination parent/charts")
        aliases = [{"name": "quorate", "version": "*", "alias": name, "condition": f"{name}.enabled"} for name in "abc"]
        chart = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": aliases}
        values = {
            "global": {"team": "platform"},
            "a": {"enabled": True, **empty},
            "b": {"enabled": True, "instance": "second", **nested},
            "c": {"enabled": False},
        }
        (self.directory / "parent/Chart.yaml").write_text(json.dumps(chart))
        (self.directory / "parent/values.yaml").write_text(json.dumps(values))
        names = [found["metadata"]["name"] for found in self.render("main parent", "StatefulSet")]
        self.assertEqual(names, ["quorate-main", "quorate-second"])

    def test_rendering_is_repeatable_and_kustomize_accepts_it(self):
        (self.directory / "kustomization.yaml").write_text("resources: [all.yaml]")
        for values in ("replicas=1", "restore.snapshot=newest", "sync.purge=true,mirrors.1.remove=true"):
            render = f"helm template quorate deploy/helm -f all.json --set {values}"
            self.assertEqual(self.shell(f"{render} | tee all.yaml"), self.shell(f"{render} --is-upgrade"))
            self.shell("kubectl kustomize")

    def test_api_server_accepts_default_values_and_all_options_without_warnings(self):
        self.define_monitoring_kinds()
        dry_run = "kubectl apply --dry-run=server --validate=strict --warnings-as-errors -f -"
        for name, values in [
            ("quorate", ""),
            ("quorate", "-f all.json"),
            ("quorate", "-f all.json --set restore.snapshot=newest"),
            ("1.2", "--set replicas=1,backup.enabled=true,backup.existingClaim=old,serviceMonitor.enabled=true"),
            ("x" * 53, "-f all.json"),
            ("x" * 53, "-f all.json --set mirrors.1.remove=true"),
            ("x" * 53, "-f all.json --set access.adminSecret=,backup.tokenSecret=,dns.tokenSecret=,insecure=true"),
            ("quorate", f"--set {MIRROR},mirrors.west.remote.credentialsSecret=west,clusterSecret=own"),
            ("1.2", f"--set '{ONLY_SYNC},sync.purge=true,sync.exportAs=service-entry,sync.export={{default/*}}'"),
        ]:
            with self.subTest(name=name, values=values):
                self.shell(f"helm lint --strict deploy/helm {values}")
                self.shell(f"helm template {name} deploy/helm {values} | {dry_run}")
        as_root = "--set podSecurityContext.runAsNonRoot=false"
        self.assertIn("PodSecurity", self.refused(f"helm template quorate deploy/helm {as_root} | {dry_run}"))

    def test_only_members_reach_the_peer_port_and_everyone_their_other_ports(self):
        for values in ("", "-f all.json"):
            (policy,) = self.render(f"quorate deploy/helm {values}", "NetworkPolicy")
            (members,) = self.render(f"quorate deploy/helm {values}", "StatefulSet")
            selector = members["spec"]["selector"]
            of_peers, of_clients = policy["spec"]["ingress"]
            self.assertEqual(policy["spec"]["podSelector"], selector)
            self.assertEqual(of_peers, {"from": [{"podSelector": selector}], "ports": [{"port": 7400}]})
            ports = members["spec"]["template"]["spec"]["containers"][0]["ports"]
            self.assertEqual(
                {(port["port"], port.get("protocol")) for port in of_clients["ports"]},
                {(port["containerPort"], port.get("protocol")) for port in ports if port["name"] != "peer"},
            )
        for value in ("networkPolicy.enabled=false", "insecure=true"):
            self.assertEqual(self.render(f"quorate deploy/helm --set {value}", "NetworkPolicy"), [])

    def test_no_secret_is_rendered_and_deployments_get_only_their_own_credentials(self):
        chart = f"quorate deploy/helm --set '{SYNC},{MIRROR}'"
        self.assertEqual(self.render(chart, "Secret"), [])
        pods = [found["spec"]["template"]["spec"] for found in self.render(chart, "Deployment")]
        sources = [volume["secret"] for pod in pods for volume in pod["volumes"] if "secret" in volume]
        keys = [item["key"] for source in sources for item in source["items"]]
        self.assertEqual(sorted(keys), ["backup.json", "mirror-west.json", "sync.json"])

    def test_wrong_values_get_an_error_that_names_them(self):
        for values, expected in WRONG_VALUES.items():
            with self.subTest(values=values):
                error = self.refused(f"helm template quorate deploy/helm --set '{values}'")
                self.assertIn(expected, error[error.index("Error:") :])

    def test_mirror_has_its_replicas_and_keeps_suspect_copies_as_set(self) -> None:
        for values, replicas, strategy, flags in [
            ("replicas=1", 1, "Recreate", []),
            ("replicas=2", 2, "RollingUpdate", []),
            ("keepSuspect=true", 1, "Recreate", ["--keep-suspect=true"]),
            ("keepSuspect=false", 1, "Recreate", ["--keep-suspect=false"]),
        ]:
            with self.subTest(values=values):
                chart = f"quorate deploy/helm --set {MIRROR},mirrors.west.{values},backup.enabled=false"
                (mirror,) = self.render(chart, "Deployment")
                spec, pod = mirror["spec"], mirror["spec"]["template"]["spec"]
                self.assertEqual((spec["replicas"], spec["strategy"]["type"]), (replicas, strategy))
                self.assertEqual("topologySpreadConstraints" in pod, replicas > 1)
                self.assertEqual([arg for arg in pod["containers"][0]["args"] if "suspect" in arg], flags)

    def test_role_of_a_mirror_has_only_the_rules_of_its_direction(self) -> None:
        jobs = self.render("quorate deploy/helm -f all.json", "Job")
        steps = [step for job in jobs for step in job["spec"]["template"]["spec"].get("initContainers", [])]
        rules = {step["name"]: step["args"][3:-2] for step in steps}
        self.assertEqual(rules["mirror-1-role"], ["read default/*", "cluster-read"])
        name = "x" * 28 + "-tls"
        expected = [f"mirror {name} default/*", f"mirror {name} shop/*"]
        self.assertEqual(rules[f"mirror-{name}-role"], expected)

    def test_eureka_port_is_off_by_default_and_needs_no_default_token(self):
        for values, is_on in [(SECURE, False), (f"{SECURE},eureka.enabled=true", True)]:
            rendered = self.shell(f"helm template quorate deploy/helm --set {values}")
            self.assertEqual([part in rendered for part in ("QUORATE_LISTEN_EUREKA", "port: 8761")], [is_on, is_on])
            self.assertNotIn("QUORATE_EUREKA_TOKEN_FILE", rendered)

    def test_packaged_chart_has_the_version_and_the_alerts_of_the_repository(self):
        self.shell("helm package deploy/helm")
        package = f"quorate-{version()}.tgz"
        self.assertEqual(yaml.safe_load(self.shell(f"helm show chart {package}"))["appVersion"], version())
        self.assertIn(f"/quorate:{version()} ", release.manual("Install")[0])

        (rendered,) = self.render(f"main {package} -f all.json", "PrometheusRule")
        (self.directory / "rules.json").write_text(json.dumps(rendered["spec"]))
        self.shell("promtool check rules rules.json")
        of_mirrors, monitor, of_sync = self.render(f"main {package} -f all.json", "ServiceMonitor")
        job = monitor["spec"]["endpoints"][0]["relabelings"][0]["replacement"]
        self.assertEqual(job, f"quorate-main.{self.namespace}")
        of_members, of_services = monitor["spec"]["endpoints"]
        set_job, set_instance = of_members["relabelings"]
        differences = {
            "path": "/v1/metrics/services",
            "relabelings": [{**set_job, "replacement": f"services-{job}"}, set_instance],
            "metricRelabelings": [set_job],
        }
        self.assertTrue(of_members["honorLabels"])
        self.assertEqual(of_services, {**of_members, **differences})
        groups = yaml.safe_load((REPOSITORY / "deploy/monitoring/alerts.yml").read_text())["groups"]
        jobs = {"quorate-mirrors": of_mirrors["spec"]["endpoints"][0]["relabelings"][0]["replacement"]}
        self.assertEqual(jobs["quorate-mirrors"], f"mirror-{job}")
        expected = [
            {**rule, "expr": f'({rule["expr"].strip()}) and on (job) up{{job="{jobs.get(group["name"], job)}"}}'}
            for group in groups
            for rule in group["rules"]
            if rule["alert"] != "QuorateGuardRaised"
        ]
        *shared, for_pods, _ = rendered["spec"]["groups"]
        self.assertEqual([rule for group in shared for rule in group["rules"]], expected)
        for targets, firing in [(7, []), (6, [0]), (0, [0, 1])]:
            series = [{"series": f'up{{job="{job}",instance="{n}"}}', "values": "1x10"} for n in range(targets)]
            self.assert_firing(for_pods, series, firing)

        services = [found["metadata"] for found in self.render(f"main {package} -f all.json", "Service")]
        for selecting, name in [(monitor, "members"), (of_sync, "sync"), (of_mirrors, "mirrors")]:
            selector = selecting["spec"]["selector"]["matchLabels"].items()
            selected = [found["name"] for found in services if selector <= found["labels"].items()]
            self.assertEqual(selected, [f"quorate-main-{name}"])
