"""Stands in for the operators whose objects the chart makes."""

import json
from pathlib import Path

from processes import output
from releases import CHART, kubectl, values_flag

# The chart's values and the client's flag that go with `issue_certificate`.
TLS = {"enabled": True, "issuerRef": {"kind": "Issuer", "name": "ca"}}
CA_FLAG = "--cacert=pki/etcd/ca.crt"


def define(kind: str, group: str) -> None:
    """Adds a kind whose objects may have any fields."""
    plural, schema = f"{kind.lower()}s", {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    versions = [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}]
    spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": versions}
    definition = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "spec": spec}
    Path("definition.json").write_text(json.dumps(definition | {"metadata": {"name": f"{plural}.{group}"}}))
    kubectl("apply", "--filename=definition.json")


def issue_certificate() -> None:
    """Plays cert-manager, with the CA of the control plane's store."""
    define("Certificate", "cert-manager.io")
    flags = [values_flag({"tls": TLS}), "--set=autopilot.existingSecret=unused", "--show-only=templates/certificate.yaml"]
    rendered = output("helm", "template", "kvorum", str(CHART), *flags)
    Path("certificate.yaml").write_text(rendered)
    spec = json.loads(kubectl("patch", "--local", "-f", "certificate.yaml", "--type=merge", "-p", "{}", "-o", "json"))["spec"]
    names = ",".join([*(f"DNS:{name}" for name in spec["dnsNames"]), *(f"IP:{address}" for address in spec["ipAddresses"])])
    extensions = [f"subjectAltName=critical,{names}", "extendedKeyUsage=serverAuth,clientAuth", "basicConstraints=CA:FALSE"]
    request = "req -x509 -days 90 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj / -keyout tls.key -out tls.crt"
    signer = ["-CA", "pki/etcd/ca.crt", "-CAkey", "pki/etcd/ca.key"]
    output("openssl", *request.split(), *signer, *(word for extension in extensions for word in ("-addext", extension)))
    kubectl("create", "secret", "generic", spec["secretName"], "--from-file=tls.key,tls.crt,pki/etcd/ca.crt")
