"""The table of kvorum beside etcd, in markdown."""

import statistics

from cloud import CLOUDS
from upkeep import STEADY_RATE
from users import RANGES, ROLES, USERS

STEADY = f"{STEADY_RATE:,} puts/s, 3 members with 1,000,000 keys"

# The rows of each cloud. The aims are those of the first.
CLOUD_TABLE = [
    ("leader p50", "Go's client, {}: one put at a time, at the leader", "p50, the limit for puts", "us", "at most 1x"),
    ("follower p50", "the same at a follower", "p50", "us", ""),
    ("follower limit", "", "of the limit", "times", "kvorum at most 1.15"),
    ("few p50", "puts of 10 clients", "p50", "us", ""),
    ("few limit", "", "of the limit", "times", "kvorum at most 1.3"),
    ("many p50", "puts of 100 clients", "p50", "us", ""),
    ("many limit", "", "of the limit", "times", "kvorum at most 2"),
    ("many rate", "", "rate", "/s", "at least 3x"),
    ("get p50", "one linearizable get at a time", "p50, the limit for gets", "us", "at most 1x"),
    ("mixed p50", "gets of 10 clients, beside 10 that put", "p50", "us", ""),
    ("mixed limit", "", "of the limit", "times", "kvorum at most 1.5"),
    ("mixed-put p50", "", "p50 of those puts", "us", ""),
]

