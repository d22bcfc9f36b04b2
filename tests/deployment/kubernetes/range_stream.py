"""Shows from metrics that an API server reads by RangeStream.

Correct answers do not show that, because an API server falls back to Range if the store lacks the call, and logs no error.
"""

import re
import ssl
import urllib.request

import stores
from api import Api
from processes import WAIT_SECONDS_MAX, expect
from stores import Store

# The first version with the feature gate EtcdRangeStream, which is on by default.
FIRST_VERSION = (1, 37)


def is_used_by(api: Api) -> bool:
    """True if the version of the API server has RangeStream."""
    major, minor = re.findall(r"\d+", api.call("GET", "/version")["gitVersion"])[:2]
    return (int(major), int(minor)) >= FIRST_VERSION


def expect_streamed(api: Api, resource: str) -> None:
    """Fails unless the API server has read `resource` by RangeStream since its start, and no stream has failed."""
    with api.open("GET", "/metrics", None) as response:
        metrics = response.read().decode()
    stream_count = total(metrics, "etcd_requests_total", operation="listStream")
    resource_count = total(metrics, "etcd_requests_total", operation="listStream", resource=resource)
    failed_count = total(metrics, "etcd_request_errors_total", operation="listStream")
    print(f"# {api.address}: {stream_count} calls of RangeStream, {resource_count} for {resource}, {failed_count} failed")
    expect(resource_count > 0, f"{api.address} has not read {resource} by RangeStream")
    expect(failed_count == 0, f"RangeStream has failed at {api.address}")


def store_total(store: Store, name: str, **labels: str) -> int:
    """The sum of a gRPC counter for RangeStream over all members."""
    context = ssl.create_default_context(cafile=stores.CA)
    context.load_cert_chain(stores.CLIENT_CERT, stores.CLIENT_KEY)
    count = 0
    for member in store.members:
        with urllib.request.urlopen(f"{member.client_url}/metrics", timeout=WAIT_SECONDS_MAX, context=context) as response:
            count += total(response.read().decode(), name, grpc_method="RangeStream", **labels)
    return count


def total(metrics: str, name: str, **labels: str) -> int:
    """The sum of the samples of a counter that have these labels."""
    samples = re.findall(rf"^{name}{{(.*)}} (\S+)$", metrics, re.MULTILINE)
    expected = {f'{label}="{value}"' for label, value in labels.items()}
    return sum(int(float(value)) for found, value in samples if expected <= set(found.split(",")))
