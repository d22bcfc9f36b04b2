"""Uses a control plane without a break, and records each failed request, stale read and faulty watch.

One thread counts up in a ConfigMap, through each API server in turn. After each write it gets and lists the ConfigMap at every
API server: a get goes to the store, and a list to the watch cache, which depends on the store's progress notifications. One
thread for each API server watches the counter. Another one plays the nodes.
"""

import collections
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from api import Api, ApiError, Object
from control_plane import ApiServer
from nodes import Nodes
from processes import Failure, expect, wait_for

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
COUNTERS = f"{CONFIG_MAPS}?fieldSelector=metadata.name%3Dcounter"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
REPLICAS = 4
# Pauses that limit the load.
WRITE_PAUSE_SECONDS = 0.1
NODE_PAUSE_SECONDS = 0.5
# The number of writes that `verify` waits for.
VERIFIED_WRITES = 5


class Workload:
    """The clients of a control plane."""

    def __init__(self, api_servers: list[ApiServer]) -> None:
        self.api_servers = api_servers
        self.problems: list[str] = []
        self.counts: collections.Counter[str] = collections.Counter()
        self.may_fail = False
        self.is_stopped = False
        # The last value that was sent, and all values whose write succeeded, in ascending order.
        self.sent = 0
        self.acknowledged = [0]
        # The values that the watch at each API server has seen since that server started.
        self.watched: dict[str, list[int]] = {server.name: [] for server in api_servers}
        self.rollout_count = 0
        self.nodes = Nodes(["node1", "node2", "node3"])

    def start(self) -> None:
        """Creates the objects, and starts the threads."""
        api = self.api_servers[0].api
        wait_for("the default service account", lambda: api.call("GET", "/api/v1/namespaces/default/serviceaccounts")["items"])
        self.nodes.register(api)
        api.call("POST", CONFIG_MAPS, {"metadata": {"name": "counter"}, "data": {"value": "0"}})
        spec = {"replicas": REPLICAS, "selector": {"matchLabels": {"app": "web"}}, "template": self.template()}
        api.call("POST", DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": spec})
        self.repeat(self.count_up, WRITE_PAUSE_SECONDS)
        self.repeat(self.play_nodes, NODE_PAUSE_SECONDS)
        for server in self.api_servers:
            self.repeat(partial(self.watch, server), NODE_PAUSE_SECONDS)

    def repeat(self, step: Callable[[], None], pause_seconds: float) -> None:
        """Repeats `step` in a thread until `stop`."""

        def loop() -> None:
            try:
                while not self.is_stopped:
                    try:
                        step()
                    except ApiError as error:
                        self.counts["requests failed in faults"] += 1
                        if not self.may_fail:
                            self.report(f"failed request: {error}")
                    time.sleep(pause_seconds)
            finally:
                if not self.is_stopped:
                    self.report(f"a client has crashed: {traceback.format_exc()}")

        threading.Thread(target=loop, daemon=True).start()

    def stop(self) -> None:
        """Ends the clients, and waits for their writes."""
        self.is_stopped = True
        for server in self.api_servers:
            server.take_out_of_service()

    def report(self, problem: str) -> None:
        """Records a problem, which fails the next `verify`."""
        self.problems.append(f"{time.strftime('%H:%M:%S')} {problem}")

    @contextmanager
    def any_api(self, first: int = 0) -> Iterator[Api]:
        """An API server that is in service; that of index `first` if possible."""
        for server in self.api_servers[first:] + self.api_servers[:first]:
            with server.use() as api:
                if api:
                    yield api
                    return
        raise Failure("no API server is in service")

    def count_up(self) -> None:
        """Writes the next value, and reads it at every API server."""
        self.sent += 1
        with self.any_api(self.sent % len(self.api_servers)) as api:
            api.call("PATCH", f"{CONFIG_MAPS}/counter", {"data": {"value": str(self.sent)}})
        self.acknowledged.append(self.sent)
        self.counts["writes"] += 1
        for server in self.api_servers:
            with server.use() as reader:
                if reader:
                    self.check_read(f"list at {server.name}", reader.call("GET", COUNTERS)["items"][0])
                    self.check_read(f"get at {server.name}", reader.call("GET", f"{CONFIG_MAPS}/counter"))

    def check_read(self, read: str, counter: Object) -> None:
        """Checks that a read shows the last write."""
        self.counts["reads"] += 1
        if value(counter) != self.sent:
            self.report(f"stale read: {read} shows {value(counter)} after the write of {self.sent}")

    def play_nodes(self) -> None:
        """Does the work of the kubelets once."""
        with self.any_api(1) as api:
            self.nodes.sync(api)
        self.counts["node syncs"] += 1

    def watch(self, server: ApiServer) -> None:
        """Lists the counter, and watches it. Only a fault or a restart of the API server may end the watch."""
        with server.use() as api:
            if not api:
                return
            restart_count, listed = server.restart_count, api.call("GET", COUNTERS)
        self.check_watch(server.name)
        self.watched[server.name] = seen = [value(listed["items"][0])]
        end = "the server closed it"
        try:
            for event in api.watch(f"{COUNTERS}&watch=1&timeoutSeconds=86400&resourceVersion={version(listed)}"):
                if event["type"] != "MODIFIED":
                    end = str(event)
                    break
                seen.append(value(event["object"]))
                self.counts["events"] += 1
        except ApiError as error:
            end = str(error)
        if server.restart_count == restart_count and not self.may_fail:
            self.report(f"the watch at {server.name} ended: {end}")

    def check_watch(self, name: str) -> None:
        """Checks that a watch has seen each acknowledged write between its first and last value, once and in order."""
        seen = list(self.watched[name])
        acknowledged = set(self.acknowledged)
        if missed := sorted(number for number in acknowledged - set(seen) if seen and seen[0] < number < seen[-1]):
            self.report(f"the watch at {name} missed {missed}")
        # A write that failed may be applied after a later one.
        ordered = [number for number in seen if number in acknowledged]
        if ordered != sorted(set(ordered)):
            self.report(f"the watch at {name} repeated or reordered events: {ordered}")

    def verify(self) -> None:
        """Waits for new writes, and until every watch has seen them. Fails if there has been a problem."""
        writes, syncs = len(self.acknowledged) + VERIFIED_WRITES, self.counts["node syncs"] + 1
        self.wait_for("new writes", lambda: len(self.acknowledged) >= writes and self.counts["node syncs"] > syncs)
        last = self.acknowledged[-1]
        for name in self.watched:
            self.wait_for(f"the silent watch at {name}", partial(self.has_seen, name, last))
            self.check_watch(name)
        expect(not self.problems, "\n".join(self.problems))

    def has_seen(self, name: str, number: int) -> bool:
        """True if the watch at an API server has had an event for this value or a later one."""
        return max(self.watched[name][1:], default=0) >= number

    def wait_for(self, event: str, has_happened: Callable[[], bool]) -> None:
        """Waits for an event. Fails at once if there is a problem."""
        wait_for(event, lambda: self.problems or has_happened())
        expect(not self.problems, "\n".join(self.problems))

    @contextmanager
    def fault(self) -> Iterator[None]:
        """Allows requests to fail and watches to end within this block, as they do on etcd when a member stops."""
        self.may_fail = True
        yield
        self.verify()
        self.may_fail = False

    def template(self) -> Object:
        """The pod template of the latest rollout."""
        containers = [{"name": "web", "image": f"web.invalid/web:{self.rollout_count}"}]
        return {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": containers}}

    @contextmanager
    def rollout(self) -> Iterator[None]:
        """Begins to replace all pods of the Deployment before this block, and waits for the end after it."""
        self.rollout_count += 1
        with self.any_api() as api:
            api.call("PATCH", f"{DEPLOYMENTS}/web", {"spec": {"template": self.template()}})
        yield
        self.wait_for(f"rollout {self.rollout_count}", self.is_rolled_out)
        self.counts["rollouts"] += 1
        self.verify()

    def is_rolled_out(self) -> bool:
        """True if only pods of the latest template exist, and the Deployment counts them as available."""
        with self.any_api() as api:
            pods = api.call("GET", "/api/v1/namespaces/default/pods")["items"]
            status = api.call("GET", f"{DEPLOYMENTS}/web")["status"]
        images = [pod["spec"]["containers"][0]["image"] for pod in pods]
        is_replaced = images == [self.template()["spec"]["containers"][0]["image"]] * REPLICAS
        return is_replaced and status.get("updatedReplicas") == status.get("availableReplicas") == REPLICAS


def value(counter: Object) -> int:
    """The number in the ConfigMap."""
    return int(counter["data"]["value"])


def version(listed: Object) -> str:
    """The resource version of a list."""
    return str(listed["metadata"]["resourceVersion"])