# What a row measures, which way is better, what the aim is. A ratio is kvorum's figure over etcd's.
#   key: (row, figure, unit, aim)
TABLE = [
    ("go-put rate", "Go's client: put, 3 members, 100 clients", "rate", "/s", "at least 3.5x"),
    ("go-put cpu", "", "CPU a put, all members", "us", "at most 0.15x"),
    ("go-put p99", "", "p99", "us", "at most 0.25x"),
    ("go-alone p50", "Go's client: put, 1 member, 1 client", "p50", "us", "at most 0.5x"),
    ("go-alone cpu", "", "server CPU a put", "us", ""),
    ("go-get rate", "Go's client: linearizable get, 1 member, 100 clients", "rate", "/s", ""),
    ("go-get cpu", "", "server CPU a get", "us", ""),
    ("mix cpu", "Go's client: Kubernetes' mix, 3 members, 2 GB", "CPU an update, all members", "us", "at most 0.15x"),
    ("mix rate", "", "rate", "/s", ""),
    ("mix p99", "", "p99", "us", ""),
    ("mix retries", "", "writes repeated after a timeout", "", ""),
    *((f"{row} {key}", work.format(cloud), figure, unit, aim if row == "cloud" else "")
      for row, cloud in CLOUDS.items() for key, work, figure, unit, aim in CLOUD_TABLE),
    ("put-3 rate", "put, 3 members, 100 clients", "rate", "/s", "at least 4x"),
    ("put-3 cpu", "", "CPU a put, all members", "us", "at most 0.2x"),
    ("put-3 p99", "", "p99", "us", "at most 0.3x"),
    ("put-3 batch", "", "requests an entry", "", "kvorum at least 30"),
    ("put-1 rate", "put, 1 member, 100 clients", "rate", "/s", "at least 2.5x"),
    ("put-1 cpu", "", "server CPU a put", "us", "at most 0.3x"),
    ("put-1 p99", "", "p99", "us", "at most 0.4x"),
    ("put-1 written", "", "written to disk a put", "B", "at most 0.9x"),
    ("slow-put written", "put, 1 member, 10 a second", "written to disk a put", "B", ""),
    ("put-1-alone p50", "put, 1 member, 1 client", "p50", "us", "at most 0.6x"),
    ("quiet p99", STEADY, "p99", "us", ""),
    ("backup p99", "", "p99 during backups", "us", ""),
    ("backup cost", "", "of that without", "times", "kvorum at most 2"),
    ("catch-up p99", "", "p99 while a member catches up", "us", ""),
    ("catch-up cost", "", "of that without", "times", "kvorum at most 1.3"),
    ("backup peak", "disk of a member at its fullest, of the live data", "during backups", "times", "kvorum at most 4"),
    ("defragment peak", "", "during defragmentation", "times", "kvorum at most 4"),
    ("catch-up peak", "", "while a member catches up", "times", "kvorum at most 4"),
    ("kubernetes nodes", "Kubernetes on 3 members", "nodes with every p99 below 1 s", "", "at least 4x"),
    ("idle memory", "an empty member that nobody uses", "memory", "MB", "at most 0.7x"),
    ("idle cpu", "", "CPU", "ms/s", "at most 0.5x"),
    ("memory", "after 200,000 puts, 100,000 gets, 50 lists", "memory of the member", "MB", "at most 0.5x"),
    ("large disk", "5,100,000 keys of 256 B", "disk", "MB", "at most 1.2x"),
    ("large memory", "", "memory", "MB", "at most 0.22x"),
    ("get rate", "linearizable get, 1 member, 100 clients", "rate", "/s", ""),
    ("get cpu", "", "server CPU a get", "us", "at most 0.28x"),
    ("list rate", "list of 10,000 keys", "rate", "/s", ""),
    ("list cpu", "", "server CPU a list", "us", "at most 0.125x"),
    ("watch rate", "100 watchers of all of 100 clients' puts", "events delivered", "/s", ""),
    ("watch cpu", "", "server CPU an event", "us", "at most 0.167x"),
    ("watch p99", "", "p99 of delivery, at half as many puts", "us", ""),
    ("restart", "restart with 1,000,000 keys, after kill -9", "to a linearizable read", "s", "kvorum at most 5 s"),
    ("grant rate", "lease grant, 1 member, 100 clients", "rate", "/s", ""),
    ("grant cpu", "", "server CPU a grant", "us", "at most 0.182x"),
    ("grant p99", "", "p99", "us", ""),
    ("keep-alive rate", "keep-alive of 10,000 leases, 100 clients", "rate", "/s", ""),
    ("keep-alive cpu", "", "server CPU a keep-alive", "us", ""),
    ("keep-alive p99", "", "p99", "us", ""),
    ("keep-alive worth", "", "keep-alives for the CPU of a grant", "times", "kvorum at least 5"),
    ("crowd kept", "put, 16,000 at once on 160 connections", "of its rate with 1,000 on 10", "%", "kvorum at least 90 %"),
    ("auth-put cpu", f"{USERS:,} users, {ROLES} roles of {RANGES} ranges: put", "server CPU a put", "us",
     "kvorum at most 1.1x without users"),
    ("auth-put rate", "", "rate", "/s", ""),
    ("auth-get cpu", "linearizable get", "server CPU a get", "us", "kvorum at most 1.1x without users"),
    ("auth-get rate", "", "rate", "/s", ""),
    ("tls-put cpu", "the same work over TLS: put", "server CPU a put", "us", "at most 0.45x"),
    ("tls-put cost", "", "of that without TLS", "times", "kvorum at most 1.25"),
    ("tls-put rate", "", "rate", "/s", "at least 2.2x"),
    ("tls-get cpu", "linearizable get", "server CPU a get", "us", "at most 0.6x"),
    ("tls-get cost", "", "of that without TLS", "times", "kvorum at most 1.25"),
    ("tls-get rate", "", "rate", "/s", ""),
    ("tls-list cpu", "list of 10,000 keys", "server CPU a list", "us", "at most 0.125x"),
    ("tls-watch cpu", "100 watchers", "server CPU an event", "us", "at most 0.167x"),
    ("tls-handshake rate", "handshakes of one client", "rate", "/s", ""),
    ("tls-handshake cpu", "", "server CPU each", "us", ""),
    ("tls-resume rate", "resumed handshakes of one client", "rate", "/s", ""),
    ("tls-resume cpu", "", "server CPU each", "us", ""),
]


def format_figure(value, unit):
    """A figure with as many digits as it is worth."""
    is_small = unit in ("s", "times", "ms/s") or (unit == "us" and value < 10)
    return f"{value:,.2f} {unit}" if is_small else f"{value:,.0f} {unit}".replace(" /s", "/s").strip()


def print_table(rounds, other, heading):
    """The medians over the rounds that have a figure, and their ratios. `other` is the server beside kvorum, and `heading`
    that of its column. Aims apply beside etcd only."""
    print(f"| work | figure | {heading} | kvorum | ratio | aim |")
    print("|---|---|---|---|---|---|")
    names = (other, "kvorum")
    last_work = ""
    for key, work, figure, unit, aim in TABLE:
        last_work = work or last_work
        measured = [one for one in rounds if all(key in one[name] for name in names)]
        if not measured:
            continue
        theirs, ours = (statistics.median(one[name][key] for one in measured) for name in names)
        ratio = f"{ours / theirs:.2f}" if theirs else ""
        aim = aim if other == "etcd" else ""
        # The first figure of a row that is printed names the work.
        print(f"| {last_work} | {figure} | {format_figure(theirs, unit)} | {format_figure(ours, unit)} | {ratio} | {aim} |")
        last_work = ""
